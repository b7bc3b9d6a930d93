/*  failed_starts - which workers can't start ranks, and get no new ones for a while

    A worker without the program, or with a full disk, fails at each start at once. So it is always
    free and would get every next job. Each failed rank moves on to another worker; after three such
    starts the worker gets no new ranks for a while. Then it gets one rank as a probe. If it starts
    that, it is healthy again; if not, the pause doubles, up to 10 minutes.

    A failed start counts only if the same job runs on another worker: a misspelled command is the
    job's fault and must not suspend the workers of the cluster.

    Soft state: each master derives it from the workers' reports. Nothing of it is in the Raft log.
*/
#pragma once

#include "actors/protocol/messages/cluster.h"

enum { HEALTH_STARTS_MAX = 16 };

typedef struct {
    char job_id[64];
    int64_t time_ns;
} failed_start_t;

/*  All zero: the worker is healthy. */
typedef struct {
    failed_start_t starts[HEALTH_STARTS_MAX]; /* whose job has not run on another worker yet */
    size_t start_count;
    unsigned strikes; /* failed starts of jobs that run on other workers */
    int64_t pause_ns;
    int64_t until_ns; /* end of the pause; 0: the worker is healthy */
    char reason[201]; /* of the last failed start */
} failed_starts_t;

/*  Takes a report of this worker. before is its previous report, or NULL. */
void failed_starts_take_report (failed_starts_t *self, const worker_report_t *before,
                                const worker_report_t *report, int64_t now_ns);
/*  Takes a report of another worker: failed starts of jobs that run there count. */
void failed_starts_compare (failed_starts_t *self, const worker_report_t *other, int64_t now_ns);

/*  Returns whether the worker gets new ranks: open, closed, or one as a probe. */
worker_gate_t failed_starts_gate (const failed_starts_t *self, int64_t now_ns);
/*  Writes why the worker gets no new ranks into text (size bytes); "" if it gets them. */
void failed_starts_explain (const failed_starts_t *self, int64_t now_ns, char *text, size_t size);
