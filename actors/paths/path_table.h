/*  path_table - shows the paths of a worker: in replies, to its agent, and as metrics */
#pragma once

#include "actors/protocol/messages/cluster.h"
#include "transport/paths/detour.h"

/*  What was shown last. All zero: nothing. */
typedef struct {
    arena_t arena;
    path_list_t paths;
} path_table_t;

/*  Lists the paths to the hosts of a view; with NULL, to all peers. */
path_list_t path_table_list (const directory_t *directory, detours_t *detours,
                             const group_view_t *view, int64_t now_ns, arena_t *arena);

/*  Sets the metrics, and tells "agent" if the peers without a path or the reasons have changed. */
void path_table_update (path_table_t *self, context_t *ctx, const directory_t *directory,
                        detours_t *detours);
void path_table_clear (path_table_t *self);
