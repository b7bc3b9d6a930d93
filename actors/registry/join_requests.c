/*  join_requests - decides which nodes may join the cluster */
#include "actors/registry/join_requests.h"

#include "actors/protocol/rules/release_gap.h"
#include "actors/protocol/tables/root.h"

#include <assert.h>

enum {
    PENDING_MAX = 256,
    PENDING_OF_TOKEN_MAX = 32,
    /*  A worker is lost within seconds, also one that only restarts, or has just joined. */
    REPLACE_AFTER_MS = 10000
};

struct join_pending {
    uint64_t request;         /* the proposal */
    const message_t *message; /* the node's request, retained */
    uint8_t certificate[512];
    size_t certificate_size;
};

static bool are_too_many (const join_requests_t *self, const record_key_t *token)
{
    size_t count = 0;
    for (size_t i = 0; i < self->pending.count; i++)
        count += record_key_equal (&self->pending.items[i].message->from.node, token);
    return self->pending.count == PENDING_MAX || count == PENDING_OF_TOKEN_MAX;
}

static const join_token_entry_t *find_token (const join_rules_t *rules, const record_key_t *key)
{
    for (size_t i = 0; i < rules->token_count; i++)
        if (record_key_equal (&rules->tokens[i].key, key))
            return &rules->tokens[i];
    return NULL;
}

/*  The node checks its membership with the root in its token, which may be a former one. Returns NULL
    if this master lacks that root. */
static const cluster_root_t *find_signer (const join_rules_t *rules,
                                          const join_token_entry_t *token)
{
    return token && !record_key_is_zero (&token->root) ? roots_find (rules->roots, &token->root)
                                                       : roots_current (rules->roots);
}

static void sign_membership (struct join_pending *pending, const join_request_t *request,
                             const cluster_root_t *root)
{
    arena_t arena = {.limit = 0};
    record_bytes_t bytes =
        root_sign_membership (root, &request->key, request->name, request->site, &arena);
    assert (bytes.size <= sizeof (pending->certificate)); /* the fields have limits */
    pending->certificate_size = bytes.size;
    memcpy (pending->certificate, bytes.data, bytes.size);
    arena_reset (&arena);
}

/*  The worker may ask again because the first reply was lost. */
static void reply_known (context_t *ctx, const message_t *message, const worker_t *worker,
                         const cluster_root_t *root)
{
    const join_request_t *request = message->body;
    struct join_pending answer;
    sign_membership (&answer, request, root);
    if (strcmp (worker->name, request->name) || strcmp (worker->site, request->site))
        context_reply_failure (ctx, message, NEXUS_EXISTS,
                               "this key already belongs to worker \"%s\" of site \"%s\": remove "
                               "that worker first (nexus worker remove)",
                               worker->name, worker->site);
    else
        context_reply (
            ctx, message, &join_reply_record,
            &(join_reply_t){.certificate = {answer.certificate, answer.certificate_size}});
}

/*  Nothing proves that a node owns the key that it sends. So the key of a master or of the token is
    rejected: the node would take that one's role away. */
static bool is_acceptable_key (const join_rules_t *rules, const record_key_t *key,
                               const record_key_t *token)
{
    return !record_key_is_zero (key) && !known_masters_find (rules->masters, key) &&
           !record_key_equal (key, token);
}

/*  Returns -1 if the node cannot have its name now. After NEXUS_UNAVAILABLE it asks again. */
static int check_name (const name_holder_t *holder, nexus_error_t *error)
{
    const worker_t *worker = holder->worker;
    if (!worker || (worker_is_silent (worker) && holder->silence_ms >= REPLACE_AFTER_MS))
        return 0;
    if (holder->is_heard && !worker_is_silent (worker))
        return worker_refuse_name (worker->name, "it is running", error);
    return nexus_error_set (
        error, NEXUS_UNAVAILABLE,
        "there is a worker \"%s\" with another key, which may still be running: "
        "it is replaced when it is lost and has been silent for %d s",
        worker->name, REPLACE_AFTER_MS / 1000);
}

static void propose_worker (join_requests_t *self, context_t *ctx, const message_t *message,
                            const join_rules_t *rules, const cluster_root_t *root)
{
    const join_request_t *request = message->body;
    struct join_pending *pending = array_add (&self->pending);
    sign_membership (pending, request, root);
    add_worker_t command = {
        .worker = {.key = request->key,
                   .name = request->name,
                   .site = request->site,
                   .state = WORKER_LOST,
                   .reason = "it has joined, but sent no heartbeat yet",
                   .certificate = {pending->certificate, pending->certificate_size},
                   .joined_ms = context_wall_ms (ctx),
                   .ephemeral = request->ephemeral,
                   .idle_timeout_ms = request->ephemeral ? request->idle_timeout_ms : 0},
        .token = message->from.node, /* the node has connected with the token's key */
        .workers_max = rules->workers_max,
        .time_ms = context_wall_ms (ctx),
    };
    if (rules->holder.worker)
        command.replaces = rules->holder.worker->key;
    pending->message = message_retain ((message_t *)message);
    pending->request = command_propose (ctx, &add_worker_record, &command);
    log_info (context_log (ctx), "node asks to join", LOG_TEXT ("name", request->name),
              LOG_NODE ("key", &request->key));
}

void join_requests_take (join_requests_t *self, context_t *ctx, const message_t *message,
                         const join_rules_t *rules)
{
    const join_request_t *request = message->body;
    const record_key_t *token = &message->from.node;
    const join_token_entry_t *entry = find_token (rules, token);
    const cluster_root_t *root = find_signer (rules, entry);
    const release_text_t refusal = release_explain ("worker", request->name, request->release);
    nexus_error_t error;
    if (*refusal.text)
        context_reply_failure (ctx, message, NEXUS_DENIED, "%s", refusal.text);
    else if (are_too_many (self, token))
        context_reply_failure (ctx, message, NEXUS_UNAVAILABLE,
                               "too many nodes are joining now: try again");
    else if (!root)
        context_reply_failure (ctx, message, NEXUS_UNAVAILABLE,
                               "this master has not received the cluster's root key yet");
    else if (rules->known)
        reply_known (ctx, message, rules->known, root);
    else if (entry && entry->uses == 0) /* the uses of a token never grow */
        context_reply_failure (
            ctx, message, NEXUS_DENIED,
            "the join token is used up: make another one with nexus worker token");
    else if (!is_acceptable_key (rules, &request->key, token))
        context_reply_failure (ctx, message, NEXUS_INVALID,
                               "join_request: key: expected a key that belongs to this node alone");
    else if (check_name (&rules->holder, &error))
        context_reply_failure (ctx, message, error.code, "%s", error.text);
    else
        propose_worker (self, ctx, message, rules, root);
}

bool join_requests_take_reply (join_requests_t *self, context_t *ctx, const message_t *reply)
{
    for (size_t i = 0; i < self->pending.count; i++) {
        struct join_pending *pending = &self->pending.items[i];
        if (pending->request != reply->correlation)
            continue;
        const failure_t *failure = message_body (reply, failure);
        if (failure)
            context_reply_failure (ctx, pending->message, (nexus_code_t)failure->code, "%s",
                                   failure->text ? failure->text : "");
        else
            context_reply (
                ctx, pending->message, &join_reply_record,
                &(join_reply_t){.certificate = {pending->certificate, pending->certificate_size}});
        message_release ((message_t **)&pending->message);
        array_remove_unordered (&self->pending, i);
        return true;
    }
    return false;
}

void join_requests_clear (join_requests_t *self)
{
    for (size_t i = 0; i < self->pending.count; i++)
        message_release ((message_t **)&self->pending.items[i].message);
    array_free (&self->pending);
}
