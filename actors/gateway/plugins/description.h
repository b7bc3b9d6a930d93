/*  description - the operations of a plugin, read from the OpenAPI document that it registers

    The document comes from the plugin, so nothing in it is trusted. Only known members of an
    operation are copied: a "servers" member, for example, could send clients with their tokens to
    another server. The size of the copy is limited.
*/
#pragma once

#include "actors/protocol/messages/plugin.h"

enum { PLUGIN_OPERATIONS_MAX = 256 };

typedef struct {
    const char *method; /* "POST" */
    const char *path;   /* "/api/v1/custom/jobs/{id}" */
    const char *name;   /* the operationId in the plugin's document */
    api_role_t role;    /* which the caller needs */
} plugin_operation_t;

/*  All zero: no operations. */
typedef struct {
    plugin_operation_t *operations;
    size_t count;
    /*  Members of an OpenAPI document. The names of the schemas begin with the plugin's. */
    json_t *paths, *schemas;
    arena_t arena;
} plugin_description_t;

/*  Reads the document of the plugin with this name. Returns -1 with an error that names what is
    wrong; then *self is empty. */
int plugin_description_read (plugin_description_t *self, const char *plugin,
                             const record_bytes_t *document, nexus_error_t *error);
void plugin_description_free (plugin_description_t *self);

/*  Returns the operation for a request. HEAD finds the operation of GET. *ret_role is the role that
    the caller needs: the highest one of all operations that match. Returns NULL if no operation
    matches; *ret_path_exists says whether one with another method does. */
const plugin_operation_t *plugin_description_find (const plugin_description_t *self,
                                                   const char *method, const char *path,
                                                   api_role_t *ret_role, bool *ret_path_exists);

/*  Returns the size of the part of a path that belongs to one plugin: of "/api/v1/custom/shop" in
    "/api/v1/custom/shop/items". */
size_t plugin_path_part (const char *path);
