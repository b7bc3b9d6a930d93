/*  plugin - serves endpoints behind the masters: the part "plugins" of nexus.h

    A plugin is a small node: a link to the masters, and the actor "plugin", which puts the calls of
    the masters into a queue for the program.
*/
#include "nexus.h"

#include "actors/gateway/plugins/description.h"
#include "actors/gateway/plugins/process.h"
#include "actors/node/node.h"
#include "actors/protocol/catalog.h"
#include "runtime/memory.h"
#include "transport/record_file.h"

#include <errno.h>
#include <pthread.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

enum { WAITING_MAX = 1024, HEADERS_MAX = 32 };

/*  What nexus_plugin_receive returns, with its message. */
typedef struct waiting {
    nexus_request_t request; /* first, so that both have one address */
    message_t *message;
    struct waiting *next;
} waiting_t;

struct nexus_plugin {
    arena_t arena; /* of file */
    plugin_file_t file;
    keypair_t key;
    keyring_t *keyring;
    log_t *log;
    runtime_t *runtime;
    zactor_t *host;
    node_masters_t masters;
    link_config_t link;
    plugin_process_args_t process;
    child_t children[2];
    node_args_t node;

    pthread_mutex_t lock; /* of the members below */
    pthread_cond_t changed;
    waiting_t *first, **last;
    size_t count;
    bool has_left;       /* after nexus_plugin_stop: no more requests come */
    bool ended;          /* there are no more requests */
    nexus_error_t error; /* why; NEXUS_OK: the host knows */
};

/*  ---- requests ------------------------------------------------------------------------ */

static waiting_t *new_request (const message_t *message)
{
    const plugin_call_t *call = message->body;
    waiting_t *self = memory_new (sizeof (*self));
    self->message = message_retain ((message_t *)(uintptr_t)message);
    self->request = (nexus_request_t){.method = call->method,
                                      .path = call->path,
                                      .operation = call->operation,
                                      .user = call->user,
                                      .role = record_choice_name (&api_role_choices, call->role),
                                      .address = call->address,
                                      .query = (const nexus_pair_t *)call->query.items,
                                      .query_count = call->query.count,
                                      .headers = (const nexus_pair_t *)call->headers.items,
                                      .header_count = call->headers.count,
                                      .body = call->body.data,
                                      .size = call->body.size};
    return self;
}
_Static_assert(sizeof (nexus_pair_t) == sizeof (record_pair_t), "one is read as the other");

static void free_request (waiting_t *self)
{
    message_release (&self->message);
    free (self);
}

/*  Runs on the thread of the actor "plugin". */
static bool take (void *owner, const message_t *call)
{
    nexus_plugin_t *self = owner;
    pthread_mutex_lock (&self->lock);
    bool fits = self->count < WAITING_MAX;
    if (fits) {
        *self->last = new_request (call);
        self->last = &(*self->last)->next;
        self->count++;
        pthread_cond_signal (&self->changed);
    }
    pthread_mutex_unlock (&self->lock);
    return fits;
}

/*  Runs on the thread of the actor "plugin". */
static void left (void *owner)
{
    nexus_plugin_t *self = owner;
    pthread_mutex_lock (&self->lock);
    self->has_left = true;
    pthread_cond_broadcast (&self->changed);
    pthread_mutex_unlock (&self->lock);
}

/*  Runs on the thread of the actor "plugin". */
static void end (void *owner, const nexus_error_t *error)
{
    nexus_plugin_t *self = owner;
    pthread_mutex_lock (&self->lock);
    if (!self->ended && error)
        self->error = *error;
    self->ended = true;
    pthread_cond_broadcast (&self->changed);
    pthread_mutex_unlock (&self->lock);
}

/*  Reads why the host has ended by itself. */
static void read_reason (nexus_plugin_t *self)
{
    char *word = NULL, *reason = NULL, *code = NULL;
    zstr_recvx (zactor_sock (self->host), &word, &reason, &code, NULL);
    nexus_error_set (&self->error, code ? (nexus_code_t)atoi (code) : NEXUS_UNAVAILABLE, "%s",
                     reason ? reason : "the connection to the masters has ended");
    zstr_free (&word);
    zstr_free (&reason);
    zstr_free (&code);
}

static waiting_t *pop (nexus_plugin_t *self)
{
    waiting_t *first = self->first;
    if (first) {
        self->first = first->next;
        if (!self->first)
            self->last = &self->first;
        self->count--;
    }
    return first;
}

nexus_request_t *nexus_plugin_receive (nexus_plugin_t *plugin, int64_t timeout_ms,
                                       nexus_error_t *error)
{
    struct timespec end;
    int rc = 0;
    clock_gettime (CLOCK_MONOTONIC, &end);
    end.tv_sec += timeout_ms / 1000;
    end.tv_nsec += timeout_ms % 1000 * 1000000;
    end.tv_sec += end.tv_nsec / 1000000000;
    end.tv_nsec %= 1000000000;
    pthread_mutex_lock (&plugin->lock);
    while (!plugin->first && !plugin->ended && !plugin->has_left && !rc)
        rc = timeout_ms < 0 ? pthread_cond_wait (&plugin->changed, &plugin->lock)
                            : pthread_cond_timedwait (&plugin->changed, &plugin->lock, &end);
    waiting_t *request = plugin->ended ? NULL : pop (plugin);
    if (plugin->ended && plugin->error.code == NEXUS_OK)
        read_reason (plugin);
    if (!request && plugin->ended)
        nexus_error_set (error, plugin->error.code, "%s", plugin->error.text);
    else if (!request && plugin->has_left)
        nexus_error_set (error, NEXUS_CANCELLED, "the plugin was stopped");
    else if (!request)
        nexus_error_set (error, NEXUS_DEADLINE, "there was no request");
    pthread_mutex_unlock (&plugin->lock);
    return request ? &request->request : NULL;
}

void nexus_plugin_stop (nexus_plugin_t *plugin)
{
    address_t to = address_local ("plugin", 0), from = address_local ("program", 0);
    message_t *message =
        message_new (&plugin_stop_record, &(plugin_stop_t){.now = true}, NULL, &to, &from);
    if (plugin->runtime)
        runtime_send (plugin->runtime, &message);
    else
        left (plugin);
    message_release (&message);
}

/*  ---- answers -------------------------------------------------------------------------- */

/*  Sends the answer to the actor "plugin", which knows the call. */
static void send_answer (const nexus_plugin_t *self, const message_t *call,
                         const plugin_answer_t *answer)
{
    address_t to = address_local ("plugin", 0), from = address_local ("program", 0);
    plugin_reply_t reply = {
        .master = call->from.node, .correlation = call->correlation, .answer = *answer};
    message_t *message = message_new (&plugin_reply_record, &reply, NULL, &to, &from);
    runtime_send (self->runtime, &message);
}

static int make_answer (const nexus_response_t *response, record_pair_t headers[HEADERS_MAX],
                        plugin_answer_t *answer, nexus_error_t *error)
{
    arena_t arena;
    record_faults_t faults = {.count = 0};
    size_t count = 0;
    if (response->header_count + 1 > HEADERS_MAX)
        return nexus_error_set (error, NEXUS_INVALID, "a response may have %d headers",
                                HEADERS_MAX - 1);
    if (response->type)
        headers[count++] = (record_pair_t){"content-type", response->type};
    for (size_t i = 0; i < response->header_count; i++)
        headers[count++] = (record_pair_t){response->headers[i].name, response->headers[i].value};
    *answer = (plugin_answer_t){.status = response->status ? (uint64_t)response->status : 200,
                                .headers = {headers, count},
                                .body = {response->body, response->size},
                                .problem = response->problem ? response->problem : ""};
    arena_init (&arena, 0, NULL, 0);
    int rc = record_check (&plugin_answer_record, answer, &arena, &faults);
    if (rc)
        nexus_error_set (error, NEXUS_INVALID, "the response is not valid: %s: %s",
                         faults.items[0].path, faults.items[0].message);
    arena_reset (&arena);
    return rc;
}

int nexus_plugin_answer (nexus_plugin_t *plugin, nexus_request_t **request_p,
                         const nexus_response_t *response, nexus_error_t *error)
{
    waiting_t *request = (waiting_t *)*request_p;
    record_pair_t headers[HEADERS_MAX];
    plugin_answer_t answer;
    nexus_error_t reason;
    int rc = make_answer (response, headers, &answer, &reason);
    if (rc) {
        answer = (plugin_answer_t){.status = 502, .problem = reason.text};
        nexus_error_set (error, reason.code, "%s", reason.text);
    }
    send_answer (plugin, request->message, &answer);
    free_request (request);
    *request_p = NULL;
    return rc;
}

/*  ---- start and end ----------------------------------------------------------------------- */

static int read_key_file (nexus_plugin_t *self, const char *path, nexus_error_t *error)
{
    struct stat status = {0};
    bool in_job =
        getenv ("NEXUS_TASK_FILE"); /* files of a job are hidden from others in another way */
    if (stat (path, &status) && errno == ENOENT)
        return nexus_error_set (error, NEXUS_NOT_FOUND,
                                "there is no key file %s: create it with nexus plugin add NAME %s",
                                path, path);
    if (!in_job && (status.st_mode & 077))
        return nexus_error_set (error, NEXUS_DENIED,
                                "other users can read %s, which contains a secret key: chmod 600 "
                                "%s; if they may have read it, create another key",
                                path, path);
    if (record_file_load (&plugin_file_record, path, &self->arena, &self->file, error))
        return -1;
    if (!self->file.masters.count)
        return nexus_error_set (error, NEXUS_INVALID,
                                "%s contains no masters: run `nexus plugin add` again", path);
    keypair_from_secret (&self->key, &self->file.secret_key);
    return 0;
}

static void compose (nexus_plugin_t *self, const char *openapi)
{
    master_t *masters =
        node_configured_masters (self->file.masters.items, self->file.masters.count, &self->arena);
    node_plan_dials (masters, self->file.masters.count, &self->key.public_key, &self->arena,
                     &self->masters);
    self->link = (link_config_t){.name = self->file.name,
                                 .key = &self->key,
                                 .domain = "control",
                                 .keyring = self->keyring,
                                 .catalog = &protocol_catalog,
                                 .witnesses = self->masters.witnesses,
                                 .witness_count = self->masters.witness_count};
    const uint8_t *document = arena_copy (&self->arena, openapi, strlen (openapi));
    self->process = (plugin_process_args_t){.masters = masters,
                                            .master_count = self->file.masters.count,
                                            .document = {document, strlen (openapi)},
                                            .take = take,
                                            .end = end,
                                            .left = left,
                                            .owner = self};
    self->children[0] =
        (child_t){.behaviour = &plugin_process_behaviour, .name = "plugin", .args = &self->process};
    self->children[1] =
        (child_t){.behaviour = &link_behaviour, .name = "link", .args = &self->link};
    self->node = (node_args_t){.children = self->children,
                               .count = 2,
                               .dials = self->masters.dials,
                               .dial_count = self->masters.dial_count};
}

/*  Checks the document as the masters will do, and logs what the plugin serves. */
static int check_document (const nexus_plugin_t *self, const char *openapi, nexus_error_t *error)
{
    plugin_description_t description;
    record_bytes_t document = {(const uint8_t *)openapi, strlen (openapi)};
    if (document.size > PLUGIN_DOCUMENT_MAX)
        return nexus_error_set (error, NEXUS_INVALID,
                                "the description of the endpoints has %zu bytes; %d are allowed",
                                document.size, PLUGIN_DOCUMENT_MAX);
    if (plugin_description_read (&description, self->file.name, &document, error))
        return -1;
    for (size_t i = 0; i < description.count; i++)
        log_info (self->log, "endpoint", LOG_TEXT ("method", description.operations[i].method),
                  LOG_TEXT ("path", description.operations[i].path));
    plugin_description_free (&description);
    return 0;
}

int nexus_plugin_start (nexus_plugin_t *plugin, const char *openapi, nexus_error_t *error)
{
    plugin->keyring = keyring_new ();
    plugin->log = log_new (STDERR_FILENO, false, LOG_LEVEL_INFO, plugin->file.name);
    if (check_document (plugin, openapi, error))
        return -1;
    plugin->runtime = runtime_new (&(runtime_config_t){.name = plugin->file.name,
                                                       .key = plugin->key.public_key,
                                                       .log = plugin->log},
                                   error);
    if (!plugin->runtime)
        return -1;
    runtime_route (plugin->runtime, false, "link");
    compose (plugin, openapi);
    plugin->host = host_new (
        plugin->runtime,
        &(child_t){.behaviour = &node_behaviour, .name = "node", .args = &plugin->node}, error);
    return plugin->host ? 0 : -1;
}

nexus_plugin_t *nexus_plugin_new (const char *key_file, nexus_error_t *error)
{
    nexus_plugin_t *self = memory_new (sizeof (*self));
    pthread_condattr_t attributes;
    arena_init (&self->arena, 0, NULL, 0);
    self->last = &self->first;
    pthread_mutex_init (&self->lock, NULL);
    pthread_condattr_init (&attributes);
    pthread_condattr_setclock (&attributes, CLOCK_MONOTONIC);
    pthread_cond_init (&self->changed, &attributes);
    pthread_condattr_destroy (&attributes);
    if (read_key_file (self, key_file, error))
        nexus_plugin_destroy (&self);
    return self;
}

const char *nexus_plugin_name (const nexus_plugin_t *plugin)
{
    return plugin->file.name;
}

/*  After an orderly stop, the end of a connection must not overtake the last answers. */
static void await_delivery (nexus_plugin_t *self)
{
    enum { DELIVERY_MS = 3000 };
    const address_t to = address_local ("plugin", 0);
    nexus_error_t error;
    pthread_mutex_lock (&self->lock);
    const bool waits = self->host && self->has_left && !self->ended;
    pthread_mutex_unlock (&self->lock);
    message_t *reply = waits ? runtime_call (self->runtime, &to, &plugin_stop_record,
                                             &(plugin_stop_t){.now = true}, DELIVERY_MS, &error)
                             : NULL;
    message_release (&reply);
}

void nexus_plugin_destroy (nexus_plugin_t **plugin_p)
{
    nexus_plugin_t *self = *plugin_p;
    if (!self)
        return;
    *plugin_p = NULL;
    await_delivery (self);
    zactor_destroy (&self->host);
    runtime_destroy (&self->runtime);
    for (waiting_t *request; (request = pop (self));)
        free_request (request);
    if (self->keyring)
        keyring_release (&self->keyring);
    log_destroy (&self->log);
    keypair_wipe (&self->key);
    explicit_bzero (&self->file.secret_key, sizeof (self->file.secret_key));
    pthread_cond_destroy (&self->changed);
    pthread_mutex_destroy (&self->lock);
    arena_reset (&self->arena);
    free (self);
}
