/*  large_view - the view of a large elastic job, and what has changed in it

    The leader looks at all ranks once for each change of the job. What a worker needs of the result then
    costs little. A *serial* counts the changes of all large views.

    Pure functions.
*/
#pragma once

#include "actors/protocol/messages/assignment_change.h"
#include "runtime/array.h"

enum { LARGE_VIEW_HOSTS = 33 }; /* of an elastic job, at least */

typedef struct {
    uint64_t hash;   /* of the member and its host */
    uint64_t serial; /* of its last change */
} large_rank_t;

typedef struct {
    uint64_t hash;
    uint64_t serial; /* of the last change of one of its ranks */
    uint64_t urgent; /* see large_view_urgent */
    size_t site;
    bool has_shard, collects;
} large_host_t;

/*  All zero: no view yet. */
typedef struct {
    group_view_t view;
    uint64_t digest;            /* of all of it */
    ARRAY (large_rank_t) ranks; /* as view.members */
    ARRAY (large_host_t) hosts; /* as view.hosts */
    host_index_t index;
} large_view_t;

/*  Takes the job's next view, whose memory must stay valid until the next call. serial is higher than before. */
void large_view_set (large_view_t *self, const group_view_t *view, uint64_t serial);
void large_view_free (large_view_t *self);

/*  Returns a digest of what this worker must learn at once. A worker with an aggregator needs all. Another one
    needs its own ranks, the aggregators, and the collectors of its site; a collector also the ranks of its site. */
uint64_t large_view_urgent (const large_view_t *self, const record_key_t *worker);
/*  Leaves in a copy of the view what a worker lacks that has the view of this serial, as an assignment_change
    has it. If the arena is full, the copy stays complete. */
void large_view_trim (const large_view_t *self, uint64_t serial, arena_t *arena, group_view_t *copy);
