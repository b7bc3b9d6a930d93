/*  nexus_plugin.h - adds endpoints to the API, in C

    A plugin adds endpoints to the API of a cluster (docs/api/plugins.md). `nexus plugin run
    ./greeting.so` loads a shared object that has the function nexus_plugin_v1. The shared object
    needs no library of Nexus:

        static void greet (const nexus_request_t *request, nexus_response_t *response)
        {
            response->type = "application/json";
            response->body = "{\"say\": \"hello\"}";
            response->size = 16;
        }

        static const nexus_endpoint_t endpoints[] = {
            {"GET", "/api/v1/custom/greeting", "greet", "Say hello", greet},
        };

        const nexus_plugin_v1_t *nexus_plugin_v1 (void)
        {
            static const nexus_plugin_v1_t plugin = {endpoints, 1};
            return &plugin;
        }

    Programs that link with libnexus can also use nexus_plugin_new (nexus.h).
*/
#ifndef NEXUS_PLUGIN_H
#define NEXUS_PLUGIN_H

#include <stddef.h>

#ifdef __cplusplus
extern "C" {
#endif

typedef struct {
    const char *name;
    const char *value;
} nexus_pair_t;

/*  A request of a client. All texts are UTF-8, and end with a NUL. */
typedef struct {
    const char *method;    /* "POST" */
    const char *path;      /* decoded */
    const char *operation; /* the name of the endpoint that the path belongs to */
    const char *user;      /* the name of the caller */
    const char *role;      /* what it may do: "viewer", "admin" ... */
    const char *address;   /* its IP address */
    const nexus_pair_t *query;
    size_t query_count;
    const nexus_pair_t *headers; /* names in lower case */
    size_t header_count;
    const void *body;
    size_t size;
} nexus_request_t;

/*  The answer to it. All zero is an empty answer with the status 200. */
typedef struct {
    int status;       /* 200 to 599; 0: 200 */
    const char *type; /* the media type of the body; NULL: none */
    const nexus_pair_t *headers;
    size_t header_count;
    const void *body; /* at most 1 MiB */
    size_t size;
    const char *problem; /* instead of a body: what was wrong. status must be 400 or more */
    /*  Releases what the response points to, when it has been sent. May be NULL. */
    void (*release) (void *context);
    void *context;
} nexus_response_t;

typedef struct {
    const char *method;  /* GET, POST, PUT, PATCH or DELETE */
    const char *path;    /* "/api/v1/custom/shop/items/{id}"; {path...} also matches slashes */
    const char *name;    /* letters, digits and "_" */
    const char *summary; /* one sentence */
    /*  Answers a request. Must be thread-safe if the plugin runs with --threads. */
    void (*serve) (const nexus_request_t *request, nexus_response_t *response);
    const char *role;  /* which callers need; NULL: "viewer" for GET, else "admin" */
    const char *input; /* JSON schema of the request's body; NULL: any JSON, none for GET */
} nexus_endpoint_t;

typedef struct {
    const nexus_endpoint_t *endpoints;
    size_t count;
} nexus_plugin_v1_t;

/*  The entry point of a shared object. Returns what must stay valid until the process ends, or NULL
    if the plugin cannot start. A later version of this interface has a function with another
    name. */
__attribute__ ((visibility ("default"))) const nexus_plugin_v1_t *nexus_plugin_v1 (void);

#ifdef __cplusplus
}
#endif

#endif
