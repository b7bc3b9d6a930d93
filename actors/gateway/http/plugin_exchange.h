/*  plugin_exchange - passes an HTTP request on to a plugin, and the answer back

    Plugins serve the paths below PLUGIN_PATHS (actors/protocol/messages/plugin.h). The actor "plugins" finds
    the plugin and checks the role of the caller. A plugin never gets the credentials of the
    caller, such as its token. Only harmless headers of its answer are passed on.
*/
#pragma once

#include "actors/gateway/http/exchange.h"
#include "actors/gateway/http/parser.h"
#include "actors/protocol/messages/plugin.h"

/*  Returns whether plugins serve this path. */
bool plugin_exchange_takes (const char *path);

/*  Copies the headers that a plugin may see, with names in lower case. items has room for
    HTTP_HEADERS_MAX. */
void plugin_exchange_keep_headers (const http_head_t *head, arena_t *arena, record_pair_t *items,
                                   record_map_t *ret_headers);

/*  Work as http_exchange_begin and http_exchange_end. */
bool plugin_exchange_begin (http_exchange_t *self);
void plugin_exchange_end (http_exchange_t *self, const plugin_answer_t *answer);
