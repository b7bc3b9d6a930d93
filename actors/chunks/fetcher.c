/*  fetcher - fetches missing chunks from masters */
#include "actors/chunks/fetcher.h"

#include <string.h>

enum {
    ANSWER_MS = 30000,
    ANSWER_MS_MAX = 240000,
    MASTER_CONNECT_MS = 60000,
    PATIENCE_MS = 600000 /* of a worker: what it has fetched is lost if another one takes over */
};

void fetcher_init (fetcher_t *self, chunk_store_t *store, const char *actor, bool local,
                   context_t *ctx)
{
    *self = (fetcher_t){.store = store, .actor = actor, .local = local};
    self->bytes = metrics_counter (context_metrics (ctx), "nexus_chunks_received_bytes_total",
                                   "Bytes of files of jobs fetched from masters.", NULL);
}

void fetcher_free (fetcher_t *self)
{
    array_free (&self->masters);
}

/*  ---- requests ------------------------------------------------------------------------------ */

/*  On a slow link, a chunk that is asked for again only waits behind its first copy. */
static int64_t find_timeout_ms (const fetcher_t *self)
{
    const int64_t ms = 4 * self->answer_ms;
    return ms < ANSWER_MS ? ANSWER_MS : ms < ANSWER_MS_MAX ? ms : ANSWER_MS_MAX;
}

static void ask (fetcher_t *self, context_t *ctx, fetch_t *fetch)
{
    fetch->from = self->masters.items[self->next_master++ % self->masters.count];
    fetch->asked++;
    fetch->asked_ns = context_now (ctx);
    address_t to = address_remote (&fetch->from, self->actor, 0);
    file_chunk_get_t get = {
        .name = fetch->name, .local = self->local, .unchecked = !fetch->damaged};
    fetch->correlation =
        context_request (ctx, &to, &file_chunk_get_record, &get, find_timeout_ms (self));
    self->open++;
}

static void ask_more (fetcher_t *self, context_t *ctx)
{
    for (size_t i = 0; i < self->wanted_count && self->open < window_size (&self->window); i++)
        if (!self->wanted[i].correlation && !self->wanted[i].paused && self->masters.count)
            ask (self, ctx, &self->wanted[i]);
}

void fetcher_take_peer (fetcher_t *self, context_t *ctx, const record_key_t *node, bool up)
{
    for (size_t i = 0; i < self->masters.count; i++)
        if (record_key_equal (&self->masters.items[i], node)) {
            array_remove (&self->masters, i);
            break;
        }
    if (up)
        *array_add (&self->masters) = *node;
    ask_more (self, ctx);
}

static bool want (fetcher_t *self, context_t *ctx, const record_key_t *name, bool store)
{
    for (size_t i = 0; i < self->wanted_count; i++)
        if (record_key_equal (&self->wanted[i].name, name)) {
            self->wanted[i].store |= store;
            return true;
        }
    if (self->wanted_count == FETCHER_WANTED_MAX)
        return false;
    if (!self->wanted_count)
        self->progress_ns = context_now (ctx);
    self->wanted[self->wanted_count++] = (fetch_t){.name = *name, .store = store};
    ask_more (self, ctx);
    return true;
}

bool fetcher_want (fetcher_t *self, context_t *ctx, const record_key_t *name)
{
    return want (self, ctx, name, true);
}

bool fetcher_want_data (fetcher_t *self, context_t *ctx, const record_key_t *name)
{
    return want (self, ctx, name, false);
}

/*  ---- replies ------------------------------------------------------------------------------- */

static void end (fetcher_t *self, fetch_t *fetch)
{
    size_t i = (size_t)(fetch - self->wanted);
    self->wanted_count--;
    memmove (fetch, fetch + 1, (self->wanted_count - i) * sizeof (*fetch));
}

/*  Returns whether the fetch has ended: the chunk is the right one. */
static bool take_chunk (fetcher_t *self, fetch_t *fetch, const file_chunk_t *chunk, fetched_t *end)
{
    if (!chunk_name_matches (&fetch->name, chunk->data.data, chunk->data.size)) {
        fetch->asked = fetch->damaged ? fetch->asked : 0;
        fetch->damaged = true;
        return false;
    }
    metric_add (self->bytes, (double)chunk->data.size);
    end->data = chunk->data;
    if (!fetch->store ||
        !chunk_store_put (self->store, &fetch->name, end->data.data, end->data.size, &end->error))
        end->error.code = NEXUS_OK;
    else if (end->error.code == NEXUS_EXHAUSTED) /* another node may have room */
        end->error.code = NEXUS_UNAVAILABLE;
    return true;
}

static bool is_patient (const fetcher_t *self, context_t *ctx)
{
    return context_now (ctx) - self->progress_ns <
           MS_TO_NS (self->local ? MASTER_CONNECT_MS : PATIENCE_MS);
}

static void explain (const fetch_t *fetch, nexus_error_t *error)
{
    if (fetch->unreachable)
        nexus_error_set (error, NEXUS_UNAVAILABLE,
                         "a chunk of the files can't be fetched, because a master does not answer");
    else
        nexus_error_set (
            error, NEXUS_NOT_FOUND,
            "no master has a chunk of the files: probably they have expired, or the cluster "
            "was restored from a backup, which has no files of jobs; submit the job again");
}

/*  Prepares another round of questions, if that can help. */
static bool try_again (const fetcher_t *self, context_t *ctx, fetch_t *fetch)
{
    if (self->local || !fetch->unreachable || !is_patient (self, ctx))
        return false;
    fetch->asked = 0;
    fetch->unreachable = false;
    fetch->paused = true;
    return true;
}

bool fetcher_take_reply (fetcher_t *self, context_t *ctx, const message_t *reply,
                         fetched_t *ret_end)
{
    fetch_t *fetch = self->wanted, *last = self->wanted + self->wanted_count;
    while (fetch < last && fetch->correlation != reply->correlation)
        fetch++;
    ret_end->name = (record_key_t){{0}};
    ret_end->data = (record_bytes_t){NULL, 0};
    if (fetch == last)
        return false;
    const file_chunk_t *chunk = message_body (reply, file_chunk);
    const failure_t *failure = message_body (reply, failure);
    self->open--;
    fetch->correlation = 0;
    fetch->unreachable |= !chunk && !(failure && failure->code == NEXUS_NOT_FOUND);
    if (chunk || (failure && failure->code == NEXUS_DEADLINE)) {
        window_note (&self->window, context_now (ctx) - fetch->asked_ns);
        self->answer_ms = NS_TO_MS (context_now (ctx) - fetch->asked_ns);
    }
    bool stored = chunk && take_chunk (self, fetch, chunk, ret_end);
    self->progress_ns = stored ? context_now (ctx) : self->progress_ns;
    if (stored || (fetch->asked >= self->masters.count && !try_again (self, ctx, fetch))) {
        if (!stored)
            explain (fetch, &ret_end->error);
        ret_end->name = fetch->name;
        end (self, fetch);
    }
    ask_more (self, ctx);
    return true;
}

bool fetcher_expire (fetcher_t *self, context_t *ctx, fetched_t *ret_end)
{
    for (size_t i = 0; i < self->wanted_count; i++) {
        fetch_t *fetch = &self->wanted[i];
        if (fetch->correlation || self->masters.count || is_patient (self, ctx))
            continue;
        *ret_end = (fetched_t){.name = fetch->name};
        nexus_error_set (&ret_end->error, NEXUS_UNAVAILABLE,
                         "the files can't be fetched: no master is connected");
        end (self, fetch);
        return true;
    }
    for (size_t i = 0; i < self->wanted_count; i++)
        self->wanted[i].paused = false;
    ask_more (self, ctx);
    return false;
}
