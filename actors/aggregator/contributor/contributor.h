/*  contributor - a rank's side of the exchange of tensors

    An actor "contributor" in the process of the rank. The program starts calls; many can be open at
    once. The contributor divides each tensor into chunks, sends them to the aggregators with an
    uplink, and writes the results into the program's memory as they arrive.

    Where the data goes. The group's view tells, for each part, whether the worker's relay or the
    shard itself is next (level.h). If that is on the same machine, the data goes through shared
    memory. On the way to another worker it is encoded as the call says; the contributor keeps what
    that loses, and adds it to the next contribution.

    Results of the last steps are kept until all ranks have them, because a shard can be lost before
    that.

    A merge keeps neither: the program's base is the only copy of the parameters, and what encoding
    loses stays in the program's model (base.h).

    Tensors may be in the memory of a GPU (cuda/module.h). Their contributions are encoded there, and results
    decoded there, so only encoded bytes cross the bus.

    A call without progress for timeout_ms fails with NEXUS_DEADLINE, and the text says what it waited
    for. The default limit stands still while the job waits for a worker, a path or a master.

    Sends: chunk_push and sum_offer to "shard"; task_join, task_metrics, exchange_profile to "agent"; link_dial, link_hangup, link_subscribe to
           "lane".
    Takes: chunk_result, sum_order, group_view, task_stop; peer_event of the lane; from the program the records below.
*/
#pragma once

#include "actors/aggregator/contributor/step_counters.h"
#include "actors/aggregator/cuda/module.h"
#include "actors/protocol/messages/cluster.h"
#include "actors/protocol/messages/data.h"
#include "runtime/behaviour.h"
#include "transport/keyring.h"
#include "transport/shared_memory.h"

#include <stdatomic.h>

enum { CONTRIBUTOR_ROUNDS = 64, CONTRIBUTOR_BLOCK = 65536 };

/*  What other threads may read at any time. */
typedef struct {
    _Atomic uint64_t epoch;
    _Atomic uint64_t pushed; /* bytes; the communicator adds its own to these two */
    _Atomic uint64_t pulled;
    _Atomic uint64_t batches;    /* that this process has trained in an elastic job */
    _Atomic uint64_t base_progress; /* of such a job: what the base of this process surely has */
    _Atomic uint64_t base_bytes; /* of its largest base */
    /*  As of the last tick: how many calls are open, and the fields of a model_transfer. */
    _Atomic uint64_t open_calls, transfer_done, transfer_total, transfer_left_ms;
    _Atomic bool catches_up; /* written by the participant: merges count as a transfer */
    /*  By elastic round, modulo the size: how long its merge has waited for other ranks. */
    _Atomic int64_t round_waits_ns[CONTRIBUTOR_ROUNDS];
    /*  What slow connections carry each second: of this worker, and the usual one of an elastic job. 0: none. */
    _Atomic uint64_t link_rate, usual_link_rate;
    _Atomic uint64_t site_rate; /* of the tested uplink, if tensors leave the site; else 0 */
    _Atomic double served_share; /* of the parts, those that this worker serves */
    _Atomic int stopping;
    _Atomic int quorum;    /* aggregation.quorum of the job */
    _Atomic int codec;     /* aggregation.codec of the job */
    _Atomic int min_ranks; /* of an elastic job; 0: it is not elastic */
    _Atomic int oldest_release; /* as of the job */
    _Atomic bool has_aggregators;
    /*  Written by the program, when it waits for calls. */
    _Atomic uint64_t waits;  /* how often it has */
    _Atomic int64_t waiters; /* its threads that wait now */
    _Atomic int64_t waits_since_ns;
    _Atomic int64_t waited_ns; /* until waiters was 0 last */
    step_counters_t steps;     /* written by the program */
} contributor_shared_t;

typedef struct {
    const char *job_id;
    uint64_t rank;
    uint64_t world; /* when the rank starts; afterwards the view says how many ranks there are */
    uint64_t attempt;
    record_key_t agent;           /* the worker */
    int64_t timeout_ms;           /* 0: the default, 300,000 */
    int64_t leave_ms;             /* how long leaving waits for the other ranks; 0: 10,000 */
    contributor_shared_t *shared; /* outlives the actor */
    memory_client_t *memory;      /* shared with the worker; outlives the actor; NULL: none */
    uint64_t segment_bytes; /* that GPUs add at once (contributor_sum.c); 0: 4 MiB for each GPU */
    log_t *notices;         /* for lines that say why the rank waits; NULL: the actor's log */
    /*  A local actor that gets each accepted group_view before the reply to contributor_join, and the same view again
        when only its waits_for changes. NULL: none. */
    const char *communicator;
    keyring_t *keyring; /* of the lane; it gets the workers of each view. NULL: none */
    const char *domain; /* in that keyring */
    bool is_resumed;    /* the masters probably have the first parameters */
} contributor_args_t;

extern const behaviour_t contributor_behaviour;

/*  The error of a call in a job without aggregators, with the job's ID. nexus/errors.py knows its beginning. */
#define CONTRIBUTOR_NEEDS_AGGREGATORS                                                             \
    "job %s has no aggregators: submit it with --shards 1 or more, or set aggregation.shards in " \
    "its job file"

/*  Ends the error of a call that needs all ranks. */
#define CONTRIBUTOR_NEEDS_FIXED_JOB                                                       \
    "this call needs all ranks, but the job has gang.elastic, so ranks come and go. Use " \
    "nexus.torch.diloco, merges or push_pull; or give the job a fixed number of ranks (--ranks N)"

/*  ---- calls ---------------------------------------------------------------------------------- */

/*  Of an update on a base. It is a merge, unless the call reads. */
typedef struct {
    bool has_base;            /* the output is a base. false: any other call */
    bool only_reads;          /* of a call that reads: it never sets the parameters */
    uint64_t version;         /* of such a call: 0 the newest one; else a version + 1 */
    float *sent;              /* of a merge, instead of an input */
    /*  Of a call that reads, by CONTRIBUTOR_BLOCK elements: not 0 if the base has version 0 there. Or NULL. */
    const uint8_t *known;
    bool offers; /* with known: the aggregators may get these chunks from this rank */
    uint64_t round, grace_us; /* with a timeline: as in chunk_push */
    record_bytes_t expected;
    bool wants_int2; /* instead of what CODEC_AUTO chooses */
} contributor_merge_t;

/*  A call of the program. It belongs to the contributor from CALL_START until ended is called. */
typedef struct contributor_call contributor_call_t;
struct contributor_call {
    /*  Set by the program. */
    round_terms_t
        terms; /* its texts must live as long as the call. Of an update the contributor sets step */
    bool reads;        /* an update that only gets the parameters */
    bool uses_job;     /* an update as the job file says: the contributor sets terms.update */
    const void *input; /* what this rank contributes */
    void *output;      /* gets the result; may be the input */
    const cuda_module_t *cuda; /* NULL: both are in main memory */
    int gpu;                   /* else: which GPU */
    bool input_on_gpu, output_on_gpu;
    /*  What the program's stream had to do before the call (cuda_module_t.mark). Reading the input waits for the first
        one, writing the output for the second one. The contributor sets to NULL what it has used. */
    void *read_mark, *write_mark;
    contributor_merge_t merge;
    double weight; /* in a mean; 0 means 1, except in a merge */
    int priority;  /* higher ones go first */
    void (*ended) (contributor_call_t *self, context_t *ctx); /* on the contributor's thread */
    void *context;                                            /* for ended */

    /*  Set when it has ended. */
    nexus_error_t error; /* code NEXUS_OK: success */
    uint64_t version;    /* of the parameters; with a timeline: the lowest one of the chunks */
    bool late;           /* the round was complete without this rank */
    bool rejected;       /* a chunk of a merge does not count, because its base was too old */
};

/* clang-format off */

/*  Starts a call. The pointer travels as a number: this record never leaves the process. */
#define CALL_START(F) F (UINT, call, _, .doc = "Pointer to a contributor_call_t.")
RECORD_DECLARE (call_start, CALL_START)

/*  As a request: wait for the whole group, and for aggregators that fit the model. The reply is a done. */
#define CONTRIBUTOR_JOIN(F) \
    F (INT, timeout_ms, _, .unit = "ms", .doc = "At most; 0: the default, as for calls.") \
    F (RECORD, model, model_size, .doc = "To announce (actors/protocol/rules/sizing.h); without parameters: none.")
RECORD_DECLARE (contributor_join, CONTRIBUTOR_JOIN)
/*  As a request: wait until no other rank needs this one and all metrics are delivered. The reply
    is a done. */
#define CONTRIBUTOR_LEAVE(F) \
    F (BOOL, at_once, _, .doc = "Do not wait for the other ranks.") \
    F (BOOL, stays, _, .doc = "Only deliver the metrics, for at most a second. Calls may be open.")
RECORD_DECLARE (contributor_leave, CONTRIBUTOR_LEAVE)
/*  A metric value; no reply. */
#define CONTRIBUTOR_REPORT(F) \
    F (STRING, name, _, .min = 1, .max = 63, .doc = "Name.") \
    F (UINT, step, _, .doc = "Step.") \
    F (REAL, value, _, .doc = "Value.")
RECORD_DECLARE (contributor_report, CONTRIBUTOR_REPORT)

/*  As nexus_lend, without a reply; or as nexus_reclaim, a request whose reply is a done. */
#define CONTRIBUTOR_LOAN(F) \
    F (UINT, data, _, .doc = "Address of the tensor's first element.") \
    F (BOOL, ends, _, .doc = "The program takes it back.")
RECORD_DECLARE (contributor_loan, CONTRIBUTOR_LOAN)

/*  From the communicator, about every 100 ms while it has news or open calls, and once after them; no reply. It
    goes into the rank's profile, its stalls, and its lines about long waits. Counts are since the last one. */
#define EXCHANGE_PROGRESS(F) \
    F (STRING, waits_for, _, .max = 299, .doc = "What the open calls wait for; empty: none is open.") \
    F (UINT, idle_ms, _, .unit = "ms", .doc = "Since then, no open call has made progress.") \
    F (UINT, calls, _, .doc = "Calls that have succeeded.") \
    F (UINT, sent_within, _, .unit = "bytes", .doc = "To ranks of this worker.") \
    F (UINT, received_within, _, .unit = "bytes", .doc = "From them.") \
    F (UINT, sent_between, _, .unit = "bytes", .doc = "To other workers.") \
    F (UINT, received_between, _, .unit = "bytes", .doc = "From them.")
RECORD_DECLARE (exchange_progress, EXCHANGE_PROGRESS)

/*  From a thread of CUDA; no reply: GPUs have done work for this actor. */
#define GPUS_DONE(F) F (BOOL, some, _, .doc = "True.")
RECORD_DECLARE (gpus_done, GPUS_DONE)

/* clang-format on */
