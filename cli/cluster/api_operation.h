/*  api_operation - an operation of the API, as the cluster's OpenAPI document describes it

    nexus api knows no operation by itself. It learns them from the document, so it also works with
    operations that are newer than this program. Pure functions on the document.
*/
#pragma once

#include "cli/common/options.h"
#include "runtime/arena.h"
#include "runtime/buffer.h"

#include <jansson.h>

typedef struct {
    char name[96];    /* submit-job */
    char method[8];   /* POST */
    const char *path; /* /api/v1/jobs/{job_id}: arguments of the command */
    const char *summary;
    const json_t *document, *description; /* all texts belong to the document */
    const json_t *fields;  /* schemas of the body's fields by name; NULL: it has none */
    const char *body_type; /* media type of the body; NULL: there is none */
    bool returns_json;
} api_operation_t;

/*  Reads operation i. Returns false if there are not so many. */
bool api_operation_read (const json_t *document, size_t i, api_operation_t *ret_operation);

/*  Returns the command's arguments: "JOB_ID". */
const char *api_operation_arguments (const api_operation_t *self, arena_t *arena);
/*  Returns a table of options: query parameters, fields of the body, --file; then those in `more`,
    which end with an empty one. */
const option_t *api_operation_options (const api_operation_t *self, const option_t *more,
                                       arena_t *arena);

/*  Appends the path with its arguments and the query, and a NUL. */
int api_operation_write_path (const api_operation_t *self, const options_t *options, buffer_t *out,
                              nexus_error_t *error);
/*  Returns the fields of the body that the options contain, or NULL if there are none. The caller
    frees them with json_decref. */
json_t *api_operation_body (const api_operation_t *self, const options_t *options);
