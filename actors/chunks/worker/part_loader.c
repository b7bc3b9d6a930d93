/*  part_loader - fetches chunks of a saved model from the masters for an aggregator on this worker */
#include "actors/chunks/worker/part_loader.h"

#include "actors/protocol/messages/part_save.h"

/*  It fills the window, and leaves room in the fetcher for ranks. */
enum { WANTED_MAX = WINDOW_MAX + 8 };

static const record_key_t *name_of (const message_t *request)
{
    return &((const part_chunk_fetch_t *)request->body)->name;
}

static void drop (part_loader_t *self, size_t index)
{
    message_release (&self->requests.items[index]);
    array_remove (&self->requests, index);
}

static void want_more (part_loader_t *self, context_t *ctx)
{
    while (self->requests.count && self->requests.items[0]->deadline_ns < context_now (ctx))
        drop (self, 0);
    for (size_t i = 0; i < self->requests.count && i < WANTED_MAX; i++)
        (void)fetcher_want_data (&self->space->checkpoints, ctx, name_of (self->requests.items[i]));
}

void part_loader_take_request (part_loader_t *self, context_t *ctx, const message_t *request)
{
    *array_add (&self->requests) = message_retain ((message_t *)request);
    want_more (self, ctx);
}

void part_loader_take_end (part_loader_t *self, context_t *ctx, const fetched_t *end)
{
    for (size_t i = self->requests.count; i-- > 0;) {
        const message_t *request = self->requests.items[i];
        if (!record_key_equal (name_of (request), &end->name))
            continue;
        if (end->data.size)
            context_reply (ctx, request, &part_chunk_record, &(part_chunk_t){.data = end->data});
        else
            context_reply_failure (ctx, request, end->error.code, "%s", end->error.text);
        drop (self, i);
    }
    want_more (self, ctx);
}

void part_loader_stop (part_loader_t *self)
{
    while (self->requests.count)
        drop (self, self->requests.count - 1);
    array_free (&self->requests);
}
