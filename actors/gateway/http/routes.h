/*  routes - which HTTP request calls which operation, and how it carries the input and the output

    The row of an operation has its method and path (actors/gateway/api/operations.c). The fields of
    the input come from the path, and the others from the query (GET) or from the body. The output
    is the body of the response, as JSON. routes.c lists the operations that differ from this.
*/
#pragma once

#include "actors/gateway/api/operations.h"

enum {
    ROUTE_ARGUMENTS_MAX = 2,
    ROUTE_ARGUMENT_SIZE = 512,
    ROUTE_FIELDS_MAX = 64,
    ROUTE_HEADERS_MAX = 4
};

/*  The values of the {...} parts of a path, in order. */
typedef struct {
    char items[ROUTE_ARGUMENTS_MAX][ROUTE_ARGUMENT_SIZE];
} route_arguments_t;

/*  Another media type of the response, which the client chooses with Accept. */
typedef struct {
    const char *accept;
    const char *media_type;
    const char *field; /* of the input: set to true if the client chooses it */
} route_choice_t;

/*  A header of the response that contains a field of the output. */
typedef struct {
    const char *name;
    const char *field;
    const char *format; /* with one %s */
    const char *doc;    /* NULL: not in the description */
} route_header_t;

/*  How HTTP carries an operation. */
typedef struct {
    const char *operation;
    const char *media_type; /* of the response */
    const char
        *request_field; /* of the input: the request's body. NULL: the body is JSON or YAML */
    const char *response_field; /* of the output: the response's body. NULL: the body is JSON */
    route_choice_t choice;
    route_header_t headers[ROUTE_HEADERS_MAX];
    bool download; /* see download.h */
} route_form_t;

typedef struct {
    const operation_t *operation;
    const route_form_t *form;
    char method[8];
    const char *path;           /* "/api/v1/jobs/{job_id}" */
    int status;                 /* of a success */
    const record_t *parameters; /* the input's fields in the query or the body; NULL: none */
    bool if_match;              /* If-Match sets the input's fields compare and version */
    record_t subset;            /* parameters, if they are not the whole input */
    record_field_t fields[ROUTE_FIELDS_MAX];
} route_t;

/*  Returns operation i that has a route, or NULL after the last one. The list includes the page
    that describes the API. */
const operation_t *routes_operation (size_t i);

/*  Fills in the route of an operation. *self must not move in memory. */
void route_init (route_t *self, const operation_t *operation);

/*  Returns whether path matches the template. Fills in arguments if it is not NULL. */
bool route_match (const char *path_template, const char *path, route_arguments_t *arguments);

/*  Returns the operation for a request; HEAD finds the operation of GET. Returns NULL if no
    operation matches. Then ret_allow (may be NULL) lists the methods of the path ("GET, POST"),
    or is empty if the path does not exist. */
const operation_t *routes_find (const char *method, const char *path, route_arguments_t *arguments,
                                char ret_allow[64]);

/*  Returns a field of the record, or NULL. Both may be NULL. */
const record_field_t *route_field (const record_t *record, const char *name);
