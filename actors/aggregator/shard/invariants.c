/*  invariants - what holds after each step of a shard */
#include "actors/aggregator/shard/invariants.h"

#include <assert.h>
#include <stdio.h>

void invariants_check (const part_t *part)
{
    const store_t *store = &part->store;
    assert (part->roster->ranks == part->view.members.count && store->ranks == part->roster->ranks);
    assert (!store->keeps_steps);
    assert (store->collectives <= store->count && store->count <= store->buckets.count);
    assert (store->quota.bytes >= store->count * sizeof (series_t));
    assert (store->count || store->quota.bytes == store->merged_bytes);
    assert (part->up.peers.count == 1);
    assert (part->up.count || !part->up.bytes);
}

/*  The roster of a round must show the processes of the current view. */
static const char *check_roster (const part_t *part, const roster_t *roster)
{
    for (size_t i = 0; roster && i < roster->ranks; i++) {
        const member_t *member = &roster->members[i];
        const member_t *now = i < part->roster->ranks ? &part->roster->members[i] : &(member_t){0};
        if (member->exists != now->exists || member->incarnation != now->incarnation ||
            !record_key_equal (&member->key, &now->key))
            return "a round has the roster of an older view";
    }
    return NULL;
}

static const char *check_step (const part_t *part, const shard_role_t *role, const void *state,
                               series_t *series, step_t *step)
{
    round_t *round;
    const char *violated = NULL;
    for (size_t local = 0; !violated && (round = step_next_round (step, &local)); local++) {
        violated = check_roster (part, round->roster);
        if (!violated)
            violated = role->check_round (state, &(place_t){series, step, local, round});
    }
    return violated;
}

void invariants_check_all (const part_t *part, const shard_role_t *role, const void *state)
{
    const char *violated = store_check (&part->store);
    if (!violated)
        violated = givers_check (&part->givers);
    if (!violated && role->check)
        violated = role->check (state);
    STORE_EACH_SERIES (series, &part->store)
        for (size_t s = 0; !violated && s < series->step_count; s++)
            violated = check_step (part, role, state, series, series->steps[s]);
    if (violated)
        fprintf (stderr, "shard %llu of job %s: %s\n", (unsigned long long)part->index,
                 part->job_id, violated);
    assert (!violated);
}
