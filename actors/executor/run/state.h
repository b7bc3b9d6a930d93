/*  state - the data, the events and the actions of a run (run.h) */
#pragma once

#include "actors/executor/messages.h"
#include "actors/executor/resources/memory_watch.h"
#include "actors/protocol/rules/job_image.h"

enum { RUN_REASON_SIZE = 200, RUN_ACTIONS_MAX = 6 };

typedef enum {
    RUN_NEW,       /* it follows no attempt yet, and is not reported */
    RUN_FETCHING,  /* its files and checkpoints */
    RUN_PREPARING, /* its puller or its preparer starts or runs */
    RUN_READY,     /* it waits for other ranks, or for the digest of its image */
    RUN_STARTING,
    RUN_RUNNING,
    RUN_COPYING, /* its last checkpoint; no process is left */
    RUN_STORING, /* its outputs */
    RUN_ENDED
} run_stage_t;

typedef enum {
    STOP_NONE,
    STOP_GRACE,  /* the stop signal was sent */
    STOP_KILLED, /* SIGKILL was sent */
    STOP_STUCK   /* ... in vain */
} stop_stage_t;

typedef enum { WORKER_STAYS, WORKER_ENDS, WORKER_ENDS_NOW } worker_ending_t;

/*  What the caller knows at each event. */
typedef struct {
    int64_t now_ns, wall_ms;
    const task_order_t *order; /* in the newest list; NULL: not listed */
    bool has_room;             /* for a new attempt */
    uint64_t offer;            /* the worker's memory, in bytes */
    worker_ending_t ending;
} run_facts_t;

typedef struct {
    enum {
        RUN_PURSUE,      /* do what the order and the time require */
        RUN_REPORT_PEAK, /* if it has grown */
        RUN_MESSAGE, /* about its processes or its files; or an adopted_run, as the first event */
        RUN_REPLY,   /* see run_awaits_reply */
        RUN_COPIED   /* the reply to RUN_COPY, while copy.is_open */
    } type;
    const record_t *kind; /* of the last three, for message_body */
    const void *body;
} run_event_t;

/*  The comments name the fields that an action has. The first five are requests. */
typedef enum {
    RUN_FETCH,
    RUN_START,
    RUN_COPY,
    RUN_COPY_LAST, /* timeout_ms; 0: none */
    RUN_STORE,
    RUN_SIGNAL, /* text */
    RUN_MARK,   /* text: asks the training for a checkpoint. A later signal finds the marker. */
    RUN_DROP,   /* its preparation */
    RUN_NOTIFY, /* text: for its output */
    RUN_LOG     /* level, text, fields */
} run_action_kind_t;

typedef struct {
    run_action_kind_t kind;
    const char *text;
    int64_t timeout_ms;
    log_level_t level;
    log_field_t fields[2]; /* unused ones have no key */
} run_action_t;

/*  Those of the preparer or of the program. All is zero if none runs. */
typedef struct {
    int64_t id; /* task number of "process" */
    stop_stage_t stop;
    int64_t due_ns;         /* the end of the grace, or of the wait after SIGKILL */
    bool has_first_ended;   /* and others still run */
    bool is_interrupted;    /* the first one got the stop signal, so it did not end by itself */
    memory_excess_t excess; /* for which they are killed */
} run_processes_t;

typedef struct {
    run_facts_t facts;
    run_action_t actions[RUN_ACTIONS_MAX];
    size_t action_count;
    bool has_news; /* the step has changed what is reported */

    run_stage_t stage;
    task_phase_t outcome; /* its phase in RUN_ENDED; known from RUN_COPYING on */
    task_state_t state;   /* as reported; its texts are in the fields below */
    char job_id[64], reason[RUN_REASON_SIZE], image_digest[IMAGE_DIGEST_SIZE];
    char progress[101];             /* of its files: takes the place of reason while they travel */
    char gpu_fault[201];            /* why its PyTorch cannot use its GPUs */
    char left_out[RUN_REASON_SIZE]; /* the checkpoints that it runs without */
    char notice[300];

    /*  From the order of its attempt, which may be gone before the run ends. */
    arena_t arena;
    resources_t need;
    record_ints_t gpus;
    char signal[9];
    int64_t grace_ms;
    bundle_pack_t outputs, copies; /* no paths: none */

    uint64_t asked_copies; /* changes with the checkpoints that it fetches */
    int64_t setup_due_ns;  /* 0: no limit */
    enum {
        PREPARED_NOTHING,
        PREPARED_IMAGE,
        PREPARED_ALL
    } prepared; /* what "process" keeps for it */
    run_processes_t processes;
    uint64_t memory_peak; /* the newest; that in state follows it in steps */
    struct {
        bool is_open;
        bool is_awaited;  /* by the rank: the next one follows without a pause */
        bool was_refused; /* the last one, once */
        int64_t at_ns;    /* when the open one began, or the next one begins */
    } copy;
    int64_t unheard_ns; /* since when no master takes its files, while the worker ends; or 0 */
    bool is_given_up;   /* ... which has lasted too long */
} run_t;

/*  Returns true while it holds its resources. */
bool run_is_live (const run_t *self);
/*  Returns true if it is live and must stop. */
bool run_is_unwanted (const run_t *self, const task_order_t *order, worker_ending_t ending);
/*  Returns true if the order names an attempt that it does not follow. */
bool run_is_behind (const run_t *self, const task_order_t *order);
/*  Returns true if RUN_REPORT_PEAK has something to report. */
bool run_has_peak_grown (const run_t *self);

/*  ---- for the files of this folder ------------------------------------------------------ */

/*  Forgets the former attempt, and copies the arguments. */
void run_reset (run_t *self, const task_state_t *state, const bundle_pack_t *outputs,
                const bundle_pack_t *copies, const record_ints_t *gpus);
void run_enter (run_t *self, run_stage_t stage);
void run_explain (run_t *self, const char *reason);
run_action_t *run_act (run_t *self, run_action_kind_t kind, const char *text);
#define run_log(self, severity, message, ...) \
    (*run_act (self, RUN_LOG, NULL) =         \
         (run_action_t){RUN_LOG, message, 0, LOG_LEVEL_##severity, {__VA_ARGS__}})
/*  Enters RUN_ENDED, and logs the reason. */
void run_end (run_t *self, task_phase_t outcome);
/*  Returns the text of a failure, or else the given one. */
const char *run_failure_text (const run_event_t *reply, const char *otherwise);
