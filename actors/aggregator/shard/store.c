/*  store - the rounds that are open or kept, and their memory */
#include "actors/aggregator/shard/store.h"

#include "runtime/fnv.h"

#include <assert.h>
#include <stdio.h>

enum {
    STEPS_KEPT_MIN = 2,         /* a rank is at most one step behind the others */
    STEPS_KEPT_MAX = 8,         /* of small tensors */
    SMALL_STEP_BYTES = 1 << 20, /* results of a step that is small */
    NAMES_KEPT_MIN = 8,         /* even if memory is short */
    LOOKS_MAX = 8,              /* at old series, for each new one */
    DROPPED_BITS = 1 << 23,     /* after 100,000 names, 1 of 1,800 new ones seems to be dropped */
};

/*  ---- steps ---------------------------------------------------------------------------------- */

static size_t count_blocks (size_t rounds)
{
    return (rounds + BLOCK_ROUNDS - 1) / BLOCK_ROUNDS;
}

static size_t step_size (size_t rounds)
{
    return sizeof (step_t) + count_blocks (rounds) * sizeof (round_t *);
}

static size_t block_size (const step_t *step, size_t block)
{
    size_t left = step->count - block * BLOCK_ROUNDS;
    return (left < BLOCK_ROUNDS ? left : BLOCK_ROUNDS) * sizeof (round_t);
}

/*  Returns the memory of a step without that of its contributions. */
static uint64_t count_step_bytes (const step_t *step)
{
    uint64_t bytes = step_size (step->count) + step->bytes - step->spilled;
    for (size_t i = 0; i < count_blocks (step->count); i++)
        bytes += step->blocks[i] ? block_size (step, i) : 0;
    return bytes;
}

round_t *step_find_round (const step_t *step, size_t local)
{
    round_t *block = local < step->count ? step->blocks[local / BLOCK_ROUNDS] : NULL;
    return block ? &block[local % BLOCK_ROUNDS] : NULL;
}

round_t *step_next_round (const step_t *step, size_t *local)
{
    for (; *local < step->count; *local += BLOCK_ROUNDS - *local % BLOCK_ROUNDS)
        if (step->blocks[*local / BLOCK_ROUNDS])
            return step_find_round (step, *local);
    return NULL;
}

static void free_step (store_t *self, step_t *step)
{
    round_t *round;
    self->args.forget (self->args.owner, step);
    for (size_t i = 0; (round = step_next_round (step, &i)); i++)
        round_free (round, &self->quota);
    quota_give (&self->quota, count_step_bytes (step));
    for (size_t i = 0; i < count_blocks (step->count); i++)
        free (step->blocks[i]);
    arena_reset (&step->arena);
    free (step);
}

static void remove_step (store_t *self, series_t *series, size_t i)
{
    step_t *step = series->steps[i];
    if (step->done && step->terms.step >= series->forgotten)
        series->forgotten = step->terms.step + (step->terms.step < UINT64_MAX);
    free_step (self, step);
    series->step_count--;
    for (; i < series->step_count; i++)
        series->steps[i] = series->steps[i + 1];
}

void store_refuse_memory (const store_t *self, nexus_error_t *error)
{
    const quota_t *quota = &self->quota;
    const char *disk = self->lacks_disk ? ", make room on its disk," : "";
    if (quota->is_short)
        nexus_error_set (
            error, NEXUS_EXHAUSTED,
            "aggregator %zu holds %llu MiB, and its worker can spare only %llu MiB more: "
            "free memory there%s or use more shards on more workers",
            self->args.part, (unsigned long long)quota->bytes >> 20,
            (unsigned long long)quota->spare >> 20, disk);
    else
        nexus_error_set (error, NEXUS_EXHAUSTED,
                         "aggregator %zu has %llu bytes, and may have %llu: use more shards",
                         self->args.part, (unsigned long long)quota->bytes,
                         (unsigned long long)quota->bytes_max);
}

/*  Returns the step, or NULL with an error. */
static step_t *new_step (store_t *self, const round_terms_t *terms, nexus_error_t *error)
{
    const store_args_t *args = &self->args;
    uint64_t total = chunk_total (terms->count, args->chunk_bytes);
    size_t count = (total + args->parts - 1 - args->part) / args->parts, size = step_size (count);
    /*  What a member claims takes memory only if it can become true. */
    if (count > args->bytes_max / args->chunk_bytes + 1 || !quota_take (&self->quota, size)) {
        store_refuse_memory (self, error);
        return NULL;
    }
    step_t *step = memory_new (size);
    step->count = count;
    step->ranks = terms->group ? (size_t)terms->group : self->ranks;
    arena_init (&step->arena, 0, NULL, 0);
    if (record_clone (&round_terms_record, terms, &step->arena, &step->terms) < 0) {
        free_step (self, step);
        store_refuse_memory (self, error);
        return NULL;
    }
    return step;
}

/*  Returns which step to remove if there are too many: the oldest one. But parameters stay until a
    later version is complete: a rank may contribute to steps that are far in the future. */
static size_t find_oldest (const series_t *series)
{
    size_t i = 0;
    for (size_t later = 1; later < series->step_count; later++)
        if (series->steps[later]->done == series->steps[later]->count)
            return 0;
    while (series->operation == OPERATION_UPDATE && i < series->step_count &&
           series->steps[i]->done)
        i++;
    return i < series->step_count ? i : 0;
}

static void move_to_end (store_t *self, series_t *series)
{
    TAILQ_REMOVE (&self->all, series, order);
    TAILQ_INSERT_TAIL (&self->all, series, order);
}

/*  Returns the new step, or NULL with an error. */
static step_t *add_step (store_t *self, series_t *series, const round_terms_t *terms,
                         nexus_error_t *error)
{
    size_t at = 0;
    while (at < series->step_count && series->steps[at]->terms.step < terms->step)
        at++;
    if (series->step_count == STEPS_MAX && at == 0) {
        nexus_error_set (error, NEXUS_INVALID, "its result is not kept any more: steps must grow");
        return NULL;
    }
    step_t *step = new_step (self, terms, error); /* first: the old step may own the terms */
    if (!step)
        return NULL;
    if (series->step_count == STEPS_MAX) {
        size_t old = find_oldest (series);
        remove_step (self, series, old);
        at -= old < at;
    }
    for (size_t i = series->step_count++; i > at; i--)
        series->steps[i] = series->steps[i - 1];
    series->steps[at] = step;
    move_to_end (self, series);
    return step;
}

static step_t *find_step (const series_t *series, uint64_t step)
{
    for (size_t i = 0; i < series->step_count; i++)
        if (series->steps[i]->terms.step == step)
            return series->steps[i];
    return NULL;
}

/*  ---- slots ---------------------------------------------------------------------------------- */

slot_t *series_slot (series_t *series, size_t local)
{
    array_extend (&series->blocks, local / BLOCK_ROUNDS + 1);
    slot_block_t *block = &series->blocks.items[local / BLOCK_ROUNDS];
    array_extend (&block->slots, local % BLOCK_ROUNDS + 1);
    return &block->slots.items[local % BLOCK_ROUNDS];
}

slot_t *series_next_slot (const series_t *series, size_t *local)
{
    for (; *local / BLOCK_ROUNDS < series->blocks.count;
         *local += BLOCK_ROUNDS - *local % BLOCK_ROUNDS) {
        const slot_block_t *block = &series->blocks.items[*local / BLOCK_ROUNDS];
        if (*local % BLOCK_ROUNDS < block->slots.count)
            return &block->slots.items[*local % BLOCK_ROUNDS];
    }
    return NULL;
}

static uint64_t count_slot_bytes (const slot_t *slot)
{
    uint64_t bytes = 0;
    for (size_t i = 0; i < SLOT_ARRAYS; i++)
        bytes += spill_count_resident (slot->arrays[i]);
    return bytes;
}

void store_count_slot (store_t *self, slot_t *slot)
{
    quota_give (&self->quota, slot->bytes);
    slot->bytes = count_slot_bytes (slot);
    self->quota.bytes += slot->bytes;
}

void store_clear_slot (store_t *self, slot_t *slot)
{
    for (size_t i = 0; i < SLOT_ARRAYS; i++)
        payload_release (&slot->arrays[i]);
    store_count_slot (self, slot);
    array_free (&slot->tallies);
    *slot = (slot_t){.lates = slot->lates};
}

void store_remove_late (store_t *self, slot_t *slot, size_t i)
{
    quota_give (&self->quota, slot->lates.items[i].summand.payload->size);
    payload_release (&slot->lates.items[i].summand.payload);
    array_remove (&slot->lates, i);
    if (!slot->lates.count)
        array_free (&slot->lates);
    self->lates--;
}

tally_t *slot_tally (slot_t *self, size_t member)
{
    array_extend (&self->tallies, member + 1);
    return &self->tallies.items[member];
}

/*  ---- the table of series -------------------------------------------------------------------- */

/*  FNV-1a, with its upper half folded in: its lower bits alone are weak. */
static uint64_t hash_name (const round_terms_t *terms)
{
    uint64_t hash =
        fnv_add (FNV_EMPTY + (uint64_t)terms->operation, terms->tensor, strlen (terms->tensor));
    return hash ^ hash >> 32;
}

static series_t **find_bucket (const store_t *self, uint64_t hash)
{
    return &self->buckets.items[hash & (self->buckets.count - 1)];
}

series_t *store_find_series (const store_t *self, const round_terms_t *terms)
{
    uint64_t hash = hash_name (terms);
    series_t *series = *find_bucket (self, hash);
    while (series && (series->hash != hash || series->operation != terms->operation ||
                      strcmp (series->tensor, terms->tensor) != 0))
        series = series->next;
    return series;
}

static void add_to_bucket (const store_t *self, series_t *series)
{
    series_t **bucket = find_bucket (self, series->hash);
    series->next = *bucket;
    *bucket = series;
}

/*  count is a power of two. */
static void set_buckets (store_t *self, size_t count)
{
    self->buckets.count = 0;
    array_extend (&self->buckets, count);
    STORE_EACH_SERIES (series, self)
        add_to_bucket (self, series);
}

static void remove_series (store_t *self, series_t *series)
{
    slot_t *slot;
    series_t **link = find_bucket (self, series->hash);
    while (*link != series)
        link = &(*link)->next;
    *link = series->next;
    TAILQ_REMOVE (&self->all, series, order);
    self->count--;
    self->collectives -= series->operation != OPERATION_UPDATE;
    for (size_t i = 0; i < series->step_count; i++)
        free_step (self, series->steps[i]);
    for (size_t i = 0; (slot = series_next_slot (series, &i)); i++) {
        store_clear_slot (self, slot);
        while (slot->lates.count)
            store_remove_late (self, slot, 0);
    }
    for (size_t i = 0; i < series->blocks.count; i++)
        array_free (&series->blocks.items[i].slots);
    array_free (&series->blocks);
    quota_give (&self->quota, sizeof (*series));
    free (series);
}

/*  ---- names that are not used any more ------------------------------------------------------- */

static size_t dropped_bit (uint64_t hash, unsigned probe)
{
    return (size_t)(hash * UINT64_C (0x9e3779b97f4a7c15) >> (probe ? 41 : 18)) % DROPPED_BITS;
}

static void note_dropped (store_t *self, uint64_t hash)
{
    if (!self->dropped)
        self->dropped = memory_new (DROPPED_BITS / 8);
    for (unsigned probe = 0; probe < 2; probe++) {
        size_t bit = dropped_bit (hash, probe);
        self->dropped[bit / 8] |= (uint8_t)(1U << bit % 8);
    }
}

static bool may_be_dropped (const store_t *self, uint64_t hash)
{
    for (unsigned probe = 0; self->dropped && probe < 2; probe++) {
        size_t bit = dropped_bit (hash, probe);
        if (!(self->dropped[bit / 8] & 1U << bit % 8))
            return false;
    }
    return self->dropped;
}

/*  Returns whether no member waits for a round of the series. */
static bool is_idle (const series_t *series)
{
    for (size_t s = 0; s < series->step_count; s++) {
        const step_t *step = series->steps[s];
        const round_t *round;
        for (size_t i = 0; step->done < step->count && (round = step_next_round (step, &i)); i++)
            if (step->done || round->members)
                return false;
    }
    return true;
}

/*  Drops the collectives that were not used for the longest time. If memory is short, also drops
    names that had one step only, because such a program makes up a name for each call. */
static void make_room (store_t *self)
{
    for (size_t looks = 0; looks < LOOKS_MAX && self->collectives; looks++) {
        series_t *series = TAILQ_FIRST (&self->all);
        bool is_full = self->collectives >= NAMES_KEPT;
        if (!is_full && self->quota.bytes <= self->quota.bytes_max / 2)
            return;
        bool is_single = series->step_count <= 1 && self->added - series->number >= NAMES_KEPT_MIN;
        if (series->operation == OPERATION_UPDATE || !(is_full || is_single) || !is_idle (series)) {
            move_to_end (self, series);
            continue;
        }
        note_dropped (self, series->hash);
        remove_series (self, series);
    }
}

/*  Returns the new series, or NULL with an error. */
static series_t *add_series (store_t *self, const round_terms_t *terms, nexus_error_t *error)
{
    make_room (self);
    if (!quota_take (&self->quota, sizeof (series_t))) {
        store_refuse_memory (self, error);
        return NULL;
    }
    if (++self->count > self->buckets.count)
        set_buckets (self, 2 * self->buckets.count);
    series_t *series = memory_new (sizeof (*series));
    series->hash = hash_name (terms);
    series->number = self->added++;
    series->operation = terms->operation;
    series->forgotten = may_be_dropped (self, series->hash) ? UINT64_MAX : 0;
    snprintf (series->tensor, sizeof (series->tensor), "%s", terms->tensor);
    self->collectives += series->operation != OPERATION_UPDATE;
    TAILQ_INSERT_TAIL (&self->all, series, order);
    add_to_bucket (self, series);
    return series;
}

/*  ---- the store ------------------------------------------------------------------------------ */

void store_init (store_t *self, const store_args_t *args)
{
    *self = (store_t){.args = *args, .quota = {.bytes_max = args->bytes_max}};
    TAILQ_INIT (&self->all);
    set_buckets (self, 16);
}

static void remove_all (store_t *self, bool only_updates)
{
    for (series_t *series = TAILQ_FIRST (&self->all), *next; series; series = next) {
        next = TAILQ_NEXT (series, order);
        if (!only_updates || series->operation == OPERATION_UPDATE)
            remove_series (self, series);
    }
}

void store_free (store_t *self)
{
    remove_all (self, false);
    assert (!self->quota.bytes);
    array_free (&self->buckets);
    free (self->dropped);
}

void store_free_updates (store_t *self)
{
    remove_all (self, true);
}

/*  ---- finding a round ------------------------------------------------------------------------ */

static round_t *add_round (store_t *self, step_t *step, size_t local, nexus_error_t *error)
{
    size_t size = block_size (step, local / BLOCK_ROUNDS);
    if (!quota_take (&self->quota, size)) {
        store_refuse_memory (self, error);
        return NULL;
    }
    step->blocks[local / BLOCK_ROUNDS] = memory_new (size);
    return step_find_round (step, local);
}

bool store_find (store_t *self, const round_terms_t *terms, uint64_t chunk, bool create,
                 place_t *ret_place, nexus_error_t *error)
{
    series_t *series = store_find_series (self, terms);
    if (!series && create)
        series = add_series (self, terms, error);
    if (!series)
        return false;
    step_t *step = find_step (series, terms->step);
    if (!step && create)
        step = add_step (self, series, terms, error);
    size_t local = (size_t)(chunk / self->args.parts);
    if (!step || local >= step->count)
        return false;
    round_t *round = step_find_round (step, local);
    if (!round && create)
        round = add_round (self, step, local, error);
    if (round)
        *ret_place = (place_t){series, step, local, round};
    return round;
}

uint64_t store_chunk (const store_t *self, const place_t *place)
{
    return place->local * self->args.parts + self->args.part;
}

size_t store_elements (const store_t *self, const place_t *place)
{
    return chunk_count (place->step->terms.count, self->args.chunk_bytes,
                        store_chunk (self, place));
}

place_t series_place (series_t *series, uint64_t step, size_t local)
{
    step_t *found = find_step (series, step);
    return (place_t){series, found, local, found ? step_find_round (found, local) : NULL};
}

place_t series_newest (series_t *series, size_t local)
{
    for (size_t i = series ? series->step_count : 0; i > 0; i--) {
        round_t *round = step_find_round (series->steps[i - 1], local);
        if (round && round->state == ROUND_DONE)
            return (place_t){series, series->steps[i - 1], local, round};
    }
    return (place_t){0};
}

payload_t *series_find_base (const place_t *place)
{
    const round_terms_t *terms = &place->step->terms;
    if (terms->operation != OPERATION_UPDATE || !terms->step)
        return NULL;
    place_t base = series_place (place->series, terms->step - 1, place->local);
    return base.round && base.round->state == ROUND_DONE && base.step->terms.count == terms->count
               ? base.round->result
               : NULL;
}

void store_visit_open (store_t *self, int64_t now_ns, store_visit_fn *visit, void *owner,
                       context_t *ctx)
{
    self->keeps_steps = true;
    STORE_EACH_SERIES (series, self)
        for (size_t s = 0; s < series->step_count; s++) {
            step_t *step = series->steps[s];
            round_t *round;
            for (size_t local = 0;
                 step->done < step->count && (round = step_next_round (step, &local)); local++)
                if (round->members)
                    visit (owner, ctx, &(place_t){series, step, local, round});
        }
    self->keeps_steps = false;
    STORE_EACH_SERIES (series, self)
        store_trim (self, series, now_ns);
}

/*  ---- results -------------------------------------------------------------------------------- */

void store_finish (store_t *self, const place_t *place)
{
    size_t size = place->round->result ? place->round->result->size : 0;
    round_finish (place->round);
    self->quota.bytes += size; /* always: it replaces contributions of that size */
    self->versions += place->series->operation == OPERATION_UPDATE;
    place->step->bytes += size;
    place->step->done++;
}

void store_count_spilled (store_t *self, const place_t *place)
{
    quota_give (&self->quota, place->round->result->size);
    place->step->spilled += place->round->result->size;
}

bool series_admit_result (const place_t *place)
{
    series_t *series = place->series;
    uint64_t step = place->step->terms.step;
    size_t absent = round_count_absent (place->round);
    if (absent == series->absent && step >= series->since)
        return true;
    if (step < series->forgotten)
        return !absent;
    series->absent = absent;
    series->since = step;
    return true;
}

/*  Of a round whose ranks did not agree, only its results are worth keeping. */
static bool forget_fault (step_t *step, int64_t now_ns)
{
    if (!step->fault || now_ns < step->fault_ns)
        return false;
    step->fault = NULL;
    return !step->done;
}

void store_expire_faults (store_t *self)
{
    STORE_EACH_SERIES (series, self)
        for (size_t s = 0; s < series->step_count; s++)
            series->steps[s]->fault_ns = 0;
}

void store_trim (store_t *self, series_t *series, int64_t now_ns)
{
    size_t done = 0;
    for (size_t i = series->step_count; i > 0 && !self->keeps_steps; i--) {
        step_t *step = series->steps[i - 1];
        if (forget_fault (step, now_ns)) {
            remove_step (self, series, i - 1);
            continue;
        }
        if (step->done < step->count)
            continue;
        done++;
        if (done > STEPS_KEPT_MAX || (done > STEPS_KEPT_MIN && step->bytes > SMALL_STEP_BYTES))
            remove_step (self, series, i - 1);
    }
}

void store_drop_restored (store_t *self, series_t *series, size_t local)
{
    place_t newest = series_newest (series, local);
    if (!newest.round || !newest.round->restored)
        return;
    store_clear_slot (self, series_slot (series, local));
    for (size_t i = series->step_count; i > 0; i--) {
        step_t *step = series->steps[i - 1];
        round_t *round = step_find_round (step, local);
        if (!round || !round->restored)
            continue;
        quota_give (&self->quota, spill_count_resident (round->result));
        step->spilled -= round->result->size - spill_count_resident (round->result);
        step->bytes -= round->result->size;
        step->done--;
        round_free (round, &self->quota);
        if (!step->done)
            remove_step (self, series, i - 1);
    }
}

/*  ---- invariants ----------------------------------------------------------------------------- */

/*  Adds the memory of the step to *bytes. */
static const char *check_step (const step_t *step, uint64_t *bytes)
{
    const round_t *round;
    uint64_t done = 0, results = 0, resident = 0;
    for (size_t i = 0; (round = step_next_round (step, &i)); i++) {
        const char *violated = round_check (round);
        if (violated)
            return violated;
        if (round->roster && round->roster->ranks != step->ranks)
            return "a round has another group than its step";
        done += round->state == ROUND_DONE;
        results += round->state == ROUND_DONE && round->result ? round->result->size : 0;
        resident += round->state == ROUND_DONE ? spill_count_resident (round->result) : 0;
        *bytes += round_count_bytes (round);
    }
    *bytes += count_step_bytes (step);
    return done == step->done && results == step->bytes && results - resident == step->spilled
               ? NULL
               : "a step miscounts its results";
}

static const char *check_series (const series_t *series, uint64_t *bytes)
{
    const slot_t *slot;
    const char *violated = NULL;
    for (size_t i = 0; (slot = series_next_slot (series, &i)); i++) {
        *bytes += count_slot_bytes (slot);
        for (size_t k = 0; k < slot->lates.count; k++)
            *bytes += slot->lates.items[k].summand.payload->size;
        for (size_t k = 0; k < slot->tallies.count; k++)
            if (slot->tallies.items[k].counted > slot->tallies.items[k].accepted)
                return "a contribution was counted that was not accepted";
    }
    for (size_t i = 0; !violated && i < series->step_count; i++)
        violated = i && series->steps[i - 1]->terms.step >= series->steps[i]->terms.step
                       ? "the steps of a series do not grow"
                       : check_step (series->steps[i], bytes);
    *bytes += sizeof (*series);
    return violated;
}

const char *store_check (const store_t *self)
{
    uint64_t bytes = self->merged_bytes;
    size_t count = 0;
    STORE_EACH_SERIES (series, self) {
        const char *violated = check_series (series, &bytes);
        const series_t *found = *find_bucket (self, series->hash);
        while (found && found != series)
            found = found->next;
        if (violated || !found)
            return violated ? violated : "a series is not in its bucket";
        count++;
    }
    if (count != self->count)
        return "the store miscounts its series";
    return bytes == self->quota.bytes ? NULL : "the quota differs from the memory that is held";
}
