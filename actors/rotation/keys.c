/*  keys - the actor that replaces a worker's key when the leader says so */
#include "actors/rotation/keys.h"

#include "actors/protocol/messages/rotation.h"
#include "runtime/log_repeat.h"
#include "runtime/planted.h"
#include "transport/link.h"

#include <sodium.h>
#include <stdio.h>

enum { LINKS = 2, REKEY_TIMEOUT_MS = 10000 };

/*  The lane is first: it needs up to 3 s to tell its peers, and the masters stay connected. */
static const char *const links[LINKS] = {"lane", "link"};

typedef struct {
    const keys_args_t *args;
    record_key_t credential; /* on the disk, and in both links */
    keypair_t next;          /* zero: no rotation has begun */
    bool is_saved;           /* next is on the disk */
    message_t *order;        /* waits for the links, retained; or NULL */
    size_t link;             /* with an order: the link that switches now ... */
    uint64_t rekey;          /* ... and the request to it */
    char problem[301];
    log_repeat_t problems;
} keys_t;

static void reply_state (const keys_t *self, context_t *ctx, const message_t *order)
{
    key_state_t state = {
        .credential = self->credential, .next = self->next.public_key, .problem = self->problem};
    context_reply (ctx, order, &key_state_record, &state);
}

static void note_problem (keys_t *self, context_t *ctx, const char *what, const char *why)
{
    (void)snprintf (self->problem, sizeof (self->problem), "%s: %.240s", what, why);
    if (log_repeat_due (&self->problems, context_now (ctx)))
        log_warning (context_log (ctx), "this worker keeps its old key for now, and tries again",
                     LOG_TEXT ("reason", self->problem));
}

static bool may_switch (const keys_t *self, const key_order_t *order)
{
    return !record_key_is_zero (&self->next.public_key) &&
           (record_key_equal (&order->next, &self->next.public_key) || PLANTED (SWITCH_UNACCEPTED));
}

/*  After an error the disk may have the new key all the same, so no other one may be offered. */
static bool save_next (keys_t *self, context_t *ctx)
{
    nexus_error_t error;
    if (self->is_saved)
        return true;
    self->is_saved =
        !self->args->save (self->args->store, &self->next, &error) || PLANTED (SWITCH_UNSAVED);
    if (!self->is_saved)
        note_problem (self, ctx, "it cannot save its new key", error.text);
    if (!self->is_saved && PLANTED (UNSAVED_FORGOTTEN))
        self->args->generate (self->args->store, &self->next);
    return self->is_saved;
}

static void rekey_link (keys_t *self, context_t *ctx, size_t link)
{
    link_rekey_t rekey = {.secret_key = self->next.secret_key};
    address_t to = address_local (links[link], 0);
    self->link = link;
    self->rekey = context_request (ctx, &to, &link_rekey_record, &rekey, REKEY_TIMEOUT_MS);
    sodium_memzero (&rekey, sizeof (rekey));
}

static void take_order (keys_t *self, context_t *ctx, const message_t *message)
{
    const key_order_t *order = message->body;
    bool is_current = record_key_equal (&order->credential, &self->credential);
    if (is_current && record_key_is_zero (&self->next.public_key))
        self->args->generate (self->args->store, &self->next);
    if (is_current && !self->order && may_switch (self, order) && save_next (self, ctx)) {
        /*  The reply waits, so that it travels with the new key. */
        self->order = message_retain ((message_t *)message);
        rekey_link (self, ctx, 0);
    } else
        reply_state (self, ctx, message);
}

static void finish_switch (keys_t *self, context_t *ctx)
{
    log_info (context_log (ctx), "this worker has a new key",
              LOG_NODE ("key", &self->next.public_key));
    self->credential = self->next.public_key;
    self->is_saved = false;
    self->problem[0] = 0;
    keypair_wipe (&self->next);
}

static void take_rekey_reply (keys_t *self, context_t *ctx, const message_t *reply)
{
    const failure_t *failure = message_body (reply, failure);
    if (!failure && self->link + 1 < LINKS) {
        rekey_link (self, ctx, self->link + 1);
        return;
    }
    if (failure)
        note_problem (self, ctx, "it cannot switch to its new key", failure->text);
    else
        finish_switch (self, ctx);
    reply_state (self, ctx, self->order);
    message_release (&self->order);
}

static void keys_receive (void *state, context_t *ctx, const message_t *message)
{
    keys_t *self = state;
    if (message->role == ROLE_MASTER && message_body (message, key_order))
        take_order (self, ctx, message);
    else if ((message->flags & MESSAGE_REPLY) && self->order && message->correlation == self->rekey)
        take_rekey_reply (self, ctx, message);
}

static int keys_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    keys_t *self = state;
    (void)ctx, (void)error;
    self->args = args;
    self->credential = self->args->credential;
    return 0;
}

static void keys_stop (void *state, context_t *ctx)
{
    keys_t *self = state;
    (void)ctx;
    keypair_wipe (&self->next);
    if (self->order)
        message_release (&self->order);
}

const behaviour_t keys_behaviour = {
    .name = "keys",
    .state_size = sizeof (keys_t),
    .start = keys_start,
    .receive = keys_receive,
    .stop = keys_stop,
};
