/*  pack - sends files of a directory to the masters

    One bundle is sent at a time. After a failure the next master is asked, until the sender of the
    request no longer waits. Only chunks that the masters lack are sent, so nothing is sent twice.

    Checkpoints travel in the background, with a limited bandwidth. Ranks that have ended don't wait
    for those of others. */
#include "actors/chunks/worker/task_files_private.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { ANSWER_MS = 30000, ANSWER_MS_MAX = 120000, PAUSE_MS = 500, PAUSE_MS_MAX = 30000 };
/*  So often the masters are asked again, so that they don't delete the first chunks of a checkpoint
    before the last ones have come. */
#define FIND_NS MS_TO_NS (120000)
#define PACE_NS MS_TO_NS (20) /* what a late timer may make up for */

/*  Returns whether a request is about a checkpoint. */
static bool is_checkpoint (const pack_t *pack)
{
    return ((const bundle_pack_t *)pack->request->body)->checkpoints;
}

/*  Returns whether a rank has ended, and waits for this request. */
static bool is_urgent (const pack_t *pack)
{
    return !is_checkpoint (pack) || ((const bundle_pack_t *)pack->request->body)->ended;
}

/*  ---- sending ------------------------------------------------------------------------------- */

static void begin_next (task_files_t *self, context_t *ctx);

static void end_pack (task_files_t *self, context_t *ctx, size_t index)
{
    pack_t *pack = self->packs.items[index];
    context_cancel (ctx, pack->timer);
    context_cancel (ctx, pack->pace);
    message_release (&pack->request);
    for (size_t i = 0; i < pack->fds.count; i++)
        close (pack->fds.items[i]);
    array_free (&pack->fds);
    array_free (&pack->names);
    array_free (&pack->missing);
    array_free (&pack->unstored);
    arena_reset (&pack->arena);
    free (pack);
    array_remove (&self->packs, index);
}

static void finish (task_files_t *self, context_t *ctx)
{
    pack_t *pack = self->packs.items[0];
    context_reply (ctx, pack->request, &bundle_packed_record, &pack->result);
    end_pack (self, ctx, 0);
    begin_next (self, ctx);
}

static void refuse (task_files_t *self, context_t *ctx, const nexus_error_t *error)
{
    pack_t *pack = self->packs.items[0];
    if (is_checkpoint (pack) && pack->stage != PACK_WAITING)
        pack_remember (pack, error);
    /*  No user misses an empty copy. */
    context_reply_failure (ctx, pack->request, pack->empty ? NEXUS_UNAVAILABLE : error->code, "%s",
                           error->text);
    end_pack (self, ctx, 0);
    begin_next (self, ctx);
}

/*  Sends a request to the master that this pack uses. On a slow uplink, the time for an answer follows
    that of the last one: a training may leave only a fifth of the rate at any moment. */
static void ask (task_files_t *self, context_t *ctx, size_t slot, const record_t *kind,
                 const void *body)
{
    pack_t *pack = self->packs.items[0];
    const fetcher_t *fetcher = &self->fetcher;
    record_key_t master = fetcher->masters.items[pack->master % fetcher->masters.count];
    address_t to = address_remote (&master, is_checkpoint (pack) ? "checkpoints" : "chunks", 0);
    pack->asked = master;
    int64_t timeout_ms = ANSWER_MS + 5 * pack->answer_ms;
    pack->asked_ns[slot] = context_now (ctx);
    pack->open[slot] = context_request (ctx, &to, kind, body,
                                        timeout_ms < ANSWER_MS_MAX ? timeout_ms : ANSWER_MS_MAX);
}

/*  Tries again with another master after a pause, from the start: the masters tell what they have
    received. */
static void retry (task_files_t *self, context_t *ctx, const nexus_error_t *reason)
{
    pack_t *pack = self->packs.items[0];
    if (pack->timer)
        return;
    if (pack->request->deadline_ns && context_now (ctx) > pack->request->deadline_ns) {
        refuse (self, ctx, reason);
        return;
    }
    memset (pack->open, 0, sizeof (pack->open));
    int64_t pause_ms = (int64_t)PAUSE_MS << (pack->failures < 6 ? pack->failures : 6);
    pack->failures++;
    pack->master++;
    pack->timer = context_after (ctx, MS_TO_NS (pause_ms < PAUSE_MS_MAX ? pause_ms : PAUSE_MS_MAX),
                                 TIMER_PACK);
}

/*  Asks which chunks the masters lack. */
static void find_missing (task_files_t *self, context_t *ctx)
{
    static const nexus_error_t unconnected = {NEXUS_UNAVAILABLE, "no master is connected"};
    pack_t *pack = self->packs.items[0];
    file_chunks_find_t find = {
        .names = {pack->names.items->bytes, pack->names.count * sizeof (record_key_t)}};
    pack->stage = PACK_FINDING;
    pack->found_ns = context_now (ctx);
    if (self->fetcher.masters.count)
        ask (self, ctx, 0, &file_chunks_find_record, &find);
    else
        retry (self, ctx, &unconnected);
}

/*  Records the bundle in the ledger. */
static void record_run (task_files_t *self, context_t *ctx)
{
    pack_t *pack = self->packs.items[0];
    const bundle_pack_t *request = pack->request->body;
    run_files_t run = {.job_id = request->job_id,
                       .rank = request->rank,
                       .attempt = request->attempt,
                       .bundle = pack->result.bundle,
                       .checkpoint = is_checkpoint (pack),
                       .bytes = pack->result.bytes,
                       .saved_ms = pack->saved_ms,
                       .left_out = pack->result.left_out};
    pack->stage = PACK_RECORDING;
    ask (self, ctx, 0, &run_files_record, &run);
}

/*  Returns whether the next chunk must wait for the bandwidth. Then pack_pace continues. */
static bool must_wait (context_t *ctx, pack_t *pack)
{
    int64_t wait_ns = pack->next_ns - context_now (ctx);
    if (wait_ns <= 0 || !is_checkpoint (pack))
        return false;
    if (!pack->pace)
        pack->pace = context_after (ctx, wait_ns, TIMER_PACE);
    return true;
}

/*  Sends a chunk. Returns -1 if the pack has ended, because the chunk can't be read. */
static int send_chunk (task_files_t *self, context_t *ctx, size_t slot, const record_key_t *name)
{
    pack_t *pack = self->packs.items[0];
    int64_t rate = (int64_t)self->args->config->checkpoint_bytes_per_second;
    nexus_error_t error;
    int64_t size = pack_load_chunk (self, pack, name, &error);
    if (size < 0) {
        refuse (self, ctx, &error);
        return -1;
    }
    file_chunk_put_t put = {.data = {self->data, (size_t)size}};
    ask (self, ctx, slot, &file_chunk_put_record, &put);
    int64_t now = context_now (ctx);
    pack->next_ns = (pack->next_ns > now - PACE_NS ? pack->next_ns : now - PACE_NS) +
                    size * INT64_C (1000000000) / rate;
    return 0;
}

static size_t find_older (const task_files_t *self, const record_key_t *master)
{
    size_t i = 0;
    while (i < self->older_masters.count &&
           !record_key_equal (&self->older_masters.items[i], master))
        i++;
    return i;
}

/*  Sends the next missing chunks. To an older master only one at a time: heartbeats wait behind them. */
static void send_more (task_files_t *self, context_t *ctx)
{
    pack_t *pack = self->packs.items[0];
    bool open = false, old = is_checkpoint (pack) && context_now (ctx) - pack->found_ns > FIND_NS;
    size_t ahead = find_older (self, &pack->asked) < self->older_masters.count ? 1 : PACK_AHEAD;
    for (size_t slot = 0; slot < PACK_AHEAD; slot++) {
        if (!old && slot < ahead && !pack->open[slot] && pack->next < pack->missing.count &&
            !must_wait (ctx, pack) &&
            send_chunk (self, ctx, slot, &pack->missing.items[pack->next++]))
            return;
        open |= pack->open[slot] != 0;
    }
    if (open || pack->pace)
        return;
    if (pack->next < pack->missing.count)
        find_missing (self, ctx);
    else
        record_run (self, ctx);
}

void pack_pace (task_files_t *self, context_t *ctx)
{
    pack_t *pack = self->packs.count ? self->packs.items[0] : NULL;
    if (!pack || !pack->pace)
        return;
    pack->pace = 0;
    if (pack->stage == PACK_SENDING && !pack->timer)
        send_more (self, ctx);
}

static void take_missing (task_files_t *self, context_t *ctx, const file_chunks_t *chunks)
{
    pack_t *pack = self->packs.items[0];
    size_t count = chunks->names.size / sizeof (record_key_t);
    pack->missing.count = pack->next = 0;
    array_extend (&pack->missing, count);
    if (count)
        memcpy (pack->missing.items, chunks->names.data, count * sizeof (record_key_t));
    pack->stage = PACK_SENDING;
    send_more (self, ctx);
}

bool pack_take_reply (task_files_t *self, context_t *ctx, const message_t *reply)
{
    pack_t *pack = self->packs.count ? self->packs.items[0] : NULL;
    size_t slot = 0;
    while (pack && slot < PACK_AHEAD && pack->open[slot] != reply->correlation)
        slot++;
    if (!pack || slot == PACK_AHEAD)
        return false;
    const failure_t *failure = message_body (reply, failure);
    pack->open[slot] = 0;
    pack->answer_ms = NS_TO_MS (context_now (ctx) - pack->asked_ns[slot]);
    if (failure || !self->fetcher.masters.count) {
        nexus_error_t error;
        nexus_error_set (&error, failure ? (nexus_code_t)failure->code : NEXUS_UNAVAILABLE, "%s",
                         failure ? failure->text : "no master is connected");
        bool passing = error.code == NEXUS_UNAVAILABLE || error.code == NEXUS_DEADLINE;
        (passing ? retry : refuse) (self, ctx, &error);
        return true;
    }
    pack->failures = 0;
    if (pack->stage == PACK_FINDING && message_body (reply, file_chunks))
        take_missing (self, ctx, reply->body);
    else if (pack->stage == PACK_SENDING)
        send_more (self, ctx);
    else {
        if (is_checkpoint (pack))
            pack_remember (pack, NULL);
        finish (self, ctx);
    }
    return true;
}

/*  ---- requests ------------------------------------------------------------------------------ */

/*  Starts to send the first bundle of the queue. */
static void begin_next (task_files_t *self, context_t *ctx)
{
    nexus_error_t error = {.code = NEXUS_OK};
    if (!self->packs.count || self->packs.items[0]->stage != PACK_WAITING)
        return;
    pack_t *pack = self->packs.items[0];
    if (pack_read_files (self, pack, context_wall_ms (ctx), &error))
        refuse (self, ctx, &error);
    else if (!pack->changed)
        finish (self, ctx);
    else
        find_missing (self, ctx);
}

/*  Lets the urgent request at the end of the queue go before the others. */
static void go_first (task_files_t *self, context_t *ctx)
{
    static const nexus_error_t later = {NEXUS_UNAVAILABLE, "other files are sent first"};
    pack_t **packs = self->packs.items, *urgent = packs[self->packs.count - 1];
    packs[self->packs.count - 1] = packs[1];
    packs[1] = urgent;
    if (!is_urgent (packs[0]))
        refuse (self, ctx, &later);
}

void pack_take (task_files_t *self, context_t *ctx, const message_t *message)
{
    const bundle_pack_t *request = message->body;
    if (request->ended) /* an earlier look must not be recorded after this one */
        pack_cancel_copies (self, ctx, request->job_id, request->rank);
    pack_t *pack = memory_new (sizeof (*pack));
    pack->request = message_retain ((message_t *)message);
    arena_init (&pack->arena, 0, NULL, 0);
    *array_add (&self->packs) = pack;
    if (self->packs.count > 1 && is_urgent (pack))
        go_first (self, ctx);
    begin_next (self, ctx);
}

void pack_cancel_copies (task_files_t *self, context_t *ctx, const char *job_id, uint64_t rank)
{
    for (size_t i = self->packs.count; i-- > 0;) {
        const message_t *message = self->packs.items[i]->request;
        const bundle_pack_t *request = message->body;
        if (!request->checkpoints || request->rank != rank || strcmp (request->job_id, job_id))
            continue;
        context_reply_failure (ctx, message, NEXUS_UNAVAILABLE, "the rank has ended");
        end_pack (self, ctx, i);
    }
    begin_next (self, ctx);
}

void pack_take_peer (task_files_t *self, context_t *ctx, const peer_event_t *event)
{
    static const nexus_error_t lost = {NEXUS_UNAVAILABLE, "the connection to a master was lost"};
    const pack_t *pack = self->packs.count ? self->packs.items[0] : NULL;
    size_t i = find_older (self, &event->node);
    if (i < self->older_masters.count)
        array_remove (&self->older_masters, i);
    if (event->up && !event->channels)
        *array_add (&self->older_masters) = event->node;
    for (size_t slot = 0; pack && slot < PACK_AHEAD; slot++)
        if (pack->open[slot] && record_key_equal (&pack->asked, &event->node)) {
            retry (self, ctx, &lost);
            return;
        }
}

void pack_timer (task_files_t *self, context_t *ctx)
{
    if (!self->packs.count)
        return;
    self->packs.items[0]->timer = 0;
    find_missing (self, ctx);
}

void pack_stop (task_files_t *self, context_t *ctx)
{
    while (self->packs.count)
        end_pack (self, ctx, 0);
    array_free (&self->packs);
    array_free (&self->older_masters);
}
