/*  process - the actor "plugin", which connects a process of a plugin to the masters */
#include "actors/gateway/plugins/process.h"

#include "actors/protocol/known_masters.h"
#include "runtime/array.h"

enum {
    REGISTER_MS = 10000,
    LEAVE_MS = 2000,                /* a master may be down */
    AGAIN_MS = 1500,                /* masters accept one registration a second */
    CALL_MS = PLUGIN_ANSWER_MS * 2, /* then no master waits for the answer any more */
    TICK_MS = 5000,
    TICK = 0, /* timers: the regular one, and one to register again */
    AGAIN = 1,
    OPEN_MAX = PLUGIN_CALLS_MAX * 32
};

/* clang-format off */
#define RECORD_SELF plugin_reply_t
RECORD_DEFINE (plugin_reply, 188, 0, "The answer of a plugin's program to a call.", PLUGIN_REPLY)
#undef RECORD_SELF
#define RECORD_SELF plugin_stop_t
RECORD_DEFINE (plugin_stop, 189, 0, "The program takes no more calls.", PLUGIN_STOP)
#undef RECORD_SELF
/* clang-format on */

typedef struct {
    message_t *message;
    int64_t end_ns;
} open_call_t;

/*  A master that has asked for the operations. */
typedef struct {
    record_key_t key;
    uint64_t correlation; /* of the registration; 0: none is on its way */
    bool accepted;
} served_t;

typedef struct {
    const plugin_process_args_t *args;
    known_masters_t masters;
    ARRAY (served_t) served;
    ARRAY (open_call_t) calls; /* that the program works on */
    bool stops;
    bool has_left; /* no master sends calls any more */
    message_t *request; /* a plugin_stop that waits for its reply; or NULL */
} plugin_node_t;

/*  ---- registration ---------------------------------------------------------------------- */

static void register_at (const plugin_node_t *self, context_t *ctx, served_t *master)
{
    address_t to = address_remote (&master->key, "plugins", 0);
    master->accepted = false;
    master->correlation =
        context_request (ctx, &to, &plugin_register_record,
                         &(plugin_register_t){.document = self->args->document}, REGISTER_MS);
}

/*  An earlier registration may have been lost with its connection, so another one is sent
    always. */
static void take_question (plugin_node_t *self, context_t *ctx, const record_key_t *key)
{
    size_t i = 0;
    while (i < self->served.count && !record_key_equal (&self->served.items[i].key, key))
        i++;
    if (i == self->served.count)
        array_add (&self->served)->key = *key;
    register_at (self, ctx, &self->served.items[i]);
}

static void leave_if_confirmed (plugin_node_t *self, context_t *ctx)
{
    for (size_t i = 0; i < self->served.count; i++)
        if (self->served.items[i].correlation)
            return;
    self->has_left = true;
    self->args->left (self->args->owner);
    if (self->request)
        context_reply (ctx, self->request, &done_record, &(done_t){0});
    message_release (&self->request);
}

/*  A master's reply comes behind all calls that it has sent, and it has all answers before the request. */
static void leave (plugin_node_t *self, context_t *ctx, const message_t *message)
{
    if (message->correlation && !self->request)
        self->request = message_retain ((message_t *)message);
    if (self->stops && !self->has_left)
        return;
    self->stops = true;
    for (size_t i = 0; i < self->served.count; i++) {
        address_t to = address_remote (&self->served.items[i].key, "plugins", 0);
        self->served.items[i].correlation = context_request (
            ctx, &to, &plugin_register_record, &(plugin_register_t){{NULL, 0}}, LEAVE_MS);
    }
    leave_if_confirmed (self, ctx);
}

static void refused (const plugin_node_t *self, const char *master, const failure_t *failure)
{
    nexus_error_t error;
    nexus_error_set (&error, (nexus_code_t)failure->code, "%s refuses the plugin: %s", master,
                     failure->text);
    self->args->end (self->args->owner, &error);
}

static void take_registered (plugin_node_t *self, context_t *ctx, const message_t *reply)
{
    const failure_t *failure = message_body (reply, failure);
    size_t i = 0;
    while (i < self->served.count && self->served.items[i].correlation != reply->correlation)
        i++;
    if (i == self->served.count)
        return;
    served_t *served = &self->served.items[i];
    const master_t *master = known_masters_find (&self->masters, &served->key);
    const char *name = master ? master->name : "a master";
    served->correlation = 0;
    served->accepted = !failure;
    if (self->stops)
        leave_if_confirmed (self, ctx);
    else if (!failure)
        log_info (context_log (ctx), "a master serves the plugin", LOG_TEXT ("master", name));
    else if (failure->code == NEXUS_UNAVAILABLE)
        context_after (ctx, MS_TO_NS (AGAIN_MS), AGAIN);
    else if (failure->code != NEXUS_DEADLINE) /* the master asks when it is connected again */
        refused (self, name, failure);
}

/*  ---- calls --------------------------------------------------------------------------------- */

static void take_call (plugin_node_t *self, context_t *ctx, const message_t *message)
{
    if (self->has_left || self->calls.count >= OPEN_MAX ||
        !self->args->take (self->args->owner, message)) {
        context_reply (ctx, message, &plugin_answer_record,
                       &(plugin_answer_t){.status = 503,
                                          .problem = self->has_left
                                                         ? "the plugin is shutting down"
                                                         : "the plugin has too many open calls"});
        return;
    }
    *array_add (&self->calls) = (open_call_t){.message = message_retain ((message_t *)message),
                                              .end_ns = context_now (ctx) + MS_TO_NS (CALL_MS)};
}

static void take_reply (plugin_node_t *self, context_t *ctx, const plugin_reply_t *reply)
{
    for (size_t i = 0; i < self->calls.count; i++) {
        message_t *call = self->calls.items[i].message;
        if (call->correlation != reply->correlation ||
            !record_key_equal (&call->from.node, &reply->master))
            continue;
        context_reply (ctx, call, &plugin_answer_record, &reply->answer);
        message_release (&call);
        array_remove_unordered (&self->calls, i);
        return;
    }
}

/*  ---- the actor ------------------------------------------------------------------------------ */

static void process_receive (void *state, context_t *ctx, const message_t *message)
{
    plugin_node_t *self = state;
    const master_list_t *list = message_body (message, master_list);
    if (message->flags & MESSAGE_REPLY)
        take_registered (self, ctx, message);
    else if (message->role == ROLE_LOCAL && message_body (message, plugin_reply))
        take_reply (self, ctx, message->body);
    else if (message->role == ROLE_LOCAL && message_body (message, plugin_stop))
        leave (self, ctx, message);
    else if (message->role != ROLE_MASTER)
        return;
    else if (message_body (message, plugin_ask) && !self->stops)
        take_question (self, ctx, &message->from.node);
    else if (message_body (message, plugin_call))
        take_call (self, ctx, message);
    else if (list)
        known_masters_take (&self->masters, ctx, list->index, list->masters.items,
                            list->masters.count);
}

static void process_timer (void *state, context_t *ctx, uint64_t timer, uint64_t data)
{
    plugin_node_t *self = state;
    (void)timer;
    if (data == AGAIN) {
        for (size_t i = 0; i < self->served.count && !self->stops; i++)
            if (!self->served.items[i].accepted && !self->served.items[i].correlation)
                register_at (self, ctx, &self->served.items[i]);
        return;
    }
    for (size_t i = self->calls.count; i-- > 0;)
        if (self->calls.items[i].end_ns < context_now (ctx)) {
            message_release (&self->calls.items[i].message);
            array_remove_unordered (&self->calls, i);
        }
    context_after (ctx, MS_TO_NS (TICK_MS), TICK);
}

static void process_stop (void *state, context_t *ctx)
{
    plugin_node_t *self = state;
    (void)ctx;
    for (size_t i = 0; i < self->calls.count; i++)
        message_release (&self->calls.items[i].message);
    message_release (&self->request);
    array_free (&self->calls);
    array_free (&self->served);
    known_masters_clear (&self->masters);
    self->args->end (self->args->owner, NULL);
}

static int process_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    plugin_node_t *self = state;
    (void)error;
    self->args = args;
    known_masters_init (&self->masters, 0, self->args->masters, self->args->master_count);
    context_after (ctx, MS_TO_NS (TICK_MS), TICK);
    return 0;
}

const behaviour_t plugin_process_behaviour = {.name = "plugin",
                                              .state_size = sizeof (plugin_node_t),
                                              .start = process_start,
                                              .receive = process_receive,
                                              .timer = process_timer,
                                              .stop = process_stop};
