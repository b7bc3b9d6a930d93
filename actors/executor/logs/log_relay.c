/*  log_relay - a master passes a worker's copies of output on to other masters */
#include "actors/executor/logs/log_relay.h"

enum { ANSWER_MS = 3000, OPEN_MAX = 1024 };

static size_t find_master (const log_relay_t *self, const record_key_t *key)
{
    size_t i = 0;
    while (i < self->masters.count && !record_key_equal (&self->masters.items[i], key))
        i++;
    return i;
}

void log_relay_take_peer (log_relay_t *self, const peer_event_t *event)
{
    size_t i = find_master (self, &event->node);
    if (i < self->masters.count)
        array_remove (&self->masters, i);
    if (event->up)
        *array_add (&self->masters) = event->node;
}

/*  Replies if no master is left to answer. */
static void settle (log_relay_t *self, context_t *ctx, size_t index)
{
    log_relayed_t *relayed = &self->open.items[index];
    for (size_t i = 0; i < LOG_COPIES_MASTERS; i++)
        if (relayed->correlations[i])
            return;
    context_reply (ctx, relayed->request, &done_record, &(done_t){relayed->stored});
    message_release (&relayed->request);
    array_remove_unordered (&self->open, index);
}

void log_relay_pass (log_relay_t *self, context_t *ctx, const message_t *message)
{
    const log_copies_t *copies = message->body;
    log_copies_t passed = {.copies = copies->copies, .worker = message->from.node};
    bool passes = message->role == ROLE_WORKER && self->open.count < OPEN_MAX;
    size_t count = passes ? copies->masters.size / sizeof (record_key_t) : 0;
    log_relayed_t *relayed = array_add (&self->open);
    *relayed = (log_relayed_t){.request = message_retain ((message_t *)message)};
    for (size_t i = 0; i < count && i < LOG_COPIES_MASTERS; i++) {
        record_key_t key;
        memcpy (&key, copies->masters.data + i * sizeof key, sizeof key);
        address_t to = address_remote (&key, "logs", 0);
        if (find_master (self, &key) < self->masters.count)
            relayed->correlations[i] =
                context_request (ctx, &to, &log_copies_record, &passed, ANSWER_MS);
    }
    settle (self, ctx, self->open.count - 1);
}

bool log_relay_take_reply (log_relay_t *self, context_t *ctx, const message_t *reply)
{
    for (size_t index = 0; index < self->open.count; index++)
        for (size_t i = 0; i < LOG_COPIES_MASTERS; i++) {
            log_relayed_t *relayed = &self->open.items[index];
            if (relayed->correlations[i] != reply->correlation)
                continue;
            relayed->correlations[i] = 0;
            if (message_body (reply, done))
                relayed->stored |= UINT64_C (2) << i;
            settle (self, ctx, index);
            return true;
        }
    return false;
}

void log_relay_free (log_relay_t *self)
{
    for (size_t i = 0; i < self->open.count; i++)
        message_release (&self->open.items[i].request);
    array_free (&self->open);
    array_free (&self->masters);
}
