/*  rank_view - names the workers in a group's view by keys that a rank can dial

    A rank knows its own worker by the key in its task file, which is the worker's key at its start.
*/
#pragma once

#include "actors/protocol/messages/cluster.h"

typedef struct {
    record_key_t node;    /* the ID of this worker */
    record_key_t key;     /* that it shows to its ranks; zero: its ID */
    const char *endpoint; /* where its lane does that; NULL: at its usual endpoint */
} rank_host_t;

/*  Returns the view for a rank of this worker. It borrows the texts of both arguments. */
group_view_t rank_view_make (const group_view_t *view, const rank_host_t *own);
void rank_view_free (group_view_t *self);
