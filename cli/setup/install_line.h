/*  install_line - the line of shell that makes a machine a worker (actors/gateway/install) */
#pragma once

#include "cli/client/client.h"

#include <stdio.h>

/*  Asks a master, and returns the line without a token; or NULL if that master has no portable build. url: where
    new machines reach that master; NULL: where it says. The line is in the arena. */
const char *install_line_make (client_t *client, const char *url, arena_t *arena);

/*  Prints the line with this token; if line is NULL, how to get one. dir: that of the master, or NULL. */
void install_line_print (FILE *stream, const char *line, const char *token, const char *dir);
