/*  assignment_change - an assignment whose views have only what has changed. Ids: 1090. */
#pragma once

#include "actors/protocol/messages/cluster.h"

/* clang-format off */

/*  From "scheduler" on the leader to "agent". It fits base and each later assignment, which all have the
    same groups. So a lost or repeated one does no harm. */
#define ASSIGNMENT_CHANGE(F) \
    F (UINT, base, _, .since = 4, .doc = "Version of an assignment that the worker has reported.") \
    F (RECORD, assignment, assignment, .since = 4, .doc = "The new one. A view may lack members that have not changed since base, and hosts that none of its members and shards names.")
RECORD_DECLARE (assignment_change, ASSIGNMENT_CHANGE)

/* clang-format on */

/*  Makes the complete assignment, which points into both arguments and the arena. Returns false if the
    change does not fit the old one, or the arena is full. */
bool assignment_change_apply (const assignment_change_t *self, const assignment_t *old,
                              arena_t *arena, assignment_t *ret_assignment);

/*  The hosts of a view, by key. */
typedef struct {
    const group_host_t **items;
    size_t count;
} host_index_t;

/*  The view must outlive the index. The caller frees its items. */
host_index_t host_index_make (const group_view_t *view);
/*  Returns NULL if the view has no such host. */
const group_host_t *host_index_find (const host_index_t *self, const record_key_t *node);
