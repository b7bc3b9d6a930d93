/*  decisions - the result of a plan: what the scheduler proposes next */
#pragma once

#include "actors/scheduler/cluster_state.h"

enum { QUEUE_DECISIONS_MAX = 64 };

/*  A job gets workers, gives some up, or gets a (new) reason why it waits. The caller sets time_ms
    and clock_ms of the commands. */
typedef struct {
    const cluster_job_t *job;
    bool placed, shrinks;
    place_job_t places;  /* if placed */
    shrink_job_t shrink; /* if it shrinks */
    const cluster_job_t *yields_to; /* the whole job is preempted for this one; or NULL */
    const char *reason;  /* otherwise: as in the job's record */
    const char *message;
} queue_decision_t;

typedef struct {
    queue_decision_t items[QUEUE_DECISIONS_MAX];
    size_t count;
    size_t waiting; /* jobs without workers, with or without a decision */
} queue_decisions_t;
