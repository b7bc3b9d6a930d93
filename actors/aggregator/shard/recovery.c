/*  recovery - how a copy becomes ready */
#include "actors/aggregator/shard/recovery.h"

#include "actors/aggregator/shard/replication.h"
#include "actors/aggregator/shard/saved.h"

/*  So long, a shard that has no other copy (yet) waits for one, and one that has another copy waits
    for its answer. */
enum { ALONE_MS = 3000, SILENT_MS = 60000 };

/* clang-format off */
#define RECORD_SELF shard_ready_note_t
RECORD_DEFINE (shard_ready_note, 0, 0, "A shard can serve.", SHARD_READY_NOTE)
#undef RECORD_SELF
/* clang-format on */

void recovery_start (recovery_t *self, merge_store_t *merged)
{
    part_t *part = merged->part;
    const shard_args_t *args = part->args;
    *self = (recovery_t){.part = part, .merged = merged};
    if (args->store)
        self->file = state_file_open (args->store, part->job_id, part->number);
    self->state = self->file && args->generation > 1 ? RECOVERY_READING : RECOVERY_WAITING;
}

void recovery_stop (recovery_t *self, bool saves)
{
    state_t state = {0};
    const store_t *store = &self->part->store;
    if (self->file && self->state == RECOVERY_READY && store->versions != self->versions && saves)
        saved_write (self->merged, &state);
    if (state.items.count)
        state_file_save (self->file, &state);
    state_file_close (&self->file);
}

void recovery_become_ready (recovery_t *self, context_t *ctx)
{
    if (self->state == RECOVERY_READY)
        return;
    self->state = RECOVERY_READY;
    address_t aggregator = address_local ("aggregator", 0);
    shard_ready_note_t note = {.instance = context_self (ctx)->instance};
    context_send (ctx, &aggregator, &shard_ready_note_record, &note);
    if (self->items)
        log_info (context_log (ctx), "an aggregator continues from its saved state",
                  LOG_TEXT ("job", self->part->job_id), LOG_UINT ("shard", self->part->index));
    self->items = 0;
}

void recovery_yield (recovery_t *self)
{
    if (self->items)
        saved_drop (self->merged);
    self->items = 0;
    if (self->state == RECOVERY_READING)
        self->state = RECOVERY_WAITING;
}

void recovery_renew_claim (recovery_t *self)
{
    if (self->state == RECOVERY_CLAIMED)
        self->state = RECOVERY_COMPARING;
}

/*  Waits for the other copy, which is not ready: for its worker, or for its answer. */
static void await_other (recovery_t *self, context_t *ctx, bool is_alone)
{
    int64_t now = context_now (ctx);
    if (self->state == RECOVERY_WAITING || is_alone != (self->state == RECOVERY_ALONE)) {
        self->state = is_alone ? RECOVERY_ALONE : RECOVERY_COMPARING;
        self->due_ns = now + MS_TO_NS (is_alone ? ALONE_MS : SILENT_MS);
    }
    if (now >= self->due_ns) {
        recovery_become_ready (self, ctx);
    } else if (self->state == RECOVERY_COMPARING) {
        self->state = RECOVERY_CLAIMED;
        replication_start_claim (self->part, ctx, self->progress);
    }
}

void recovery_decide (recovery_t *self, context_t *ctx)
{
    const part_t *part = self->part;
    const group_shard_t *copy = part_other_copy (part);
    bool is_alone = !copy || record_key_is_zero (&copy->node);
    if (self->state == RECOVERY_READY || self->state == RECOVERY_READING ||
        (!is_alone && copy->ready))
        return;
    if (!self->file || (part->args->generation <= 1 && (!copy || copy->generation <= 1))) {
        if (part_is_used (part))
            recovery_become_ready (self, ctx); /* nothing was saved yet */
    } else if (copy) {
        await_other (self, ctx, is_alone);
    } else {
        recovery_become_ready (self, ctx);
    }
}

chunk_status_t recovery_take_claim (recovery_t *self, context_t *ctx, uint64_t progress)
{
    const part_t *part = self->part;
    if (self->state == RECOVERY_READING)
        return CHUNK_PENDING;
    if (self->progress != progress ? self->progress > progress
                                   : part->index < part_peer (part)->address.shard)
        recovery_become_ready (self, ctx);
    return self->state == RECOVERY_READY ? CHUNK_MISSING : CHUNK_DONE;
}

void recovery_tick (recovery_t *self, context_t *ctx)
{
    state_t state;
    nexus_error_t error;
    part_t *part = self->part;
    if (self->state == RECOVERY_READING && state_file_read (self->file, &state)) {
        if (saved_read (self->merged, ctx, &state, &error) == 0)
            self->items = state.items.count;
        else
            log_error (context_log (ctx), "a saved state is not used",
                       LOG_TEXT ("job", part->job_id), LOG_UINT ("shard", part->index),
                       LOG_TEXT ("reason", error.text));
        state_free (&state);
        self->state = RECOVERY_WAITING;
        self->progress = saved_progress (self->merged);
        self->versions = part->store.versions;
    }
    recovery_decide (self, ctx);
}
