/*  deliver - sends chunks, with a limited bandwidth to other nodes */
#include "actors/chunks/master/chunks_private.h"

#include <string.h>

/*  Returns the maximum that is sent at once after a pause: what a late timer must make up for. */
static int64_t find_burst (const chunks_t *self)
{
    return INT64_C (2) * CHUNK_BYTES_MAX + (int64_t)self->args->config->bytes_per_second / 100;
}

void deliver_start (chunks_t *self, context_t *ctx)
{
    self->deliver.budget = find_burst (self);
    self->deliver.budget_ns = context_now (ctx);
    self->deliver.bytes = metrics_counter (context_metrics (ctx), "nexus_chunks_sent_bytes_total",
                                           "Bytes of files of jobs sent to other nodes.", NULL);
}

static void release_all (message_t **messages, size_t count)
{
    for (size_t i = 0; i < count; i++)
        message_release (&messages[i]);
}

void deliver_stop (chunks_t *self)
{
    release_all (self->deliver.waiting.items, self->deliver.waiting.count);
    release_all (self->deliver.fetching.items, self->deliver.fetching.count);
    array_free (&self->deliver.waiting);
    array_free (&self->deliver.fetching);
}

/*  ---- one request --------------------------------------------------------------------------- */

/*  Fetches the chunk from another master, and keeps the request until that has ended. */
static void fetch (chunks_t *self, context_t *ctx, const message_t *message)
{
    const file_chunk_get_t *get = message->body;
    if (get->local || self->fetcher.alone)
        context_reply_failure (ctx, message, NEXUS_NOT_FOUND,
                               "the masters have no such chunk of a file");
    else if (!(room_find (self) ? fetcher_want : fetcher_want_data) (&self->fetcher, ctx,
                                                                     &get->name))
        context_reply_failure (ctx, message, NEXUS_UNAVAILABLE,
                               "this master fetches too many chunks at once: retry");
    else
        *array_add (&self->deliver.fetching) = message_retain ((message_t *)message);
}

static void send_chunk (chunks_t *self, context_t *ctx, const message_t *message,
                        record_bytes_t data)
{
    context_reply (ctx, message, &file_chunk_record, &(file_chunk_t){data});
    if (message->role == ROLE_LOCAL)
        return;
    self->deliver.budget -= (int64_t)data.size;
    metric_add (self->deliver.bytes, (double)data.size);
}

static void answer (chunks_t *self, context_t *ctx, const message_t *message)
{
    const file_chunk_get_t *get = message->body;
    nexus_error_t error;
    int64_t size = (get->unchecked ? chunk_store_read_unchecked : chunk_store_read) (
        self->store, &get->name, self->data, &error);
    if (size < 0) {
        if (error.code == NEXUS_CORRUPT)
            log_warning (context_log (ctx), error.text);
        if (error.code == NEXUS_CORRUPT || error.code == NEXUS_NOT_FOUND)
            fetch (self, ctx, message);
        else
            context_reply_failure (ctx, message, error.code, "%s", error.text);
        return;
    }
    send_chunk (self, ctx, message, (record_bytes_t){self->data, (size_t)size});
}

void deliver_take_end (chunks_t *self, context_t *ctx, const fetched_t *end)
{
    for (size_t i = 0; i < self->deliver.fetching.count;) {
        message_t *message = self->deliver.fetching.items[i];
        const file_chunk_get_t *get = message->body;
        if (!record_key_equal (&get->name, &end->name)) {
            i++;
            continue;
        }
        array_remove (&self->deliver.fetching, i);
        if (!end->data.size)
            context_reply_failure (ctx, message, end->error.code, "%s", end->error.text);
        else
            send_chunk (self, ctx, message, end->data);
        message_release (&message);
    }
}

/*  ---- bandwidth ----------------------------------------------------------------------------- */

static void refill (chunks_t *self, context_t *ctx)
{
    deliver_t *deliver = &self->deliver;
    int64_t rate = (int64_t)self->args->config->bytes_per_second;
    int64_t passed_ns = context_now (ctx) - deliver->budget_ns;
    int64_t burst = find_burst (self), enough_ns = burst * INT64_C (1000000000) / rate + 1;
    deliver->budget_ns = context_now (ctx);
    deliver->budget += (passed_ns < enough_ns ? passed_ns : enough_ns) * (rate / 1000) / 1000000;
    if (deliver->budget > burst)
        deliver->budget = burst;
}

/*  Answers requests within the bandwidth; the others wait for a timer. */
static void go_on (chunks_t *self, context_t *ctx)
{
    deliver_t *deliver = &self->deliver;
    size_t done = 0, count = deliver->waiting.count;
    refill (self, ctx);
    for (; done < count && deliver->budget > 0; done++) {
        message_t *message = deliver->waiting.items[done];
        if (!message->deadline_ns || message->deadline_ns > context_now (ctx))
            answer (self, ctx, message);
        message_release (&message);
    }
    deliver->waiting.count -= done;
    memmove (deliver->waiting.items, deliver->waiting.items + done,
             deliver->waiting.count * sizeof (message_t *));
    if (deliver->waiting.count && !deliver->timer)
        deliver->timer = context_after (ctx,
                                        (CHUNK_BYTES_MAX - deliver->budget) * INT64_C (1000000000) /
                                                (int64_t)self->args->config->bytes_per_second +
                                            1,
                                        TIMER_DELIVER);
}

void deliver_timer (chunks_t *self, context_t *ctx)
{
    self->deliver.timer = 0;
    go_on (self, ctx);
}

/*  Returns how many requests of this node wait. */
static size_t count_waiting (const deliver_t *deliver, const record_key_t *node)
{
    size_t count = 0;
    for (size_t i = 0; i < deliver->waiting.count; i++)
        count += record_key_equal (&deliver->waiting.items[i]->from.node, node);
    for (size_t i = 0; i < deliver->fetching.count; i++)
        count += record_key_equal (&deliver->fetching.items[i]->from.node, node);
    return count;
}

void deliver_take_get (chunks_t *self, context_t *ctx, const message_t *message)
{
    deliver_t *deliver = &self->deliver;
    if (message->role == ROLE_LOCAL) {
        answer (self, ctx, message);
        return;
    }
    if (message->role == ROLE_WORKER)
        deliver->read_ns = context_now (ctx);
    if (deliver->waiting.count + deliver->fetching.count >= DELIVER_WAITING_MAX ||
        count_waiting (deliver, &message->from.node) >= DELIVER_WAITING_NODE_MAX) {
        context_reply_failure (ctx, message, NEXUS_UNAVAILABLE,
                               "too many chunks are requested from this master at once: retry");
        return;
    }
    *array_add (&deliver->waiting) = message_retain ((message_t *)message);
    if (!deliver->timer)
        go_on (self, ctx);
}
