/*  profiler - measures where the time and the bytes of rounds go

    Each rank and each aggregator has one. A measurement takes at least 2 s, and covers whole
    rounds: it ends when a tensor that was exchanged in it begins its next round. So the averages
    are right for short and long rounds, and for one tensor or many. Communicators have no rounds:
    while a rank uses only them, a measurement just covers its time.

    Durations of computing are for users only. In the simulator they are 0, because a behaviour must
    not depend on the clock of the machine.
*/
#pragma once

#include "actors/protocol/messages/profile.h"
#include "runtime/array.h"
#include "runtime/behaviour.h"

typedef enum { WORK_ENCODING, WORK_DECODING, WORK_SUMMING, WORK_KINDS } work_t;

/*  Counts the rounds of a tensor. All zero at first. */
typedef struct {
    uint64_t measurement, count;
} tensor_rounds_t;

typedef struct {
    bool has_clock;
    uint64_t measurement; /* which one runs; 0: none yet */
    int64_t begun_ns;
    int64_t blocked_ns; /* at its begin */
    uint64_t rounds;
    int64_t answered_ns, waited_ns; /* sums over all chunks */
    int64_t all_answered_ns, all_waited_ns; /* the same over all measurements */
    int64_t work_ns[WORK_KINDS];
    uint64_t sent[HOP_TRAFFIC_MAX], received[HOP_TRAFFIC_MAX];
    ARRAY (exchange_path_t) paths;
    metric_t *seconds[WORK_KINDS]; /* or NULL */
    exchange_profile_t result;     /* of the last measurement; time_us is 0: there is none */
    hop_traffic_t traffic[HOP_TRAFFIC_MAX];
    ARRAY (exchange_path_t) result_paths;
} profiler_t;

void profiler_init (profiler_t *self, const context_t *ctx);
void profiler_free (profiler_t *self);
/*  Also counts the time of computing in nexus_aggregator_work_seconds_total. */
void profiler_add_metrics (profiler_t *self, const context_t *ctx);

/*  Reports that a tensor begins a round. blocked_ns: how long the program has waited for calls
    since its start. */
void profiler_begin_round (profiler_t *self, tensor_rounds_t *tensor, int64_t now_ns,
                           int64_t blocked_ns);
/*  Reports that communicators have calls. */
void profiler_note_calls (profiler_t *self, int64_t now_ns, int64_t blocked_ns);
/*  Reports the result of a chunk: how long it took, and how long of that other ranks were missing,
    as the aggregator says. node: the other worker that has answered; NULL: it was this one. */
void profiler_add_answer (profiler_t *self, const record_key_t *node, int64_t took_ns,
                          uint64_t waited_us);
void profiler_add_traffic (profiler_t *self, bool between_workers, data_codec_t codec, size_t sent,
                           size_t received);

/*  Measures computing: begin returns the time, which end expects. */
int64_t profiler_begin_work (const profiler_t *self);
void profiler_end_work (profiler_t *self, work_t work, int64_t begun_ns);
