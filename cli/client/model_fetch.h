/*  model_fetch - fills the part of one file of a model, and checks all of it against the masters */
#pragma once

#include "cli/client/client.h"
#include "cli/client/model_part.h"

/*  Reads what the model of a query consists of. The memory is in the arena. */
int model_fetch_contents (client_t *client, const model_file_query_t *query, arena_t *arena,
                          model_contents_t *ret_contents, nexus_error_t *error);

/*  Continues the part if it is of the file that the query names. Afterwards it reads the part from the
    disk, and fetches each range again whose checksum is wrong. */
int model_fetch_file (client_t *client, const model_file_query_t *query, model_part_file_t *part,
                      nexus_error_t *error);
