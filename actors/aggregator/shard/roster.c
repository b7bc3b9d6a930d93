/*  roster - the members of a group at one shard or relay */
#include "actors/aggregator/shard/roster.h"

#include "runtime/memory.h"

#include <stdlib.h>

const roster_t *roster_new (const group_view_t *view, size_t part, const relay_t *relay,
                            size_t ranks)
{
    size_t known = view->members.count, room = ranks > known ? ranks : known;
    roster_t *self = memory_new (sizeof (*self) + room * sizeof (member_t));
    *self = (roster_t){
        .references = 1, .ranks = ranks, .has_all_ranks = true, .is_elastic = view->min_ranks};
    level_t *level = level_new (view);
    level_list_members (level, part, relay, self->members);
    level_destroy (&level);
    /*  A relay may also have ranks outside of the group. They do not keep it running here. */
    for (size_t rank = 0; rank < ranks; rank++) {
        member_t *member = &self->members[rank];
        bool has_ended = rank >= known || view->members.items[rank].done;
        member->done = member->exists;
        if (rank >= known)
            member->included_by = LEVEL_NONE;
        if (member->included_by != LEVEL_NONE)
            self->members[member->included_by].done &= has_ended;
        else if (relay->kind)
            self->has_all_ranks = false;
        self->ended += has_ended;
    }
    return self;
}

const roster_t *roster_retain (const roster_t *self)
{
    ((roster_t *)(uintptr_t)self)->references++;
    return self;
}

void roster_release (const roster_t **self_p)
{
    roster_t *self = (roster_t *)(uintptr_t)*self_p;
    *self_p = NULL;
    if (self && !--self->references)
        free (self);
}

bool roster_is_replaced (const roster_t *before, const roster_t *now, size_t member)
{
    if (member >= before->ranks || !before->members[member].exists)
        return false;
    if (member >= now->ranks || !now->members[member].exists)
        return true;
    const member_t *was = &before->members[member], *is = &now->members[member];
    return !is->done &&
           (is->incarnation != was->incarnation || !record_key_equal (&is->key, &was->key));
}
