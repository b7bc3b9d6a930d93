/*  plugins - the actor that passes requests of the API on to plugins */
#include "actors/gateway/plugins/plugins.h"

#include "actors/gateway/api/operations.h"
#include "actors/gateway/plugins/all_operations.h"
#include "runtime/array.h"
#include "transport/link.h"

#include <inttypes.h>
#include <sodium.h>
#include <stdio.h>

enum {
    KEYS_MEMORY_MAX = 1 << 20,
    START_MS = 10000,        /* for the plugins to connect after a start of this master */
    REGISTER_PAUSE_MS = 1000 /* reading a description takes time, so a process may not send many */
};

/*  A process of a plugin: a key in the ledger. */
typedef struct {
    record_key_t key;
    char name[PLUGIN_NAME_MAX + 1];
    bool connected;
    int64_t registered_ns; /* when it last sent a description; 0: never */
    plugin_description_t description;
    record_key_t hash; /* BLAKE2b-256 of the document that description was read from */
    char problem[500]; /* why its last description was refused */
    size_t calls;      /* open */
} process_t;

typedef struct {
    message_t *request;   /* the plugin_call of "http" */
    uint64_t correlation; /* of the plugin_call to the process */
    record_key_t key;     /* of that process */
    char operation[64];
    int64_t begun_ns;
} open_call_t;

typedef struct {
    const plugins_args_t *args;
    int64_t started_ns;
    bool stale;                  /* the ledger has changed */
    ARRAY (process_t) processes; /* by name */
    ARRAY (open_call_t) calls;
} plugins_t;

static process_t *find_process (const plugins_t *self, const record_key_t *key)
{
    for (size_t i = 0; i < self->processes.count; i++)
        if (record_key_equal (&self->processes.items[i].key, key))
            return &self->processes.items[i];
    return NULL;
}

/*  ---- answers ------------------------------------------------------------------------- */

/*  Answers with an error that this master has found. */
static void refuse (context_t *ctx, const message_t *request, unsigned status, const char *format,
                    ...) __attribute__ ((format (printf, 4, 5)));
static void refuse (context_t *ctx, const message_t *request, unsigned status, const char *format,
                    ...)
{
    char text[600];
    va_list arguments;
    va_start (arguments, format);
    vsnprintf (text, sizeof (text), format, arguments);
    va_end (arguments);
    context_reply (ctx, request, &plugin_answer_record,
                   &(plugin_answer_t){.status = status, .problem = text});
}

static void count_call (const process_t *process, context_t *ctx, uint64_t status, int64_t begun_ns)
{
    char labels[100];
    metrics_t *metrics = context_metrics (ctx);
    snprintf (labels, sizeof (labels), "code=\"%" PRIu64 "\",plugin=\"%s\"", status, process->name);
    metric_add (metrics_counter (metrics, "nexus_plugin_calls_total",
                                 "Calls of the operations of plugins.", labels),
                1);
    snprintf (labels, sizeof (labels), "plugin=\"%s\"", process->name);
    metric_observe (metrics_histogram (metrics, "nexus_plugin_call_duration_seconds",
                                       "Time until a plugin has answered a call.", labels, NULL, 0),
                    (double)(context_now (ctx) - begun_ns) / 1e9);
}

/*  Records calls that change something, and refused ones. */
static void report (context_t *ctx, const plugin_call_t *call, const char *operation,
                    uint64_t status, const char *text)
{
    enum { TARGET_MAX = 500 };
    char target[TARGET_MAX + 1];
    address_t gateway = address_local ("gateway", 0);
    if (status != 403 && (strcmp (call->method, "GET") == 0 || strcmp (call->method, "HEAD") == 0))
        return;
    snprintf (target, sizeof (target), "%s", call->path);
    while (!record_text_valid (target, strlen (target))) /* it was cut within a character */
        target[strlen (target) - 1] = 0;
    audit_entry_t entry = {.time_ms = context_wall_ms (ctx),
                           .user = call->user,
                           .role = record_choice_name (&api_role_choices, call->role),
                           .address = call->address,
                           .operation = operation,
                           .target = target,
                           .result = status < 400 ? "done" : plugin_error_name (status),
                           .text = text,
                           .count = 1};
    context_send (ctx, &gateway, &audit_entry_record, &entry);
}

/*  Ends call i with the answer of its process, or with a problem if answer is NULL. */
static void end_call (plugins_t *self, context_t *ctx, size_t i, const plugin_answer_t *answer,
                      unsigned status, const char *problem)
{
    open_call_t call = self->calls.items[i];
    process_t *process = find_process (self, &call.key);
    array_remove_unordered (&self->calls, i);
    if (answer)
        context_reply (ctx, call.request, &plugin_answer_record, answer);
    else
        refuse (ctx, call.request, status, "the plugin \"%s\" %s", process ? process->name : "",
                problem);
    report (ctx, call.request->body, call.operation, answer ? answer->status : status,
            answer ? answer->problem : problem);
    message_release (&call.request);
    if (process) {
        process->calls--;
        count_call (process, ctx, answer ? answer->status : status, call.begun_ns);
    }
}

/*  Ends all calls of a process that has gone. */
static void end_calls (plugins_t *self, context_t *ctx, const record_key_t *key)
{
    for (size_t i = self->calls.count; i-- > 0;)
        if (record_key_equal (&self->calls.items[i].key, key))
            end_call (self, ctx, i, NULL, 502,
                      "ended during the call: it is not known whether the call was done");
}

static void take_answer (plugins_t *self, context_t *ctx, const message_t *reply)
{
    const plugin_answer_t *answer = message_body (reply, plugin_answer);
    const failure_t *failure = message_body (reply, failure);
    for (size_t i = 0; i < self->calls.count; i++) {
        if (self->calls.items[i].correlation != reply->correlation)
            continue;
        if (answer)
            end_call (self, ctx, i, answer, 0, NULL);
        else if (failure && failure->code == NEXUS_DEADLINE)
            end_call (self, ctx, i, NULL, 504,
                      "did not answer within 30 s: it is not known whether the call was done");
        else if (failure)
            end_call (self, ctx, i, NULL, 503,
                      "did not get the call, because too much data waits for it: retry later");
        else
            end_call (self, ctx, i, NULL, 502, "sent a wrong answer");
        return;
    }
}

/*  ---- calls --------------------------------------------------------------------------- */

/*  What was found for a request among all processes. */
typedef struct {
    process_t *process; /* connected, with the fewest open calls; NULL: none */
    const char *operation;
    const char *name; /* the plugin that has the path; NULL: none */
    api_role_t role;  /* which the caller needs */
    bool path_exists;
} target_t;

static target_t find_target (const plugins_t *self, const plugin_call_t *call)
{
    target_t target = {.role = API_NO_ROLE};
    for (size_t i = 0; i < self->processes.count; i++) {
        process_t *process = &self->processes.items[i];
        api_role_t role = API_NO_ROLE;
        const plugin_operation_t *operation = plugin_description_find (
            &process->description, call->method, call->path, &role, &target.path_exists);
        if (!operation)
            continue;
        target.name = process->name;
        if (role > target.role)
            target.role = role;
        if (!target.operation)
            target.operation = operation->name;
        if (process->connected && (!target.process || process->calls < target.process->calls)) {
            target.process = process;
            target.operation = operation->name;
        }
    }
    return target;
}

/*  Returns whether the plugin of an unknown path may still connect. */
static bool is_starting (const plugins_t *self, context_t *ctx)
{
    bool expects = false;
    for (size_t i = 0; i < self->processes.count; i++)
        expects |= !self->processes.items[i].registered_ns;
    return expects && context_now (ctx) < self->started_ns + MS_TO_NS (START_MS);
}

static bool may_call (const plugins_t *self, context_t *ctx, const message_t *request,
                      const target_t *target)
{
    const plugin_call_t *call = request->body;
    nexus_error_t error;
    const operation_t operation = {.name = target->operation, .role = target->role};
    if (!target->name && !target->path_exists && is_starting (self, ctx))
        refuse (ctx, request, 503,
                "this master has started, and its plugins are connecting: retry, or ask another "
                "master");
    else if (!target->name)
        refuse (ctx, request, target->path_exists ? 405 : 404,
                target->path_exists
                    ? "%.200s does not take %.16s; /openapi.json shows what it takes"
                    : "no plugin that is known to this master has the path %.200s for %.16s; nexus "
                      "plugin list shows the plugins",
                call->path, call->method);
    else if (operation_check_role (&operation, (api_role_t)call->role, call->user, &error)) {
        report (ctx, call, target->operation, 403, error.text);
        refuse (ctx, request, 403, "%s", error.text);
    } else if (!target->process)
        refuse (ctx, request, 503, "the plugin \"%s\" is not connected to this master",
                target->name);
    else if (target->process->calls >= PLUGIN_CALLS_MAX)
        refuse (ctx, request, 503, "the plugin \"%s\" works on %d calls already: retry later",
                target->name, PLUGIN_CALLS_MAX);
    else
        return true;
    return false;
}

static void start_call (plugins_t *self, context_t *ctx, const message_t *request)
{
    plugin_call_t call = *(const plugin_call_t *)request->body;
    target_t target = find_target (self, &call);
    if (!may_call (self, ctx, request, &target))
        return;
    call.operation = target.operation;
    if (strcmp (call.method, "HEAD") == 0)
        call.method = "GET"; /* "http" leaves the body out */
    address_t to = address_remote (&target.process->key, "plugin", 0);
    target.process->calls++;
    open_call_t *open = array_add (&self->calls);
    *open = (open_call_t){
        .request = message_retain ((message_t *)request),
        .correlation = context_request (ctx, &to, &plugin_call_record, &call, PLUGIN_ANSWER_MS),
        .key = target.process->key,
        .begun_ns = context_now (ctx)};
    snprintf (open->operation, sizeof (open->operation), "%s", target.operation);
}

/*  ---- registration ---------------------------------------------------------------------- */

static bool is_plugin (const plugins_t *self, const char *name, size_t size)
{
    for (size_t i = 0; i < self->processes.count; i++)
        if (strlen (self->processes.items[i].name) == size &&
            strncmp (self->processes.items[i].name, name, size) == 0)
            return true;
    return false;
}

/*  Returns the plugin, if it is another one, that owns the first part of this path. */
static const char *find_owner (const plugins_t *self, const process_t *process, const char *path)
{
    size_t part = plugin_path_part (path), prefix = strlen (PLUGIN_PATHS);
    if (strlen (process->name) == part - prefix &&
        strncmp (process->name, path + prefix, part - prefix) == 0)
        return NULL;
    for (size_t i = 0; i < self->processes.count; i++) {
        const process_t *other = &self->processes.items[i];
        for (size_t k = 0; strcmp (other->name, process->name) && k < other->description.count; k++)
            if (plugin_path_part (other->description.operations[k].path) == part &&
                strncmp (other->description.operations[k].path, path, part) == 0)
                return other->name;
    }
    if (!is_plugin (self, path + prefix, part - prefix))
        return NULL;
    return "with this name";
}

static int read_description (const plugins_t *self, const process_t *process,
                             const plugin_register_t *registration,
                             plugin_description_t *description, nexus_error_t *error)
{
    if (plugin_description_read (description, process->name, &registration->document, error))
        return -1;
    for (size_t i = 0; i < description->count; i++) {
        const char *path = description->operations[i].path;
        const char *owner = find_owner (self, process, path);
        if (!owner)
            continue;
        nexus_error_set (error, NEXUS_EXISTS,
                         "%.200s: %.*s belongs to the plugin %s; choose another path", path,
                         (int)plugin_path_part (path), path, owner);
        plugin_description_free (description);
        return -1;
    }
    return 0;
}

static void register_process (const plugins_t *self, context_t *ctx, const message_t *message)
{
    process_t *process = find_process (self, &message->from.node);
    plugin_description_t description;
    nexus_error_t error;
    int64_t now_ns = context_now (ctx);
    const plugin_register_t *registration = message->body;
    if (process && !registration->document.size) { /* it continues with its open calls */
        process->connected = false;
        context_reply (ctx, message, &done_record, &(done_t){0});
        return;
    }
    record_key_t hash;
    crypto_generichash (hash.bytes, sizeof (hash), registration->document.data,
                        registration->document.size, NULL, 0);
    if (process && record_key_equal (&hash, &process->hash)) {
        process->connected = true; /* again, after its connection was lost */
        context_reply (ctx, message, &done_record, &(done_t){.value = process->description.count});
        return;
    }
    if (!process || (process->registered_ns &&
                     now_ns < process->registered_ns + MS_TO_NS (REGISTER_PAUSE_MS))) {
        context_reply_failure (ctx, message, NEXUS_UNAVAILABLE,
                               process ? "a plugin may register once a second"
                                       : "this master does not know the key of the plugin yet");
        return;
    }
    process->registered_ns = now_ns;
    process->connected = false;
    if (read_description (self, process, registration, &description, &error)) {
        snprintf (process->problem, sizeof (process->problem), "%s", error.text);
        log_warning (context_log (ctx), "refused the operations of a plugin",
                     LOG_TEXT ("plugin", process->name), LOG_TEXT ("reason", error.text));
        context_reply_failure (ctx, message, error.code, "%s", error.text);
        return;
    }
    plugin_description_free (&process->description);
    process->description = description;
    process->hash = hash;
    process->connected = true;
    *process->problem = 0;
    log_info (context_log (ctx), "a plugin has registered its operations",
              LOG_TEXT ("plugin", process->name), LOG_UINT ("operations", description.count));
    context_reply (ctx, message, &done_record, &(done_t){.value = description.count});
}

static void ask_process (context_t *ctx, const record_key_t *key)
{
    address_t to = address_remote (key, "plugin", 0);
    context_send (ctx, &to, &plugin_ask_record, &(plugin_ask_t){.now = true});
}

static void take_peer_event (plugins_t *self, context_t *ctx, const peer_event_t *event)
{
    process_t *process = event->role == ROLE_PLUGIN ? find_process (self, &event->node) : NULL;
    if (!process)
        return;
    if (event->up) {
        ask_process (ctx, &event->node);
        return;
    }
    process->connected = false;
    end_calls (self, ctx, &event->node);
}

/*  ---- descriptions of all plugins -------------------------------------------------------- */

static void describe (const plugins_t *self, context_t *ctx, const message_t *request)
{
    all_operations_t all;
    all_operations_init (&all);
    for (size_t i = 0; i < self->processes.count; i++)
        all_operations_add (&all, self->processes.items[i].name,
                            &self->processes.items[i].description);
    char *text = all_operations_finish (&all);
    plugin_document_t answer = {{(const uint8_t *)text, text ? strlen (text) : 0}};
    context_reply (ctx, request, &plugin_document_record, &answer);
    free (text);
}

static void list (const plugins_t *self, context_t *ctx, const message_t *request)
{
    plugin_process_t items[PLUGIN_KEYS_MAX];
    plugin_list_t answer = {.plugins = {items, self->processes.count}};
    for (size_t i = 0; i < self->processes.count; i++) {
        const process_t *process = &self->processes.items[i];
        items[i] = (plugin_process_t){.name = process->name,
                                      .connected = process->connected,
                                      .operations = process->description.count,
                                      .calls = process->calls,
                                      .key = process->key,
                                      .problem = process->problem};
    }
    context_reply (ctx, request, &plugin_list_record, &answer);
}

/*  ---- the ledger ---------------------------------------------------------------------------- */

static int compare_processes (const void *a, const void *b)
{
    const process_t *x = a, *y = b;
    int order = strcmp (x->name, y->name);
    return order ? order : record_key_compare (&x->key, &y->key);
}

static void take_keys (plugins_t *self, context_t *ctx, const plugin_key_t *keys, size_t count)
{
    for (size_t i = self->processes.count; i-- > 0;) {
        process_t *process = &self->processes.items[i];
        size_t k = 0;
        while (k < count && !record_key_equal (&keys[k].key, &process->key))
            k++;
        if (k < count)
            continue;
        end_calls (self, ctx, &process->key);
        plugin_description_free (&process->description);
        array_remove (&self->processes, i);
    }
    for (size_t k = 0; k < count && self->processes.count < PLUGIN_KEYS_MAX; k++)
        if (!find_process (self, &keys[k].key)) {
            process_t *process = array_add (&self->processes);
            process->key = keys[k].key;
            snprintf (process->name, sizeof (process->name), "%s", keys[k].name);
            ask_process (ctx, &process->key); /* it may be connected already */
        }
    if (self->processes.count)
        qsort (self->processes.items, self->processes.count, sizeof (process_t), compare_processes);
}

static int follow_ledger (plugins_t *self, context_t *ctx, nexus_error_t *error)
{
    void *keys = NULL;
    size_t count = 0;
    arena_t arena;
    tables_txn_t *txn = tables_begin (self->args->tables, false, error);
    if (!txn)
        return -1;
    arena_init (&arena, KEYS_MEMORY_MAX, NULL, 0);
    int rc = ledger_list (txn, LEDGER_PLUGINS, NULL, NULL, 0, &arena, &keys, &count, error);
    tables_abort (&txn);
    if (rc == 0)
        take_keys (self, ctx, keys, count);
    arena_reset (&arena);
    self->stale = false;
    return rc;
}

/*  ---- the actor ----------------------------------------------------------------------------- */

static void plugins_receive (void *state, context_t *ctx, const message_t *message)
{
    plugins_t *self = state;
    const ledger_changed_t *changed = message_body (message, ledger_changed);
    if (message->flags & MESSAGE_REPLY)
        take_answer (self, ctx, message);
    else if (message->role == ROLE_PLUGIN && message_body (message, plugin_register))
        register_process (self, ctx, message);
    else if (message->role != ROLE_LOCAL)
        return;
    else if (message_body (message, plugin_call))
        start_call (self, ctx, message);
    else if (message_body (message, plugin_document_get))
        describe (self, ctx, message);
    else if (message_body (message, plugin_list_get))
        list (self, ctx, message);
    else if (message_body (message, peer_event))
        take_peer_event (self, ctx, message->body);
    else if (changed)
        self->stale |= (changed->tables & 1u << LEDGER_PLUGINS) != 0;
}

static void plugins_end_turn (void *state, context_t *ctx)
{
    plugins_t *self = state;
    nexus_error_t error;
    if (self->stale && follow_ledger (self, ctx, &error))
        context_fail (ctx, &error);
}

static void plugins_stop (void *state, context_t *ctx)
{
    plugins_t *self = state;
    while (self->calls.count)
        end_call (self, ctx, self->calls.count - 1, NULL, 502,
                  "was asked, but this master is shutting down: it is not known whether the call "
                  "was done");
    for (size_t i = 0; i < self->processes.count; i++)
        plugin_description_free (&self->processes.items[i].description);
    array_free (&self->processes);
    array_free (&self->calls);
}

static int plugins_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    plugins_t *self = state;
    self->args = args;
    self->started_ns = context_now (ctx);
    if (follow_ledger (self, ctx, error))
        return -1;
    address_t ledger = address_local ("ledger", 0), link = address_local ("link", 0);
    context_send (ctx, &ledger, &ledger_subscribe_record,
                  &(ledger_subscribe_t){.on = true, .tables = 1u << LEDGER_PLUGINS});
    context_send (ctx, &link, &link_subscribe_record, &(link_subscribe_t){0});
    return 0;
}

const behaviour_t plugins_behaviour = {.name = "plugins",
                                       .state_size = sizeof (plugins_t),
                                       .start = plugins_start,
                                       .receive = plugins_receive,
                                       .end_turn = plugins_end_turn,
                                       .stop = plugins_stop};
