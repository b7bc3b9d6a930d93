/*  copy - stores chunks here and on the other masters */
#include "actors/chunks/master/chunks_private.h"

#include <stdlib.h>
#include <string.h>

enum {
    COPY_MS = 30000,
    PAUSE_MS = 5000 /* after a comparison that has made too little room */
};

/*  Returns the whole chunk of a request. Its bytes belong to the request, or are in self->data. */
static record_bytes_t read_put (chunks_t *self, const file_chunk_put_t *put)
{
    if (!put->is_padded)
        return put->data;
    memcpy (self->data, put->data.data, put->data.size);
    memset (self->data + put->data.size, 0, CHUNK_BYTES_MAX - put->data.size);
    return (record_bytes_t){self->data, CHUNK_BYTES_MAX};
}

/*  ---- waiting senders ----------------------------------------------------------------------- */

static void end_put (chunks_t *self, size_t i)
{
    message_release (&self->puts.items[i]->request);
    free (self->puts.items[i]);
    array_remove (&self->puts, i);
}

/*  Tells all masters that an upload has failed for lack of room. */
static void announce_refusal (chunks_t *self, context_t *ctx)
{
    room_note_refusal (self);
    for (size_t i = 1; i < self->voters.count; i++) {
        address_t to = address_remote (&self->voters.items[i].key, self->args->name, 0);
        if (self->voters.items[i].connected)
            context_send (ctx, &to, &file_chunks_find_record,
                          &(file_chunks_find_t){.local = true, .refused = true});
    }
}

/*  Returns true if masters that are not connected now could complete a majority. */
static bool may_be_stored_later (const chunks_t *self, const put_t *put)
{
    voter_set_t set = put->stored;
    for (size_t i = 1; i < self->voters.count; i++)
        set |= (voter_set_t)!self->voters.items[i].connected << i;
    return voters_are_majority (&self->voters, set);
}

static void refuse (chunks_t *self, context_t *ctx, const put_t *put)
{
    if (spare_give_way (self, ctx, put->request->body)) {
        context_reply_failure (ctx, put->request, NEXUS_UNAVAILABLE,
                               "the masters are full, and drop models to make room: retry");
        return;
    }
    context_reply_failure (ctx, put->request, NEXUS_EXHAUSTED, "%s", put->reason.text);
    announce_refusal (self, ctx);
}

/*  Replies if a majority has the chunk, or can't have it any more. Returns whether it did. */
static bool settle (chunks_t *self, context_t *ctx, size_t i)
{
    const put_t *put = self->puts.items[i];
    if (voters_are_majority (&self->voters, put->stored))
        context_reply (ctx, put->request, &done_record, &(done_t){0});
    else if (put->open || put->written)
        return false;
    else if (put->reason.code == NEXUS_EXHAUSTED && !may_be_stored_later (self, put))
        refuse (self, ctx, put);
    else
        context_reply_failure (
            ctx, put->request, NEXUS_UNAVAILABLE, "too few masters could store the chunk: %s",
            put->reason.code ? put->reason.text : "the others are not connected; retry");
    end_put (self, i);
    return true;
}

/*  Notes the result of a copy for all that wait for it. */
static void note (chunks_t *self, context_t *ctx, const record_key_t *name, size_t voter,
                  const nexus_error_t *refusal)
{
    for (size_t i = 0; i < self->puts.count;) {
        put_t *put = self->puts.items[i];
        if (!record_key_equal (&put->name, name) || put->stored >> voter & 1) {
            i++;
            continue;
        }
        if (!refusal)
            put->stored |= UINT64_C (1) << voter;
        else
            put->reason = *refusal;
        if (voter && put->open)
            put->open--;
        i += !settle (self, ctx, i);
    }
}

/*  ---- copies to one master ------------------------------------------------------------------ */

/*  Returns the request that has brought a chunk, if it still waits. */
static const message_t *find_request (const chunks_t *self, const record_key_t *name)
{
    for (size_t i = 0; i < self->puts.count; i++)
        if (record_key_equal (&self->puts.items[i]->name, name))
            return self->puts.items[i]->request;
    return NULL;
}

/*  Prepares the copy of a chunk. Its bytes belong to a request, or are in self->data. */
static int load_copy (chunks_t *self, const record_key_t *name, file_chunk_put_t *put,
                      nexus_error_t *error)
{
    const message_t *request = find_request (self, name);
    if (request) {
        put->data = read_put (self, request->body);
        if (request->role == ROLE_WORKER)
            put->worker = request->from.node;
        return 0;
    }
    int64_t size = chunk_store_read (self->store, name, self->data, error);
    put->data = (record_bytes_t){self->data, size < 0 ? 0 : (size_t)size};
    return size < 0 ? -1 : 0;
}

static void send_copies (chunks_t *self, context_t *ctx, size_t i)
{
    voter_t *voter = &self->voters.items[i];
    while (voter->sent < window_size (&voter->window) && voter->sent < voter->copies.count) {
        nexus_error_t error;
        record_key_t name = voter->copies.items[voter->sent];
        file_chunk_put_t put = {.local = true};
        if (load_copy (self, &name, &put, &error)) {
            array_remove (&voter->copies, voter->sent);
            note (self, ctx, &name, i, &error);
            continue;
        }
        address_t to = address_remote (&voter->key, self->args->name, 0);
        voter->open[voter->sent].asked_ns = context_now (ctx);
        voter->open[voter->sent++].correlation =
            context_request (ctx, &to, &file_chunk_put_record, &put, COPY_MS);
    }
}

static bool is_copied (const voter_t *voter, const record_key_t *name)
{
    for (size_t i = 0; i < voter->copies.count; i++)
        if (record_key_equal (&voter->copies.items[i], name))
            return true;
    return false;
}

size_t copy_to_others (chunks_t *self, const record_key_t *name)
{
    size_t count = 0;
    for (size_t i = 1; i < self->voters.count; i++) {
        voter_t *voter = &self->voters.items[i];
        bool copied = is_copied (voter, name);
        if (!copied && voter->connected && voter->copies.count < COPIES_WAITING_MAX) {
            *array_add (&voter->copies) = *name;
            copied = true;
        }
        count += copied;
    }
    return count;
}

bool copy_take_reply (chunks_t *self, context_t *ctx, const message_t *reply)
{
    for (size_t i = 1; i < self->voters.count; i++) {
        voter_t *voter = &self->voters.items[i];
        for (size_t k = 0; k < voter->sent; k++) {
            if (voter->open[k].correlation != reply->correlation)
                continue;
            const failure_t *failure = message_body (reply, failure);
            record_key_t name = voter->copies.items[k];
            array_remove (&voter->copies, k);
            voter->sent--;
            window_note (&voter->window, context_now (ctx) - voter->open[k].asked_ns);
            memmove (voter->open + k, voter->open + k + 1,
                     (voter->sent - k) * sizeof (*voter->open));
            nexus_error_t refusal;
            if (failure)
                nexus_error_set (&refusal, (nexus_code_t)failure->code, "%s", failure->text);
            note (self, ctx, &name, i, failure ? &refusal : NULL);
            send_copies (self, ctx, i);
            return true;
        }
    }
    return false;
}

/*  ---- storing here -------------------------------------------------------------------------- */

/*  Returns the worker that a chunk comes from, or NULL. */
static const record_key_t *find_worker (const message_t *message)
{
    const file_chunk_put_t *chunk = message->body;
    if (chunk->local)
        return record_key_is_zero (&chunk->worker) ? NULL : &chunk->worker;
    return message->role == ROLE_WORKER ? &message->from.node : NULL;
}

/*  Stores a chunk. If there is no room, and it may wait, a comparison with the ledger makes some. */
static void store (chunks_t *self, context_t *ctx, const message_t *message, bool may_wait)
{
    const file_chunk_put_t *chunk = message->body;
    const record_bytes_t data = read_put (self, chunk);
    nexus_error_t error = {.code = NEXUS_OK};
    record_key_t name = message->role == ROLE_LOCAL && !record_key_is_zero (&chunk->name)
                            ? chunk->name
                            : chunk_name (data.data, data.size);
    const record_key_t *worker = find_worker (message);
    bool known = chunk_store_has (self->store, &name);
    bool allowed = known || budget_find_left (self, worker) >= data.size;
    bool room = known || (allowed && room_allows (self, data.size, worker != NULL));
    if (allowed && !room && may_wait) {
        *array_add (&self->parked) = message_retain ((message_t *)message);
        collect_make_room (self, ctx);
        return;
    }
    if (!allowed)
        budget_explain (self, &error);
    else if (!room) {
        room_explain (self, &error);
        if (context_now (ctx) >= self->room.pause_ns)
            self->room.pause_ns = context_now (ctx) + MS_TO_NS (PAUSE_MS);
    }
    bool written = room && !chunk_store_put (self->store, &name, data.data, data.size, &error);
    if (written && worker && !known)
        budget_spend (self, ctx, worker, data.size);
    if (!written && (error.code != NEXUS_EXHAUSTED || chunk->local))
        context_reply_failure (ctx, message, error.code, "%s", error.text);
    else if (chunk->local)
        *array_add (&self->unflushed) = message_retain ((message_t *)message);
    else { /* if this master is full, the others can still be a majority */
        put_t *put = memory_new (sizeof (*put));
        *put = (put_t){.request = message_retain ((message_t *)message),
                       .name = name,
                       .open = copy_to_others (self, &name),
                       .written = written,
                       .reason = error};
        *array_add (&self->puts) = put;
    }
}

void copy_take_put (chunks_t *self, context_t *ctx, const message_t *message)
{
    const file_chunk_put_t *chunk = message->body;
    if (self->parked.count + (chunk->local ? 0 : self->puts.count) >= PUTS_MAX)
        context_reply_failure (ctx, message, NEXUS_UNAVAILABLE,
                               "this master stores too many chunks at once: retry");
    else
        store (self, ctx, message,
               context_now (ctx) >= self->room.pause_ns ||
                   (self->args->checkpoints && collect_awaits_purge (self)));
}

void copy_resume (chunks_t *self, context_t *ctx)
{
    for (size_t i = 0; i < self->parked.count; i++) {
        store (self, ctx, self->parked.items[i], false);
        message_release (&self->parked.items[i]);
    }
    self->parked.count = 0;
}

/*  Confirms the copies that other masters have sent. */
static void confirm (chunks_t *self, context_t *ctx, const nexus_error_t *error)
{
    for (size_t i = 0; i < self->unflushed.count; i++) {
        if (error)
            context_reply_failure (ctx, self->unflushed.items[i], error->code, "%s", error->text);
        else
            context_reply (ctx, self->unflushed.items[i], &done_record, &(done_t){0});
        message_release (&self->unflushed.items[i]);
    }
    self->unflushed.count = 0;
}

void copy_flush (chunks_t *self, context_t *ctx)
{
    nexus_error_t error;
    /*  The others can write the chunk while this master flushes it. */
    for (size_t i = 1; i < self->voters.count; i++)
        send_copies (self, ctx, i);
    context_flush (ctx);
    int rc = chunk_store_flush (self->store, &error);
    confirm (self, ctx, rc ? &error : NULL);
    for (size_t i = 0; i < self->puts.count;) {
        put_t *put = self->puts.items[i];
        if (put->written && rc)
            put->reason = error;
        else if (put->written)
            put->stored |= 1;
        put->written = false;
        i += !settle (self, ctx, i);
    }
}

void copy_stop (chunks_t *self)
{
    while (self->puts.count)
        end_put (self, self->puts.count - 1);
    for (size_t i = 0; i < self->unflushed.count; i++)
        message_release (&self->unflushed.items[i]);
    for (size_t i = 0; i < self->parked.count; i++)
        message_release (&self->parked.items[i]);
    array_free (&self->parked);
    for (size_t i = 0; i < self->voters.count; i++)
        array_free (&self->voters.items[i].copies);
    array_free (&self->puts);
    array_free (&self->unflushed);
}
