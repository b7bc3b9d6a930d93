#include "actors/aggregator/coordinator/position.h"

#include "runtime/planted.h"

enum { SAVED_VERSION = 1 };

void position_free (position_t *self)
{
    free ((void *)self->opening.note.data);
    array_free (&self->done);
    array_free (&self->trained);
    *self = (position_t){0};
}

void position_copy_opening (pass_opening_t *self, const pass_opening_t *other)
{
    const size_t size = other->note.size;
    const uint8_t *note = size ? memcpy (memory_new (size), other->note.data, size) : NULL;
    free ((void *)self->note.data);
    *self = *other;
    self->note.data = note;
}

uint64_t position_timeline (const position_t *self)
{
    return self->counters.timeline > self->counters.lost ? self->counters.timeline : 0;
}

bool position_is_open (const position_t *self)
{
    return self->opening.begun > self->counters.passes;
}

bool position_has_leases (const position_t *self)
{
    return position_is_open (self) && self->opening.batches;
}

bool position_is_between_passes (const position_t *self)
{
    return !position_is_open (self) && self->counters.closing;
}

bool position_is_sealed (const position_t *self)
{
    return position_is_between_passes (self) && self->counters.sealed >= self->counters.closing;
}

uint64_t position_progress (const position_t *self)
{
    return self->counters.before + self->counters.pass_progress;
}

uint64_t position_count_unmerged (const position_t *self)
{
    const uint64_t first = position_place (self->counters.passes, 0);
    const uint64_t trained = first + intervals_size (&self->trained);
    const uint64_t merged = intervals_size_within (&self->done, 0, first + COORDINATION_BATCHES_MAX);
    return trained - least_of (trained, merged);
}

/*  ---- changes -------------------------------------------------------------------------------- */

/*  Keeps the sets within their limits. A forgotten batch is trained again. */
static void limit_sets (position_t *self)
{
    self->done.count = least_of (self->done.count, COORDINATION_GROUP_RANGES_MAX);
    self->trained.count = least_of (self->trained.count, COORDINATION_GROUP_RANGES_MAX);
}

void position_add_trained (position_t *self, const intervals_t *places)
{
    const uint64_t first = position_place (self->counters.passes, 0);
    const uint64_t end = first + COORDINATION_BATCHES_MAX;
    for (size_t i = 0; i < places->count; i++)
        intervals_add (&self->trained, most_of (places->items[i].start, first),
                       least_of (places->items[i].stop, end));
    limit_sets (self);
    self->counters.pass_progress =
        most_of (self->counters.pass_progress, intervals_size (&self->trained));
}

void position_add_merged (position_t *self, const intervals_t *places)
{
    intervals_unite (&self->done, places);
    position_add_trained (self, places);
}

void position_end_passes (position_t *self, uint64_t passes, bool is_cut_short)
{
    group_counters_t *counters = &self->counters;
    intervals_t skipped = {0};
    intervals_add (&skipped,
                   position_place (counters->passes, is_cut_short ? 0 : self->opening.batches),
                   position_place (passes, 0));
    intervals_subtract (&skipped, &self->trained);
    intervals_unite (&self->done, &skipped);
    array_free (&skipped);
    counters->before = least_of (position_progress (self), COORDINATION_COUNT_MAX);
    counters->pass_progress = self->trained.count = 0;
    counters->passes = passes;
    limit_sets (self);
}

/*  ---- copies --------------------------------------------------------------------------------- */

bool position_is_valid (const group_position_t *other)
{
    return intervals_are_valid (&other->done) && intervals_are_valid (&other->trained) &&
           (other->counters.fragments || !other->counters.timeline);
}

static void join_sets (position_t *self, const group_position_t *other)
{
    intervals_t places = {0};
    if (other->counters.passes > self->counters.passes) {
        self->counters.before = least_of (position_progress (self), COORDINATION_COUNT_MAX);
        self->counters.pass_progress = self->trained.count = 0;
        self->counters.passes = other->counters.passes;
    }
    intervals_decode (&places, &other->done);
    position_add_merged (self, &places);
    intervals_decode (&places, &other->trained);
    position_add_trained (self, &places);
    array_free (&places);
}

void position_join (position_t *self, const group_position_t *other)
{
    group_counters_t *own = &self->counters;
    const group_counters_t *new = &other->counters;
    const uint64_t lost = most_of (own->lost, new->lost);
    if (new->timeline > own->timeline && other->has_sets && other->opening.has_note) {
        position_free (self);
        *own = *new;
    }
    own->lost = lost;
    if (!new->timeline || (new->timeline != own->timeline && !PLANTED (JOIN_ANY_TIMELINE)))
        return;
    if (other->has_sets)
        join_sets (self, other);
    own->batches = most_of (own->batches, new->batches);
    own->late = most_of (own->late, new->late);
    /*  The end of a pass comes only with the sets. Without it, closing rounds would look like ordinary ones. */
    if (new->passes <= own->passes)
        own->opened = PLANTED (ROUNDS_FALL_BACK) ? new->opened : most_of (own->opened, new->opened);
    if (new->passes == own->passes) {
        own->before = most_of (own->before, new->before);
        own->pass_progress = most_of (own->pass_progress, new->pass_progress);
        own->closing = most_of (own->closing, least_of (new->closing, new->opened));
        own->sealed = most_of (own->sealed, least_of (new->sealed, own->closing));
    }
    own->closing = least_of (own->closing, own->opened);
    if (other->opening.has_note && other->opening.begun > self->opening.begun &&
        other->opening.begun <= own->passes + 1)
        position_copy_opening (&self->opening, &other->opening);
}

group_position_t position_encode (const position_t *self, bool with_sets, bool with_note,
                                  arena_t *arena)
{
    const size_t count = with_sets ? COORDINATION_GROUP_RANGES_MAX : 0;
    group_position_t record = {.counters = self->counters,
                               .opening = self->opening,
                               .done = intervals_encode (&self->done, count, arena),
                               .trained = intervals_encode (&self->trained, count, arena)};
    record.has_sets = with_sets && record.done.count == 2 * self->done.count;
    record.opening.has_note = with_note;
    if (!with_note)
        record.opening.note = (record_bytes_t){0};
    return record;
}

/*  ---- checkpoints ---------------------------------------------------------------------------- */

void position_save (const position_t *self, buffer_t *saved)
{
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    saved_position_t record = {SAVED_VERSION, position_encode (self, true, true, &arena)};
    if (!PLANTED (SAVE_UNMERGED))
        record.position.trained.count = 0;
    buffer_clear (saved);
    if (record.position.has_sets)
        record_encode (&saved_position_record, &record, saved);
    arena_reset (&arena);
}

static int decode_saved (const void *saved, size_t size, arena_t *arena, saved_position_t *record,
                         nexus_error_t *error)
{
    nexus_error_t why = {NEXUS_CORRUPT, "its parts do not fit together"};
    const group_position_t *position = &record->position;
    const int rc = record_decode (&saved_position_record, saved, size, arena, record, &why);
    if (rc == 0 && record->version > SAVED_VERSION)
        return nexus_error_set (error, NEXUS_INVALID,
                                "the saved position has format %llu, and this release reads "
                                "format %d: upgrade the worker",
                                (unsigned long long)record->version, SAVED_VERSION);
    if (rc < 0 || !record->version || !position_is_valid (position) ||
        !position->counters.timeline || !position->has_sets || !position->opening.has_note ||
        (position->trained.count && !PLANTED (SAVE_UNMERGED)) ||
        position->opening.begun > position->counters.passes + 1)
        return nexus_error_set (error, NEXUS_CORRUPT, "the saved position is damaged: %s",
                                why.text);
    return 0;
}

int position_restore (position_t *self, const void *saved, size_t size, nexus_error_t *error)
{
    arena_t arena;
    saved_position_t record;
    arena_init (&arena, 0, NULL, 0);
    const int rc = decode_saved (saved, size, &arena, &record, error);
    if (rc == 0) {
        if (record.position.opening.batches)
            record.position.counters.pass_progress = 0; /* counted again from the sets */
        position_join (self, &record.position);
        if (PLANTED (SAVE_UNMERGED))
            intervals_unite (&self->done, &self->trained);
        self->counters.batches = least_of (position_progress (self), COORDINATION_COUNT_MAX);
    }
    arena_reset (&arena);
    return rc;
}
