/*  call - one call of an operation, from its api_call to its api_answer

    The input is decoded once and kept until the operation is done. An operation runs in steps. A
    step reads call->input, and then does one of these:

        it fills call->output and returns 0;
        it fails: return nexus_error_set (&call->error, ...);
        it asks other actors: return call_ask (call, ..., next);
        it changes the ledger: return call_propose (call, ..., next).

    The step `next` runs when all these actors have answered. Each step reads the ledger's current
    state (call->txn). Memory comes from call->arena and is valid until the call is answered.
*/
#pragma once

#include "actors/gateway/api/job_index.h"
#include "actors/gateway/api/master_states.h"
#include "actors/gateway/api/model_reader.h"
#include "actors/gateway/api/operations.h"
#include "actors/protocol/tables/ledger.h"
#include "runtime/array.h"
#include "transport/roots.h"

enum { CALL_WAITS = 1 };

/*  Returns 0 if call->output is complete, -1 if it failed (call->error has the reason), or
    CALL_WAITS. */
typedef int (call_step_t) (call_t *call);

typedef struct {
    address_t to;
    uint64_t correlation;
    message_t *reply; /* NULL: not answered yet */
} call_question_t;
typedef ARRAY (call_question_t) call_questions_t;

struct call {
    context_t *ctx;
    const operation_t *operation;
    message_t *message;
    const api_call_t *request; /* the body of message: caller, input and options */
    const void *input;         /* a value of operation->input */
    void *output;              /* a value of operation->output */
    nexus_error_t error;
    record_faults_t faults; /* all errors of the input, if there are several */
    tables_txn_t *txn;
    const master_states_t *masters;
    open_models_t *open_models;
    const char *master; /* this master's name */
    const char *value;  /* after call_propose: what the command returned */
    const roots_t *roots;
    const cluster_root_t *root; /* roots_current when the call began */
    record_strings_t api_names; /* api.names of this master */
    record_strings_t sites;     /* to which the caller is limited; empty: all */
    int64_t clock_ms;           /* the cluster clock */
    void *state;                /* for the steps of the operation; in the arena */
    arena_t arena;

    /*  For call.c and calls.c. */
    job_index_t *jobs;
    call_step_t *next;
    call_step_t *after_proposal;
    call_questions_t questions; /* the questions that the next step waits for */
    call_questions_t answered;  /* the questions that this step has waited for */
    bool any;                   /* the next step runs after the first answer */
    bool may_wait;              /* false: too many calls wait */
    bool recorded;              /* the ledger records the call with its result */
};

/*  Sets call->error: too many calls wait on this master. Returns -1. */
int call_refuse (call_t *call);

/*  Sends a request to an actor. Returns CALL_WAITS, or -1 if too many calls wait. A step that asks
    several actors passes the same next. */
int call_ask (call_t *call, const address_t *to, const record_t *kind, const void *body,
              int64_t timeout_ms, call_step_t *next);
/*  Makes the next step run after the first answer. The questions without an answer have reply
    NULL. */
void call_any (call_t *call);
/*  Asks "ledger" to answer when the job has changed after an index, or has ended. */
int call_ask_change (call_t *call, const char *job_id, uint64_t index, int64_t timeout_ms,
                     call_step_t *next);
/*  Runs the step when there is an event after an index, or after wait_ms. With wait_ms 0 it runs
    now. */
int call_await_event (call_t *call, uint64_t index, uint64_t wait_ms, call_step_t *next);
/*  Asks "registry" for data that is not in the ledger: which workers are alive, and the traffic
    of a job ("" for none). The answer is call_reply (call, cluster_view). */
int call_ask_view (call_t *call, const char *job_id, call_step_t *next);
/*  Finds a worker in that answer. NULL: it has not reported since this master has started. */
const worker_view_t *call_view_worker (const call_t *call, const record_key_t *key);

/*  Returns -1 with call->error if the caller is limited to some sites, and these are not among them
    or stand for all sites (count 0). */
int call_check_sites (call_t *call, const record_strings_t *sites);

/*  Returns the ids and phases of all jobs, or NULL with call->error. */
const job_index_t *call_list_jobs (call_t *call);
/*  Reads a job. Returns -1 with call->error if it does not exist. */
int call_find_job (call_t *call, const char *id, job_t *ret_job);
/*  Does the same with a worker. */
int call_find_worker (call_t *call, const char *name, worker_t *ret_worker);

/*  Returns the body of the first answer, or NULL if it is another record: call_reply (call,
    log_chunk). */
#define call_reply(call, record) message_body ((call)->answered.items[0].reply, record)
/*  Sets call->error from an answer that call_reply did not accept. Returns -1. */
int call_reply_failed (call_t *call);

/*  Returns what the audit says about this call, without its result. */
audit_entry_t call_audit (call_t *call);

/*  Adds a command to the Raft log. It is recorded in the audit. The step next runs when this
    master's ledger has applied the command, so the caller can read its effect. call->value is the
    result of the command. If the command fails, the call fails. With an idempotency key the command
    is applied once, even if the call is repeated on other masters. */
int call_propose (call_t *call, const record_t *kind, const void *command, call_step_t *next);
/*  Sends another request to "election" in the same way. The request must be safe to repeat, and
    its answer must be a proposed. */
int call_change (call_t *call, const record_t *kind, const void *body, call_step_t *next);
