/*  doctor_findings - says what a survey means, and what to do; without I/O */
#pragma once

#include "actors/protocol/messages/api.h"
#include "cli/local/doctor_probe.h"

typedef enum {
    FINDING_OK,
    FINDING_WARNING, /* the machine can train, but something could be better */
    FINDING_FAILED   /* it cannot join, or cannot train */
} finding_level_t;

typedef struct {
    const char *check; /* "proxy" */
    finding_level_t level;
    char text[1024];  /* may contain text of the server */
    char remedy[512]; /* empty with FINDING_OK */
} finding_t;

enum { FINDINGS_MAX = 24 };

typedef struct {
    finding_t items[FINDINGS_MAX];
    size_t count;
    bool ready; /* no check has failed */
} findings_t;

void doctor_judge (const doctor_survey_t *survey, findings_t *ret_findings);
/*  Appends the finding for a machine with a GPU. lack: as in a compiler_lack_t. */
void doctor_judge_compiler (const char *lack, findings_t *findings);
/*  Appends a finding for each group of workers with the same protection. None of them is a failure. list: NULL if
    it is not available. */
void doctor_judge_workers (const worker_list_t *list, findings_t *findings);
