/*  plugin - a shared object for `nexus plugin run`, which greets its caller */
#include <nexus_plugin.h>

#include <stdio.h>

static void greet (const nexus_request_t *request, nexus_response_t *response)
{
    static char text[256];
    int size = snprintf (text, sizeof text, "{\"hello\": \"%.63s\", \"by\": \"%.10s\"}\n",
                         request->user, request->method);
    *response = (nexus_response_t){.type = "application/json", .body = text, .size = (size_t)size};
}

const nexus_plugin_v1_t *nexus_plugin_v1 (void)
{
    static const nexus_endpoint_t endpoints[] = {
        {"GET", "/api/v1/custom/greeting", "greet", "Say hello", greet, "viewer", NULL},
    };
    static const nexus_plugin_v1_t plugin = {endpoints, 1};
    return &plugin;
}
