/*  position - what the ranks of an elastic job have done

    Coordinators and ranks each have a copy. Within a timeline it only grows, so copies can be joined in
    any order. A higher timeline replaces a lower one. All zero is the position before the first
    timeline. Pure functions.
*/
#pragma once

#include "actors/aggregator/coordinator/intervals.h"
#include "actors/protocol/messages/coordination.h"

typedef struct {
    group_counters_t counters;
    pass_opening_t opening; /* owns its note */
    intervals_t done, trained;
} position_t;

/*  Returns the place of a batch. */
static inline uint64_t position_place (uint64_t pass, uint64_t batch)
{
    return (pass << COORDINATION_PASS_SHIFT) + batch;
}

void position_free (position_t *self);
/*  Replaces an opening by a copy of another one, with its note. */
void position_copy_opening (pass_opening_t *self, const pass_opening_t *other);

/*  Returns the timeline; 0 if there is none, or it is lost. */
uint64_t position_timeline (const position_t *self);
/*  Returns whether a pass has begun and not ended. */
bool position_is_open (const position_t *self);
/*  Returns whether that pass has leases. */
bool position_has_leases (const position_t *self);
/*  Returns whether a pass has ended with a closing cycle, and the next pass has not begun. */
bool position_is_between_passes (const position_t *self);
/*  Returns whether the result of that cycle is final: a rank may have ended its training with it. */
bool position_is_sealed (const position_t *self);
uint64_t position_progress (const position_t *self);
/*  Returns the leased batches that count for the progress, and are not merged. */
uint64_t position_count_unmerged (const position_t *self);

/*  Adds places that a rank has trained. */
void position_add_trained (position_t *self, const intervals_t *places);
/*  Adds places that a rank has merged. */
void position_add_merged (position_t *self, const intervals_t *places);
/*  Ends all passes below this one. If they are cut short, their untrained batches are skipped. */
void position_end_passes (position_t *self, uint64_t passes, bool is_cut_short);

/*  Returns whether a received position is well formed. */
bool position_is_valid (const group_position_t *other);
/*  Adds what a valid position knows, except its pace. */
void position_join (position_t *self, const group_position_t *other);
/*  Returns the record to send. It borrows the note, and has its sets in the arena. */
group_position_t position_encode (const position_t *self, bool with_sets, bool with_note,
                                  arena_t *arena);

/*  Replaces the buffer's content by the position, for a checkpoint. */
void position_save (const position_t *self, buffer_t *saved);
/*  Reads such bytes into an empty position. Only merged batches count as trained then. */
int position_restore (position_t *self, const void *saved, size_t size, nexus_error_t *error);
