/*  usage - tells the gateway which jobs use the store, and what purges have freed */
#include "actors/chunks/master/chunks_private.h"

#include "actors/protocol/tables/purge.h"

enum { QUESTIONS_MAX = 64 };

void usage_take_get (chunks_t *self, context_t *ctx, const message_t *message)
{
    if (self->usage.waiting.count == QUESTIONS_MAX) {
        context_reply_failure (
            ctx, message, NEXUS_UNAVAILABLE,
            "too many requests wait for this master to measure its store: retry");
        return;
    }
    *array_add (&self->usage.waiting) = message_retain ((message_t *)message);
    collect_poll (self, ctx);
}

void usage_count (job_bytes_t *self, uint64_t job, uint64_t bytes)
{
    array_extend (self, job + 1);
    self->items[job] += (int64_t)bytes;
}

void usage_reply (chunks_t *self, context_t *ctx)
{
    usage_t *usage = &self->usage;
    const store_usage_t answer = {.stored = {usage->stored.items, usage->stored.count},
                                  .freed = {usage->freed.items, usage->freed.count},
                                  .room = room_find (self),
                                  .purging = self->collect.purge_done != self->collect.purge_seen};
    for (; usage->covered; usage->covered--) {
        context_reply (ctx, usage->waiting.items[0], &store_usage_record, &answer);
        message_release (&usage->waiting.items[0]);
        array_remove (&usage->waiting, 0);
    }
}

void usage_stop (chunks_t *self)
{
    for (size_t i = 0; i < self->usage.waiting.count; i++)
        message_release (&self->usage.waiting.items[i]);
    array_free (&self->usage.waiting);
    array_free (&self->usage.stored);
    array_free (&self->usage.freed);
}
