/*  checkpoints - proofs about the audit, and the operations that return them */
#include "actors/gateway/api/checkpoints.h"

#include "actors/gateway/api/handlers.h"
#include "actors/protocol/tables/audit_tree.h"
#include "runtime/rate_limit.h"

#include <string.h>

/*  A proof takes up to 0.1 ms. */
enum { PROOFS_A_SECOND = 2000, WORKERS_ASKED_MAX = 256, REMEMBER_MS = 2000 };

/*  ---- for workers and masters ------------------------------------------------------------ */

/*  Adds what a worker has found out to the audit. */
static void record_alarm (context_t *ctx, tables_txn_t *txn, recorder_t *recorder,
                          const message_t *message)
{
    char memory[2048];
    arena_t arena;
    worker_t worker;
    arena_init (&arena, 0, memory, sizeof (memory));
    if (ledger_get (txn, LEDGER_WORKERS, ledger_key_node (&message->from.node), &arena, &worker,
                    NULL) > 0) {
        audit_entry_t entry = {.time_ms = context_wall_ms (ctx),
                               .user = worker.name,
                               .role = "worker",
                               .address = "",
                               .operation = "checkAudit",
                               .target = "",
                               .result = nexus_code_name (NEXUS_CORRUPT),
                               .text = ((const audit_proof_get_t *)message->body)->alarm,
                               .count = 1};
        recorder_add (recorder, &entry);
    }
    arena_reset (&arena);
}

void checkpoints_prove (checkpoints_t *self, context_t *ctx, tables_t *tables, recorder_t *recorder,
                        const message_t *message)
{
    const audit_proof_get_t *get = message->body;
    record_key_t hashes[MERKLE_COVER_MAX];
    audit_proof_t proof;
    nexus_error_t error = {NEXUS_UNAVAILABLE, "too many proofs are asked for; retry"};
    if (!rate_limit_take (&self->next_ns, context_now (ctx), MS_TO_NS (1000) / PROOFS_A_SECOND,
                          MS_TO_NS (100))) {
        context_reply_failure (ctx, message, error.code, "%s", error.text);
        return;
    }
    tables_txn_t *txn = tables_begin (tables, false, &error);
    if (txn && *get->alarm && message->role == ROLE_WORKER)
        record_alarm (ctx, txn, recorder, message);
    if (txn && audit_prove (txn, get->known, get->size, hashes, &proof, &error) == 0)
        context_reply (ctx, message, &audit_proof_record, &proof);
    else
        context_reply_failure (ctx, message, error.code, "%s", error.text);
    tables_abort (&txn);
}

/*  ---- operations ------------------------------------------------------------------------- */

int api_prove_audit (call_t *call)
{
    const audit_range_t *range = call->input;
    record_key_t *hashes = arena_alloc (&call->arena, MERKLE_COVER_MAX * sizeof (*hashes));
    return audit_prove (call->txn, range->known, range->size, hashes, call->output, &call->error);
}

static const char *find_name (call_t *call, const record_key_t *key, bool master)
{
    worker_t worker;
    if (master)
        return master_states_name (call->masters, key);
    return ledger_get (call->txn, LEDGER_WORKERS, ledger_key_node (key), &call->arena, &worker,
                       NULL) > 0
               ? worker.name
               : "";
}

static audit_checkpoint_t read_checkpoint (call_t *call, const call_question_t *question)
{
    const audit_proof_t *proof = message_body (question->reply, audit_proof);
    const audit_memory_t *memory = message_body (question->reply, audit_memory);
    bool master = strcmp (question->to.actor, "gateway") == 0;
    audit_checkpoint_t checkpoint = {.node = master ? "master" : "worker",
                                     .name = find_name (call, &question->to.node, master),
                                     .answers = proof || memory,
                                     .fault = ""};
    if (proof) {
        checkpoint.size = proof->size;
        checkpoint.root = proof->root;
        checkpoint.restored = proof->restored;
    } else if (memory) {
        checkpoint.size = memory->size;
        checkpoint.root = memory->root;
        checkpoint.restored = memory->restored;
        checkpoint.fault = memory->fault;
    }
    return checkpoint;
}

static int show_checkpoints (call_t *call)
{
    audit_checkpoints_t *out = call->output;
    record_key_t hashes[MERKLE_COVER_MAX];
    audit_proof_t own;
    if (audit_prove (call->txn, UINT64_MAX, 0, hashes, &own, &call->error))
        return -1;
    out->checkpoints.items =
        arena_alloc (&call->arena, (call->answered.count + 1) * sizeof (audit_checkpoint_t));
    if (!out->checkpoints.items)
        return nexus_error_set (&call->error, NEXUS_EXHAUSTED, "the list does not fit into memory");
    out->checkpoints.items[0] = (audit_checkpoint_t){.node = "master",
                                                     .name = call->master,
                                                     .answers = true,
                                                     .size = own.size,
                                                     .root = own.root,
                                                     .restored = own.restored,
                                                     .fault = ""};
    for (size_t i = 0; i < call->answered.count; i++)
        out->checkpoints.items[i + 1] = read_checkpoint (call, &call->answered.items[i]);
    out->checkpoints.count = call->answered.count + 1;
    return 0;
}

int api_get_audit_checkpoints (call_t *call)
{
    worker_t *workers;
    size_t count;
    int rc = 0;
    if (ledger_list_workers (call->txn, &call->arena, &workers, &count, &call->error))
        return -1;
    for (size_t i = 0; i < call->masters->count && rc >= 0; i++) {
        const record_key_t *key = &call->masters->items[i].master.key;
        address_t to = address_remote (key, "gateway", 0);
        if (!record_key_equal (key, context_node (call->ctx)))
            rc = call_ask (call, &to, &audit_proof_get_record,
                           &(audit_proof_get_t){.known = 9007199254740991}, REMEMBER_MS,
                           show_checkpoints);
    }
    for (size_t i = 0; i < count && i < WORKERS_ASKED_MAX && rc >= 0; i++) {
        address_t to = address_remote (&workers[i].key, "auditor", 0);
        rc = call_ask (call, &to, &audit_memory_get_record, &(audit_memory_get_t){true},
                       REMEMBER_MS, show_checkpoints);
    }
    return rc ? rc : show_checkpoints (call);
}
