/*  upload_queue - lets the uploads of a worker take turns */
#include "actors/chunks/worker/upload_queue.h"

#include <assert.h>

enum {
    TURN_MS = 10000,    /* if other uploads wait */
    PATIENCE_MS = 30000 /* so long an upload may be overtaken */
};

static bool is_turn_over (const upload_queue_t *self, const context_t *ctx)
{
    return context_now (ctx) - self->turn_ns > MS_TO_NS (TURN_MS);
}

static void drop (upload_queue_t *self, context_t *ctx, size_t index)
{
    upload_destroy (&self->uploads.items[index], ctx);
    array_remove (&self->uploads, index);
    self->turn_ns = index ? self->turn_ns : 0;
}

/*  Returns what the uploads after the first one will take of the room that they have found. */
static uint64_t count_promised (const upload_queue_t *self)
{
    uint64_t bytes = 0;
    for (size_t i = 1; i < self->uploads.count; i++) {
        const upload_t *other = self->uploads.items[i];
        if (other->found_ns && other->policy == self->uploads.items[0]->policy)
            bytes += outgoing_count_travelling (&other->outgoing) -
                     outgoing_count_stored (&other->outgoing);
    }
    return bytes;
}

/*  Passes the turn on until an upload uses it. Each step ends with this. */
static void settle (upload_queue_t *self, context_t *ctx)
{
    while (self->uploads.count) {
        upload_t *first = self->uploads.items[0];
        assert (!upload_check (first));
        if (first->state == UPLOAD_DONE)
            drop (self, ctx, 0);
        else if (!self->turn_ns) {
            self->turn_ns = context_now (ctx) | 1;
            first->yields = false;
            first->promised = count_promised (self);
            upload_begin (first, ctx);
        } else if (first->state <= UPLOAD_WAITING) {
            if (is_turn_over (self, ctx))
                first->overtaken_ns = 0;
            array_remove (&self->uploads, 0);
            *array_add (&self->uploads) = first;
            self->turn_ns = 0;
        } else
            break;
    }
    for (size_t i = 1; i < self->uploads.count; i++)
        assert (self->uploads.items[i]->state <= UPLOAD_WAITING);
}

static int get_priority (const upload_t *upload)
{
    return upload->urgent + upload->keeps_turn;
}

/*  Lets an upload be overtaken. Returns false if its patience was over at this time. */
static bool overtake (upload_t *upload, const context_t *ctx, int64_t time_ns)
{
    if (!upload->overtaken_ns)
        upload->overtaken_ns = context_now (ctx) | 1;
    return time_ns - upload->overtaken_ns < MS_TO_NS (PATIENCE_MS);
}

void upload_queue_add (upload_queue_t *self, context_t *ctx, upload_t *upload)
{
    size_t index = self->uploads.count;
    while (index > 1 && get_priority (upload) > get_priority (self->uploads.items[index - 1]) &&
           overtake (self->uploads.items[index - 1], ctx, context_now (ctx)))
        index--;
    *array_insert (&self->uploads, index) = upload;
    upload_t *first = self->uploads.items[0];
    if (upload->urgent && !first->urgent &&
        (is_turn_over (self, ctx) || overtake (first, ctx, self->turn_ns)))
        upload_interrupt (first, ctx);
    settle (self, ctx);
}

static bool is_about (const upload_t *upload, const char *job_id, uint64_t rank)
{
    return upload->order->rank == rank && strcmp (upload->order->job_id, job_id) == 0;
}

void upload_queue_cancel (upload_queue_t *self, context_t *ctx, const upload_policy_t *policy,
                          const char *job_id, uint64_t rank)
{
    for (size_t i = self->uploads.count; i-- > 0;) {
        const upload_t *upload = self->uploads.items[i];
        if (upload->policy != policy || !is_about (upload, job_id, rank))
            continue;
        context_reply_failure (ctx, upload->request, NEXUS_UNAVAILABLE, "the rank has ended");
        drop (self, ctx, i);
    }
    settle (self, ctx);
}

void upload_queue_make_way (upload_queue_t *self, context_t *ctx, const char *job_id, uint64_t rank)
{
    for (size_t i = self->uploads.count; i-- > 0;) {
        const upload_t *upload = self->uploads.items[i];
        if (!upload->gives_way || !is_about (upload, job_id, rank))
            continue;
        context_reply_failure (ctx, upload->request, NEXUS_UNAVAILABLE,
                               "the rank waits for newer files");
        drop (self, ctx, i);
    }
    settle (self, ctx);
}

void upload_queue_remove (upload_queue_t *self, context_t *ctx, const upload_t *upload)
{
    for (size_t i = self->uploads.count; i-- > 0;)
        if (self->uploads.items[i] == upload)
            drop (self, ctx, i);
    settle (self, ctx);
}

bool upload_queue_has (const upload_queue_t *self, const char *job_id, uint64_t rank)
{
    for (size_t i = 0; i < self->uploads.count; i++)
        if (is_about (self->uploads.items[i], job_id, rank))
            return true;
    return false;
}

/*  ---- events -------------------------------------------------------------------------------- */

/*  Returns the first upload, which now knows whether its turn is over. */
static upload_t *prepare_first (upload_queue_t *self, const context_t *ctx)
{
    upload_t *first = self->uploads.items[0];
    first->yields = self->uploads.count > 1 && !first->keeps_turn && is_turn_over (self, ctx);
    return first;
}

void upload_queue_take_reply (upload_queue_t *self, context_t *ctx, const message_t *reply)
{
    if (self->uploads.count)
        upload_take_reply (prepare_first (self, ctx), ctx, reply);
    settle (self, ctx);
}

void upload_queue_take (upload_queue_t *self, context_t *ctx, const message_t *message)
{
    for (size_t i = 0; i < self->uploads.count; i++)
        if (self->uploads.items[i]->policy->take)
            self->uploads.items[i]->policy->take (self->uploads.items[i], ctx, message);
}

void upload_queue_take_peer (upload_queue_t *self, context_t *ctx, const record_key_t *master,
                             bool up)
{
    if (self->uploads.count)
        upload_take_peer (prepare_first (self, ctx), ctx, master, up);
    settle (self, ctx);
}

void upload_queue_timer (upload_queue_t *self, context_t *ctx)
{
    if (self->uploads.count)
        upload_timer (prepare_first (self, ctx), ctx);
    settle (self, ctx);
}

void upload_queue_poll (upload_queue_t *self, context_t *ctx)
{
    for (size_t i = 0; i < self->uploads.count; i++)
        upload_poll (self->uploads.items[i], ctx);
}

void upload_queue_stop (upload_queue_t *self, context_t *ctx)
{
    while (self->uploads.count)
        drop (self, ctx, 0);
    array_free (&self->uploads);
}
