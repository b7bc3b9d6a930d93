/*  chunks - the actor that keeps the files of jobs on a master */
#include "actors/chunks/master/chunks_private.h"

#include "actors/protocol/tables/purge.h"
#include "transport/link.h"

enum {
    POLL_MS = 1000,
    START_MS = 5000,    /* the other masters should be connected then */
    CONNECTED_MS = 2000 /* after a master has connected */
};

/*  ---- life ---------------------------------------------------------------------------------- */

static void refresh (chunks_t *self, context_t *ctx)
{
    metric_set (self->bytes_metric, (double)chunk_store_bytes (self->store));
    voters_read (self, ctx);
    budget_refresh (self, ctx);
    context_after (ctx, MS_TO_NS (POLL_MS), TIMER_POLL);
}

static int chunks_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    chunks_t *self = state;
    address_t link = address_local ("link", 0);
    self->args = args;
    arena_init (&self->collect.parts, 0, NULL, 0);
    chunk_store_config_t config = {.bytes_max = room_store_limit (self), .durable = true};
    self->store = chunk_store_open (self->args->dir, &config, error);
    if (!self->store)
        return -1;
    self->bytes_metric = self->args->checkpoints
                             ? metrics_gauge (context_metrics (ctx), "nexus_checkpoints_bytes",
                                              "Size of the stored copies of checkpoints.", NULL)
                             : metrics_gauge (context_metrics (ctx), "nexus_chunks_bytes",
                                              "Size of the stored files of jobs.", NULL);
    fetcher_init (&self->fetcher, self->store, self->args->name, true, ctx);
    deliver_start (self, ctx);
    voters_find (&self->voters, context_node (ctx));
    refresh (self, ctx);
    context_send (ctx, &link, &link_subscribe_record, &(link_subscribe_t){0});
    collect_soon (self, ctx, START_MS);
    return 0;
}

static void chunks_stop (void *state, context_t *ctx)
{
    chunks_t *self = state;
    (void)ctx;
    copy_stop (self);
    deliver_stop (self);
    search_stop (self);
    collect_stop (self);
    usage_stop (self);
    runs_stop (self);
    budget_stop (self);
    fetcher_free (&self->fetcher);
    chunk_store_close (&self->store);
}

/*  ---- workers ------------------------------------------------------------------------------- */

/*  Returns whether a worker has so many open requests that it must wait. */
static bool is_busy (const chunks_t *self, const record_key_t *worker)
{
    size_t count = 0;
    for (size_t i = 0; i < self->puts.count; i++)
        count += record_key_equal (&self->puts.items[i]->request->from.node, worker);
    for (size_t i = 0; i < self->searches.count; i++)
        count += record_key_equal (&self->searches.items[i]->request->from.node, worker);
    for (size_t i = 0; i < self->runs.count; i++)
        count += record_key_equal (&self->runs.items[i].request->from.node, worker);
    return count >= WORKER_REQUESTS_MAX;
}

/*  ---- messages ------------------------------------------------------------------------------ */

static void take_peer (chunks_t *self, context_t *ctx, const peer_event_t *event)
{
    if (event->role != ROLE_MASTER)
        return;
    size_t i = voters_find (&self->voters, &event->node);
    if (i < VOTERS_MAX)
        self->voters.items[i].connected = event->up;
    fetcher_take_peer (&self->fetcher, ctx, &event->node, event->up);
    if (event->up)
        collect_soon (self, ctx, CONNECTED_MS);
}

static void take_end (chunks_t *self, context_t *ctx, const fetched_t *end)
{
    deliver_take_end (self, ctx, end);
    search_take_end (self, ctx, end);
    collect_take_end (self, ctx, end);
}

static void take_reply (chunks_t *self, context_t *ctx, const message_t *reply)
{
    fetched_t end;
    if (!fetcher_take_reply (&self->fetcher, ctx, reply, &end)) {
        if (!copy_take_reply (self, ctx, reply) && !search_take_reply (self, ctx, reply))
            runs_take_reply (self, ctx, reply);
    } else if (!record_key_is_zero (&end.name))
        take_end (self, ctx, &end);
}

/*  Only masters may ask for something that concerns this master alone. */
static bool is_local (const message_t *message)
{
    const file_chunk_put_t *put = message_body (message, file_chunk_put);
    const file_chunk_get_t *get = message_body (message, file_chunk_get);
    const file_chunks_find_t *find = message_body (message, file_chunks_find);
    return (put && put->local) || (get && get->local) || (find && find->local);
}

static void chunks_receive (void *state, context_t *ctx, const message_t *message)
{
    chunks_t *self = state;
    role_t role = message->role;
    if (message->flags & MESSAGE_REPLY)
        take_reply (self, ctx, message);
    else if (role == ROLE_LOCAL && message_body (message, peer_event))
        take_peer (self, ctx, message->body);
    else if (role == ROLE_LOCAL && message_body (message, bundle_check))
        search_take_check (self, ctx, message);
    else if (role == ROLE_LOCAL && message_body (message, store_usage_get))
        usage_take_get (self, ctx, message);
    else if (role != ROLE_LOCAL && role != ROLE_MASTER &&
             (role != ROLE_WORKER || is_local (message)))
        return;
    else if (message_body (message, file_chunk_get))
        deliver_take_get (self, ctx, message);
    else if (role == ROLE_WORKER && is_busy (self, &message->from.node))
        context_reply_failure (ctx, message, NEXUS_UNAVAILABLE,
                               "this worker has %d open requests about files: retry later",
                               WORKER_REQUESTS_MAX);
    else if (role == ROLE_WORKER && message_body (message, run_files))
        search_take_check (self, ctx, message);
    else if (role == ROLE_WORKER && message_body (message, rank_copies_get))
        runs_take_get (self, ctx, message);
    else if (message_body (message, file_chunks_find))
        search_take_find (self, ctx, message);
    else if (message_body (message, file_chunk_put))
        copy_take_put (self, ctx, message);
}

static void chunks_timer (void *state, context_t *ctx, uint64_t id, uint64_t data)
{
    chunks_t *self = state;
    fetched_t end;
    if (data == TIMER_DELIVER)
        deliver_timer (self, ctx);
    else if (data == TIMER_COLLECT)
        collect_timer (self, ctx);
    else if (data == TIMER_SEARCH)
        search_timer (self, ctx, id);
    else {
        while (fetcher_expire (&self->fetcher, ctx, &end))
            take_end (self, ctx, &end);
        refresh (self, ctx);
        collect_poll (self, ctx);
    }
}

static void chunks_end_turn (void *state, context_t *ctx)
{
    copy_flush (state, ctx);
}

const behaviour_t chunks_behaviour = {
    .name = "chunks",
    .state_size = sizeof (chunks_t),
    .start = chunks_start,
    .receive = chunks_receive,
    .timer = chunks_timer,
    .end_turn = chunks_end_turn,
    .stop = chunks_stop,
};
