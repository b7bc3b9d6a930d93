/*  conditions - the IDs that a job names in after, after_any and after_failure */
#pragma once

#include "actors/protocol/messages/job.h"

enum { CONDITION_ID_MAX = 63 };

typedef struct {
    const char *field, *verb;
    size_t offset;
    unsigned outcomes; /* a bit for each phase that lets the job start */
} condition_t;

size_t conditions_count (const job_spec_t *spec);
/*  Returns the n-th ID of all three lists and sets its condition, or returns NULL. */
const char *conditions_find (const job_spec_t *spec, size_t n, const condition_t **ret_condition);
/*  Adds to faults the IDs that are empty or named twice. */
void conditions_check (const job_spec_t *spec, arena_t *arena, record_faults_t *faults);
