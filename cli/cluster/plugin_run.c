/*  plugin_run - nexus plugin run: serves a Python application or a shared object as a plugin */
#include "actors/node/program_dir.h"
#include "actors/protocol/messages/plugin.h"
#include "cli/common/command.h"
#include "nexus.h"

#include <ctype.h>
#include <dlfcn.h>
#include <errno.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sysexits.h>
#include <unistd.h>

enum { THREADS_MAX = 64 };

static const option_t run_options[] = {
    {"key", 'k', "FILE", .required = true, .doc = "Use the key in FILE (nexus plugin add)."},
    {"threads", 0, "N", .def = "1", .min = 1, .max = THREADS_MAX,
     .doc = "Answer N requests at the same time. Only for a shared object."},
    {0},
};

/*  ---- Python ------------------------------------------------------------------------------ */

/*  Replaces this process by the Python interpreter. Returns only if that fails. */
static int run_python (const char *target, const char *key)
{
    nexus_error_t error;
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    const char *package = program_dir_find_python (program_dir_find (&arena), &arena);
    const char *before = getenv ("PYTHONPATH");
    if (package)
        setenv ("PYTHONPATH",
                before && *before ? arena_printf (&arena, "%s:%s", package, before) : package, 1);
    execlp ("python3", "python3", "-m", "nexus.plugin", target, key, (char *)NULL);
    nexus_error_set (&error, NEXUS_IO, "cannot run python3: %s", strerror (errno));
    arena_reset (&arena);
    return command_fail (&error);
}

/*  ---- shared objects ------------------------------------------------------------------------ */

static const nexus_plugin_v1_t *load (const char *path, nexus_error_t *error)
{
    void *library = dlopen (path, RTLD_NOW | RTLD_LOCAL);
    if (!library) {
        nexus_error_set (error, NEXUS_INVALID, "cannot load the plugin: %s", dlerror ());
        return NULL;
    }
    const nexus_plugin_v1_t *(*enter) (void);
    *(void **)&enter = dlsym (library, "nexus_plugin_v1");
    const nexus_plugin_v1_t *plugin = enter ? enter () : NULL;
    if (!plugin)
        nexus_error_set (error, NEXUS_INVALID,
                         enter ? "%s: nexus_plugin_v1 returned NULL: the plugin cannot start"
                               : "%s has no function nexus_plugin_v1 (nexus_plugin.h)",
                         path);
    return plugin;
}

static json_t *describe_endpoint (const nexus_endpoint_t *endpoint)
{
    json_t *self = json_pack ("{s:s,s:s*,s:s*,s:{s:{s:s}}}", "operationId", endpoint->name,
                              "summary", endpoint->summary, "x-nexus-role", endpoint->role,
                              "responses", "200", "description", "The answer");
    json_t *schema = endpoint->input ? json_loads (endpoint->input, 0, NULL) : json_object ();
    if (endpoint->input || strcmp (endpoint->method, "GET") != 0)
        json_object_set_new (self, "requestBody",
                             json_pack ("{s:{s:{s:o}}}", "content", "application/json", "schema",
                                        schema ? schema : json_object ()));
    else
        json_decref (schema);
    return self;
}

/*  Returns the OpenAPI document of the endpoints. */
static char *describe (const nexus_plugin_v1_t *plugin)
{
    json_t *paths = json_object ();
    for (size_t i = 0; i < plugin->count; i++) {
        const nexus_endpoint_t *endpoint = &plugin->endpoints[i];
        char method[8] = "";
        for (size_t k = 0; endpoint->method[k] && k + 1 < sizeof (method); k++)
            method[k] = (char)tolower ((unsigned char)endpoint->method[k]);
        if (!json_object_get (paths, endpoint->path))
            json_object_set_new (paths, endpoint->path, json_object ());
        json_object_set_new (json_object_get (paths, endpoint->path), method,
                             describe_endpoint (endpoint));
    }
    json_t *document = json_pack ("{s:o}", "paths", paths);
    char *text = json_dumps (document, JSON_COMPACT);
    json_decref (document);
    return text;
}

typedef struct {
    const nexus_plugin_v1_t *plugin;
    nexus_plugin_t *node;
} server_t;

static const nexus_endpoint_t *find_endpoint (const nexus_plugin_v1_t *plugin,
                                              const nexus_request_t *request)
{
    for (size_t i = 0; i < plugin->count; i++)
        if (strcmp (plugin->endpoints[i].name, request->operation) == 0)
            return &plugin->endpoints[i];
    return NULL;
}

/*  Answers requests until the plugin is stopped, or the masters refuse it. */
static void *serve (void *argument)
{
    const server_t *self = argument;
    nexus_error_t error;
    nexus_request_t *request;
    while ((request = nexus_plugin_receive (self->node, -1, &error))) {
        const nexus_endpoint_t *endpoint = find_endpoint (self->plugin, request);
        nexus_response_t response = {.status = 0};
        if (endpoint)
            endpoint->serve (request, &response);
        else
            response = (nexus_response_t){.status = 404, .problem = "there is no such endpoint"};
        if (nexus_plugin_answer (self->node, &request, &response, &error))
            command_fail (&error);
        if (response.release)
            response.release (response.context);
    }
    if (error.code == NEXUS_CANCELLED)
        return NULL;
    command_fail (&error);
    exit (nexus_code_exit (error.code)); /* the other threads may be in the plugin's code */
}

static int run_shared_object (const char *path, const char *key, size_t threads)
{
    nexus_error_t error;
    sigset_t signals; /* the threads that are created later block them, too */
    sigemptyset (&signals);
    sigaddset (&signals, SIGINT);
    sigaddset (&signals, SIGTERM);
    pthread_sigmask (SIG_BLOCK, &signals, NULL);
    server_t self = {.plugin = load (path, &error)};
    self.node = self.plugin ? nexus_plugin_new (key, &error) : NULL;
    if (!self.node)
        return command_fail (&error);
    char *document = describe (self.plugin);
    int rc = nexus_plugin_start (self.node, document, &error);
    free (document);
    if (rc) {
        nexus_plugin_destroy (&self.node);
        return command_fail (&error);
    }
    pthread_t serving[THREADS_MAX];
    for (size_t i = 0; i < threads; i++)
        pthread_create (&serving[i], NULL, serve, &self);
    int number;
    sigwait (&signals, &number);
    nexus_plugin_stop (self.node);
    for (size_t i = 0; i < threads; i++)
        pthread_join (serving[i], NULL);
    nexus_plugin_destroy (&self.node);
    return 0;
}

static int run_run (options_t *options)
{
    const char *target = options_argument (options, 0), *key = options_text (options, "key");
    const char *ending = strrchr (target, '.');
    if (ending && strcmp (ending, ".so") == 0)
        return run_shared_object (target, key, options_number (options, "threads"));
    if (!strchr (target, ':'))
        return command_fail_usage (
            "TARGET: expected MODULE:NAME of a Python application (trigger:router), or the path of "
            "a shared object (./greeting.so)");
    return run_python (target, key);
}

const command_t command_plugin_run = {
    .name = "plugin run",
    .arguments = "TARGET",
    .summary = "Run a plugin",
    .details =
        "TARGET is MODULE:NAME of a FastAPI router or of any ASGI application in Python, or\n"
        "the path of a shared object (nexus_plugin.h). The plugin runs until it is stopped,\n"
        "or until the masters refuse it.",
    .example = "nexus plugin run trigger:router --key plugin.key\n"
               "nexus plugin run ./greeting.so --key plugin.key",
    .options = run_options,
    .run = run_run,
};
