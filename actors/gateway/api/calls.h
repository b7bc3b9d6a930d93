/*  calls - the calls that run on this master

    Starts calls, runs the next step when the answers for it have arrived, and sends the results.
*/
#pragma once

#include "actors/gateway/api/call.h"
#include "actors/gateway/api/recorder.h"
#include "actors/gateway/api/callers.h"

enum {
    CALLS_WAITING_MAX = 4096,
    CALLS_PER_TURN = 32 /* that others than admins may run */
};

typedef ARRAY (call_t *) call_list_t;

typedef struct {
    tables_t *tables;
    const char *master; /* this master's name */
    const master_states_t *masters;
    const roots_t *roots;
    record_strings_t api_names;
    recorder_t *recorder;
    callers_t callers;
    job_index_t jobs;
    open_models_t open_models;
    call_list_t waiting;     /* wait for answers to their questions */
    call_list_t unconfirmed; /* need the next read barrier */
    call_list_t confirming;  /* wait for the read barrier that was requested */
    call_list_t confirmed;   /* can run */
    uint64_t barrier;        /* correlation of that read barrier; 0: none */
} calls_t;

/*  Returns whether another master may pass on this call: readAudit, to compare the audits. */
bool calls_may_pass (const message_t *message);
/*  Starts the call of an api_call message. */
void calls_start (calls_t *self, context_t *ctx, const message_t *message);
/*  Passes a reply to the call that waits for it. Returns false if no call does. */
bool calls_receive (calls_t *self, context_t *ctx, const message_t *reply);
/*  Runs calls, and requests one read barrier for all calls of this turn that need one. Returns
    whether calls are left that can run now: then end another turn soon. */
bool calls_end_turn (calls_t *self, context_t *ctx);
/*  Answers all waiting calls, because this master stops. */
void calls_stop (calls_t *self, context_t *ctx);
