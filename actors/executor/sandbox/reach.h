/*  reach - tells the owner of a machine what jobs can read and write there */
#pragma once

#include "actors/executor/sandbox/view.h"
#include "actors/protocol/messages/cluster.h"
#include "runtime/buffer.h"

#define REACH_FILE "reach.txt" /* in the worker's directory; it has this text */

/*  Appends a table, and the gaps. view: that of isolated tasks. hides: also other tasks lack its hidden
    entries. user: the one that tasks run as. */
void reach_describe (const view_t *view, const protection_t *protection, bool hides,
                     const char *user, buffer_t *out);
