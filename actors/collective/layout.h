/*  layout - the members of a communicator, and which of them share a worker

    A *member* is an index into the communicator's list of ranks. A *host* is a worker that has
    members; hosts are numbered in the order of their first members.
*/
#pragma once

#include "actors/protocol/messages/cluster.h"

#define LAYOUT_NONE SIZE_MAX

typedef struct {
    size_t count;    /* of members */
    size_t self;     /* the member that this process is */
    size_t *ranks;   /* by member: its rank in the job */
    size_t *others;  /* the ranks of the other members */
    size_t *members; /* by rank: its member, or LAYOUT_NONE */
    size_t world;    /* ranks in the job */
    size_t host_count;
    size_t *hosts;   /* by member: its host */
    size_t *by_host; /* the members of host 0, then those of host 1 ... */
    size_t *firsts;  /* by host: where its members begin in by_host; one more for the end */
    uint64_t digest; /* of hosts */
} layout_t;

/*  ranks are different ranks of the view, and contain self_rank. */
void layout_init (layout_t *self, const group_view_t *view, const int64_t *ranks, size_t count,
                  size_t self_rank);
void layout_free (layout_t *self);

/*  Returns at how many sites the members run. */
size_t layout_count_sites (const layout_t *self, const group_view_t *view);
/*  Returns the number of members on a host. */
size_t layout_count_on (const layout_t *self, size_t host);
/*  Returns the member of a host with this index, modulo their number. */
size_t layout_member_on (const layout_t *self, size_t host, size_t index);
