/*  protection_text - says how a worker protects jobs and its machine */
#pragma once

#include "actors/protocol/messages/cluster.h"
#include "actors/protocol/messages/worker_terms.h"

#include <stdio.h>

/*  Returns one word for a table, in the arena: "landlock,isolated,paused". */
const char *protection_text_short (const protection_t *protection, arena_t *arena);
/*  Returns what its sandbox does, in the arena. */
const char *protection_text_long (const protection_t *protection, arena_t *arena);
/*  Prints the lines of nexus worker show. */
void protection_text_print (FILE *file, const worker_t *worker);
/*  Prints the lines that follow those. */
void protection_text_print_terms (FILE *file, const worker_terms_t *terms);
/*  Each prints one of these lines. */
void protection_text_print_users (FILE *file, const record_strings_t *users);
void protection_text_print_sessions (FILE *file, bool no_exec, bool no_forward);
