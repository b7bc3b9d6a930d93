/*  linearizability - the search for an order, and the search for a small contradiction */
#include "cli/simulate/linearizability.h"
#include "runtime/memory.h"
#include "runtime/random.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define NONE UINT32_MAX
/*  The version of a write whose version no client has seen. */
#define UNSEEN UINT64_MAX

/*  The value of a write that no client has read. */
#define UNREAD UINT32_MAX

/*  Whether an operation must be in the order. Weaker demands show which operations a contradiction
    needs. */
typedef enum { REQUIRED, OPTIONAL, GONE } demand_t;

typedef struct {
    const history_operation_t *operation;
    size_t number;
    demand_t demand;
} subject_t;

/*  The state of a key. Versions grow: the next write's is above floor. */
typedef struct {
    uint64_t version; /* 0: absent */
    uint64_t floor;
    uint32_t value; /* 0: absent */
} state_t;

typedef struct {
    const history_operation_t *operation;
    int64_t call_ns, return_ns;
    uint32_t next, previous;           /* links of those not done, by call */
    uint32_t versions, versions_count; /* a put without a reported version: its possible versions */
    uint64_t told;
    uint64_t random[2];
    uint32_t value; /* of a write; UNREAD if no client has read it */
    uint32_t bit;   /* of an optional operation, in sets */
    uint32_t twin;  /* optional write: the previous one that does the same, or NONE */
    bool optional;
    bool is_done;
    bool write; /* changes the state; otherwise it only reads */
} item_t;

/*  A node of the search tree: what is done, and which choices have been tried from here. */
typedef struct {
    state_t state;
    state_t without;  /* if needy: the state before the last unknown write */
    int64_t limit_ns; /* operations called after this must wait */
    uint32_t done;
    uint32_t item;
    uint32_t version;
    bool needy;    /* the next operation must need the last unknown write */
    bool optional; /* the required ones have been tried */
} place_t;

/*  A failed combination: a hash of the required operations that were done and of the state, and
    each set of optional operations that were done as well. */
typedef struct {
    uint64_t sum[2];
    uint32_t set; /* the first of a list; 0: the slot is free */
} memory_t;

typedef struct {
    uint64_t version;
    uint32_t value; /* 0: any */
} version_t;

typedef struct {
    item_t *items;
    uint32_t count;
    uint32_t required, optional; /* heads of the lists */
    uint32_t *told;              /* required writes with a reported version, by version */
    uint32_t told_count, told_done;
    version_t *versions; /* possible versions of other puts, by value; first those for any value */
    uint32_t versions_count, versions_any;
    state_t state;
    uint64_t sum[2];
    uint32_t *done; /* in this order */
    uint32_t done_count;
    place_t *places;
    memory_t *memory;
    size_t memory_count, memory_slots;
    uint64_t *sets; /* each: the index of the next set, then a bit for each optional operation */
    size_t sets_count, sets_capacity, set_words;
    uint64_t *used; /* the current set */
    uint64_t work, work_max;
} search_t;

/*  ---- the model: a key with versions ----------------------------------------------------- */

/*  Returns whether a reading operation, in this state, returns what its client saw. */
static bool fits (const history_operation_t *operation, const state_t *state)
{
    switch (operation->outcome) {
    case HISTORY_OK:
        return state->value == operation->value_id &&
               (operation->version == 0 || operation->version == state->version);
    case HISTORY_ABSENT:
        return state->value == 0;
    case HISTORY_CONFLICT:
        return state->version != operation->expected;
    default:
        return true;
    }
}

static bool may_write (const history_operation_t *operation, const state_t *state)
{
    return !operation->compare || state->version == operation->expected;
}

static state_t written (const item_t *item, uint64_t version, state_t state)
{
    return (state_t){.value = item->value,
                     .version = item->value ? version : 0,
                     .floor = version == UNSEEN ? state.floor : version};
}

/*  ---- setup ----------------------------------------------------------------------------- */

static int by_call (const void *a, const void *b)
{
    const item_t *x = a, *y = b;
    return x->call_ns != y->call_ns ? (x->call_ns > y->call_ns) - (x->call_ns < y->call_ns)
           : x->return_ns != y->return_ns
               ? (x->return_ns > y->return_ns) - (x->return_ns < y->return_ns)
               : (x->operation > y->operation) - (x->operation < y->operation);
}

static void add_items (search_t *self, const subject_t *subjects, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        const history_operation_t *operation = subjects[i].operation;
        bool unknown = operation->outcome == HISTORY_UNKNOWN;
        bool write = history_is_write (operation);
        if (subjects[i].demand == GONE || operation->outcome == HISTORY_FAILED ||
            (!write && (unknown || subjects[i].demand == OPTIONAL)))
            continue;
        bool optional = unknown || subjects[i].demand == OPTIONAL;
        if (optional && operation->kind == HISTORY_DELETE && operation->compare &&
            operation->expected == 0)
            continue; /* it changes nothing */
        self->items[self->count++] =
            (item_t){.operation = operation,
                     .call_ns = operation->call_ns,
                     .return_ns = optional ? HISTORY_NEVER : operation->return_ns,
                     .told = write ? operation->version : 0,
                     .optional = optional,
                     .write = write};
    }
    qsort (self->items, self->count, sizeof *self->items, by_call);
}

static void link_items (search_t *self)
{
    random_t random;
    random_seed (&random, 1);
    uint32_t last[2] = {NONE, NONE}, bits = 0;
    self->required = self->optional = NONE;
    for (uint32_t i = 0; i < self->count; i++) {
        item_t *item = &self->items[i];
        item->random[0] = random_next (&random);
        item->random[1] = random_next (&random);
        item->bit = item->optional ? bits++ : 0;
        uint32_t *previous = &last[item->optional];
        item->previous = *previous;
        item->next = NONE;
        if (*previous == NONE)
            *(item->optional ? &self->optional : &self->required) = i;
        else
            self->items[*previous].next = i;
        *previous = i;
    }
    self->set_words = (bits + 63) / 64;
}

/*  Mixes all bits of the input into all bits of the output. The finalizer of splitmix64. */
static uint64_t mix (uint64_t z)
{
    z = (z ^ (z >> 30)) * UINT64_C (0xbf58476d1ce4e5b9);
    z = (z ^ (z >> 27)) * UINT64_C (0x94d049bb133111eb);
    return z ^ (z >> 31);
}

/*  Returns whether two optional writes do the same. */
static bool is_twin (const item_t *a, const item_t *b)
{
    return a->value == b->value && a->operation->compare == b->operation->compare &&
           a->operation->expected == b->operation->expected;
}

/*  Sets the value of each write. All values that no client has read are equal. */
static void find_values (search_t *self)
{
    uint32_t values = 0;
    for (uint32_t i = 0; i < self->count; i++)
        if (self->items[i].operation->value_id > values)
            values = self->items[i].operation->value_id;
    bool *is_read = memory_new ((values + 1) * sizeof *is_read);
    for (uint32_t i = 0; i < self->count; i++)
        if (!self->items[i].write)
            is_read[self->items[i].operation->value_id] = true;
    for (uint32_t i = 0; i < self->count; i++) {
        item_t *item = &self->items[i];
        uint32_t value = item->operation->kind == HISTORY_PUT ? item->operation->value_id : 0;
        if (item->write)
            item->value = value && !is_read[value] ? UNREAD : value;
    }
    free (is_read);
}

/*  Finds the twin of each optional write. Of writes that do the same and may come at any time after
    their call, the one called first can always come first. */
static void find_twins (search_t *self)
{
    size_t slots = 64;
    while (slots < 2 * (size_t)self->count)
        slots *= 2;
    uint32_t *last = memory_new (slots * sizeof *last); /* number + 1 */
    for (uint32_t i = 0; i < self->count; i++) {
        item_t *item = &self->items[i];
        item->twin = NONE;
        if (!item->optional || item->told)
            continue;
        size_t at = mix (mix (item->operation->expected) + item->value) & (slots - 1);
        while (last[at] && !is_twin (&self->items[last[at] - 1], item))
            at = (at + 1) & (slots - 1);
        item->twin = last[at] ? last[at] - 1 : NONE;
        last[at] = i + 1;
    }
    free (last);
}

static void sort_told (search_t *self)
{
    /* Insertion sort, because calls and versions have nearly the same order. */
    for (uint32_t i = 0; i < self->count; i++) {
        if (self->items[i].optional || !self->items[i].told)
            continue;
        uint32_t at = self->told_count++;
        for (; at > 0 && self->items[self->told[at - 1]].told > self->items[i].told; at--)
            self->told[at] = self->told[at - 1];
        self->told[at] = i;
    }
}

static int by_number (const void *a, const void *b)
{
    const uint64_t *x = a, *y = b;
    return (*x > *y) - (*x < *y);
}

static int by_value (const void *a, const void *b)
{
    const version_t *x = a, *y = b;
    return x->value != y->value ? (x->value > y->value) - (x->value < y->value)
                                : by_number (&x->version, &y->version);
}

static bool has_number (const uint64_t *sorted, size_t count, uint64_t number)
{
    return count && bsearch (&number, sorted, count, sizeof *sorted, by_number);
}

/*  Finds the possible versions of puts without a reported version: those that gets returned with
    the put's value, and those that a compare expected but no get returned. Versions of known writes
    are excluded. */
static void find_versions (search_t *self)
{
    uint64_t *told = memory_new (self->count * sizeof *told);
    uint64_t *seen = memory_new (self->count * sizeof *seen);
    size_t told_count = 0, seen_count = 0;
    for (uint32_t i = 0; i < self->count; i++) {
        const item_t *item = &self->items[i];
        if (item->told)
            told[told_count++] = item->told;
        else if (!item->write && item->operation->version)
            seen[seen_count++] = item->operation->version;
    }
    qsort (told, told_count, sizeof *told, by_number);
    qsort (seen, seen_count, sizeof *seen, by_number);
    self->versions = memory_new (self->count * sizeof *self->versions);
    for (uint32_t i = 0; i < self->count; i++) {
        const item_t *item = &self->items[i];
        /* If no client has read an unknown write, the write before it can have the same effect. So
           the version that it expects is not needed. */
        bool expects =
            item->write && item->operation->compare && !(item->optional && item->value == UNREAD);
        uint64_t version = expects        ? item->operation->expected
                           : !item->write ? item->operation->version
                                          : 0;
        if (version && !has_number (told, told_count, version) &&
            !(expects && has_number (seen, seen_count, version)))
            self->versions[self->versions_count++] =
                (version_t){.version = version, .value = expects ? 0 : item->operation->value_id};
    }
    qsort (self->versions, self->versions_count, sizeof *self->versions, by_value);
    uint32_t kept = 0;
    for (uint32_t i = 0; i < self->versions_count; i++)
        if (kept == 0 || by_value (&self->versions[kept - 1], &self->versions[i]) != 0)
            self->versions[kept++] = self->versions[i];
    self->versions_count = kept;
    while (self->versions_any < kept && self->versions[self->versions_any].value == 0)
        self->versions_any++;
    free (told);
    free (seen);
}

/*  Sets the range of versions that a put may have. */
static void give_versions (search_t *self, item_t *item)
{
    if (!item->write || item->told || item->operation->kind != HISTORY_PUT)
        return;
    uint32_t low = self->versions_any, high = self->versions_count;
    while (low < high) {
        uint32_t middle = low + (high - low) / 2;
        if (self->versions[middle].value < item->operation->value_id)
            low = middle + 1;
        else
            high = middle;
    }
    item->versions = low;
    while (low + item->versions_count < self->versions_count &&
           self->versions[low + item->versions_count].value == item->operation->value_id)
        item->versions_count++;
}

/*  ---- the cache of failed combinations -------------------------------------------------- */

static memory_t *memory_slot (const search_t *self, const uint64_t sum[2])
{
    size_t at = sum[0] & (self->memory_slots - 1);
    while (self->memory[at].set &&
           (self->memory[at].sum[0] != sum[0] || self->memory[at].sum[1] != sum[1]))
        at = (at + 1) & (self->memory_slots - 1);
    return &self->memory[at];
}

static void widen_memory (search_t *self)
{
    memory_t *old = self->memory;
    size_t slots = self->memory_slots;
    self->memory_slots *= 2;
    self->memory = memory_new (self->memory_slots * sizeof *self->memory);
    for (size_t i = 0; i < slots; i++)
        if (old[i].set)
            *memory_slot (self, old[i].sum) = old[i];
    free (old);
}

/*  Returns whether one of the sets, beginning with `set`, is a subset of the current one. */
static bool is_dominated (const search_t *self, uint32_t set)
{
    while (set) {
        const uint64_t *words = self->sets + set * (self->set_words + 1);
        size_t i = 0;
        while (i < self->set_words && (words[i + 1] & ~self->used[i]) == 0)
            i++;
        if (i == self->set_words)
            return true;
        set = (uint32_t)words[0];
    }
    return false;
}

static uint32_t add_set (search_t *self, uint32_t next)
{
    size_t size = self->set_words + 1;
    if (self->sets_count == self->sets_capacity) {
        self->sets_capacity = self->sets_capacity ? self->sets_capacity * 2 : 64;
        self->sets = reallocarray (self->sets, self->sets_capacity * size, sizeof *self->sets);
        assert (self->sets);
    }
    uint64_t *words = self->sets + self->sets_count * size;
    words[0] = next;
    memcpy (words + 1, self->used, self->set_words * sizeof *words);
    return (uint32_t)self->sets_count++;
}

/*  Adds the current combination to the cache. Returns false if the cache has one that is at least
    as good: the same required operations and state, and no additional optional operations. */
static bool remember (search_t *self)
{
    const state_t *state = &self->state;
    uint64_t sum[2];
    for (size_t i = 0; i < 2; i++)
        sum[i] =
            self->sum[i] ^ mix (mix (mix (state->version + i) + state->floor) + state->value + 1);
    memory_t *slot = memory_slot (self, sum);
    if (is_dominated (self, slot->set))
        return false;
    bool is_new = slot->set == 0;
    *slot = (memory_t){.sum = {sum[0], sum[1]}, .set = add_set (self, slot->set)};
    self->memory_count += is_new;
    if (is_new && self->memory_count * 4 > self->memory_slots * 3)
        widen_memory (self);
    return true;
}

static void search_begin (search_t *self, const subject_t *subjects, size_t count,
                          uint64_t work_max)
{
    *self = (search_t){.work_max = work_max};
    self->items = memory_new (count * sizeof *self->items);
    add_items (self, subjects, count);
    link_items (self);
    find_values (self);
    find_twins (self);
    self->told = memory_new (self->count * sizeof *self->told);
    sort_told (self);
    find_versions (self);
    for (uint32_t i = 0; i < self->count; i++)
        give_versions (self, &self->items[i]);
    self->done = memory_new (self->count * sizeof *self->done);
    self->places = memory_new ((self->count + 1) * sizeof *self->places);
    self->memory_slots = 1024;
    self->memory = memory_new (self->memory_slots * sizeof *self->memory);
    self->used = memory_new (self->set_words * sizeof *self->used);
    add_set (self, 0); /* index 0 means none */
}

static void search_end (search_t *self)
{
    free (self->items);
    free (self->told);
    free (self->versions);
    free (self->done);
    free (self->places);
    free (self->memory);
    free (self->sets);
    free (self->used);
}

/*  ---- the search ------------------------------------------------------------------------ */

/*  Adds an operation to what is done, or removes it. */
static void count_in (search_t *self, const item_t *item)
{
    if (item->optional) {
        self->used[item->bit / 64] ^= UINT64_C (1) << item->bit % 64;
        return;
    }
    self->sum[0] ^= item->random[0];
    self->sum[1] ^= item->random[1];
}

static void take (search_t *self, uint32_t number)
{
    item_t *item = &self->items[number];
    if (item->previous != NONE)
        self->items[item->previous].next = item->next;
    else
        *(item->optional ? &self->optional : &self->required) = item->next;
    if (item->next != NONE)
        self->items[item->next].previous = item->previous;
    count_in (self, item);
    item->is_done = true;
    self->told_done += item->told && !item->optional;
    self->done[self->done_count++] = number;
}

static void put_back (search_t *self)
{
    uint32_t number = self->done[--self->done_count];
    item_t *item = &self->items[number];
    if (item->previous != NONE)
        self->items[item->previous].next = number;
    else
        *(item->optional ? &self->optional : &self->required) = number;
    if (item->next != NONE)
        self->items[item->next].previous = number;
    count_in (self, item);
    item->is_done = false;
    self->told_done -= item->told && !item->optional;
}

/*  Returns the earliest return of a required operation that is not done. Operations called later
    must wait for it. */
static int64_t limit (const search_t *self)
{
    int64_t limit_ns = HISTORY_NEVER;
    for (uint32_t i = self->required; i != NONE && self->items[i].call_ns <= limit_ns;
         i = self->items[i].next)
        if (self->items[i].return_ns < limit_ns)
            limit_ns = self->items[i].return_ns;
    return limit_ns;
}

/*  Does all reading operations that are possible now. */
static void look (search_t *self)
{
    bool again = true;
    while (again) {
        int64_t limit_ns = limit (self);
        again = false;
        for (uint32_t i = self->required; i != NONE && self->items[i].call_ns <= limit_ns;
             i = self->items[i].next)
            if (!self->items[i].write && fits (self->items[i].operation, &self->state)) {
                take (self, i); /* does not change the item's own link to the next one */
                again = true;
            }
    }
}

/*  Returns the version of a write at its n-th attempt here; 0 if there are no more. */
static uint64_t nth_version (const search_t *self, const item_t *item, uint32_t n)
{
    if (item->told)
        return n == 0 ? item->told : 0;
    if (n < item->versions_count)
        return self->versions[item->versions + n].version;
    n -= item->versions_count;
    bool put = item->operation->kind == HISTORY_PUT;
    if (put && n < self->versions_any)
        return self->versions[n].version;
    return n == (put ? self->versions_any : 0) ? UNSEEN : 0;
}

static bool version_fits (const search_t *self, const item_t *item, uint64_t version)
{
    if (version == UNSEEN)
        return true;
    if (version <= self->state.floor)
        return false;
    if (self->told_done == self->told_count)
        return true;
    const item_t *lowest = &self->items[self->told[self->told_done]];
    return lowest == item || version < lowest->told;
}

/*  Advances to the next possible write and its version. Returns false if there is none. */
static bool next_choice (const search_t *self, place_t *place, uint64_t *ret_version)
{
    for (;;) {
        while (place->item != NONE && self->items[place->item].call_ns <= place->limit_ns) {
            const item_t *item = &self->items[place->item];
            const history_operation_t *operation = item->operation;
            bool first = item->twin == NONE || self->items[item->twin].is_done;
            bool possible = item->write && first && may_write (operation, &self->state) &&
                            !(place->needy && may_write (operation, &place->without));
            uint64_t version = 0;
            while (possible && (version = nth_version (self, item, place->version++)) != 0)
                if (version_fits (self, item, version)) {
                    *ret_version = version;
                    return true;
                }
            place->item = item->next;
            place->version = 0;
        }
        if (place->optional)
            return false;
        place->optional = true;
        place->item = self->optional;
        place->version = 0;
    }
}

static void go_back (search_t *self, const place_t *place)
{
    while (self->done_count > place->done)
        put_back (self);
    self->state = place->state;
}

static place_t here (const search_t *self, bool needy, const state_t *without)
{
    return (place_t){.state = self->state,
                     .without = *without,
                     .limit_ns = limit (self),
                     .done = self->done_count,
                     .item = self->required,
                     .needy = needy};
}

static linearizability_verdict_t search (search_t *self)
{
    size_t depth = 0;
    look (self);
    self->places[depth++] = here (self, false, &self->state);
    while (self->required != NONE && depth > 0) {
        place_t *place = &self->places[depth - 1];
        uint64_t version;
        go_back (self, place);
        if (!next_choice (self, place, &version)) {
            depth--;
            continue;
        }
        if (++self->work > self->work_max)
            return LINEARIZABILITY_UNKNOWN;
        const item_t *item = &self->items[place->item];
        take (self, place->item);
        self->state = written (item, version, self->state);
        uint32_t done = self->done_count;
        look (self);
        bool needy = item->optional && self->done_count == done;
        if (needy || remember (self))
            self->places[depth++] = here (self, needy, &place->state);
    }
    return self->required == NONE ? LINEARIZABILITY_OK : LINEARIZABILITY_BROKEN;
}

/*  Searches for an order of these operations. Adds the steps to *work. */
static linearizability_verdict_t judge (const subject_t *subjects, size_t count, uint64_t work_max,
                                        uint64_t *work)
{
    search_t self;
    search_begin (&self, subjects, count, work_max);
    linearizability_verdict_t verdict = search (&self);
    *work += self.work;
    search_end (&self);
    return verdict;
}

/*  ---- a small contradiction ------------------------------------------------------------- */

#define CORE_WORK_MAX UINT64_C (2000000)

typedef struct {
    subject_t *subjects; /* of one key, by call */
    size_t count;
    uint64_t work;
} core_t;

/*  Also returns false if the answer would take too long. */
static bool still_broken (core_t *self)
{
    uint64_t left = self->work < CORE_WORK_MAX ? CORE_WORK_MAX - self->work : 0;
    self->work += self->count / 16 + 1; /* the setup takes time as well */
    return left &&
           judge (self->subjects, self->count, left / 8 + 1, &self->work) == LINEARIZABILITY_BROKEN;
}

/*  Reduces the history to what was known at that time: later calls are removed, and operations
    without a return are optional. */
static void cut (core_t *self, int64_t now_ns)
{
    for (size_t i = 0; i < self->count; i++) {
        const history_operation_t *operation = self->subjects[i].operation;
        self->subjects[i].demand = operation->call_ns > now_ns     ? GONE
                                   : operation->return_ns > now_ns ? OPTIONAL
                                                                   : REQUIRED;
    }
}

static int by_time (const void *a, const void *b)
{
    const int64_t *x = a, *y = b;
    return (*x > *y) - (*x < *y);
}

/*  Finds the shortest beginning of the history that is broken. Later operations can't repair it. */
static void cut_end (core_t *self)
{
    int64_t *times = memory_new (self->count * sizeof *times);
    for (size_t i = 0; i < self->count; i++)
        times[i] = self->subjects[i].operation->return_ns;
    qsort (times, self->count, sizeof *times, by_time);
    size_t low = 0, high = self->count - 1; /* known to be broken at high */
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        cut (self, times[middle]);
        if (still_broken (self))
            high = middle;
        else
            low = middle + 1;
    }
    cut (self, times[high]);
    free (times);
}

/*  Weakens the demands on groups of operations while the history stays broken: writes become
    optional, reads are removed. Both can only repair a history. */
static void relax (core_t *self)
{
    demand_t *before = memory_new (self->count * sizeof *before);
    for (size_t size = self->count; size > 0; size /= 2)
        for (size_t at = 0; at < self->count; at += size) {
            size_t end = at + size < self->count ? at + size : self->count;
            bool changed = false;
            for (size_t i = at; i < end; i++) {
                subject_t *subject = &self->subjects[i];
                before[i] = subject->demand;
                if (subject->demand != REQUIRED)
                    continue;
                subject->demand = history_is_write (subject->operation) ? OPTIONAL : GONE;
                changed = true;
            }
            if (changed && !still_broken (self))
                for (size_t i = at; i < end; i++)
                    self->subjects[i].demand = before[i];
        }
    free (before);
}

/*  Returns whether a required operation has seen this write. Then the write helps to explain the
    contradiction. */
static bool is_mentioned (const core_t *self, const history_operation_t *write)
{
    for (size_t i = 0; i < self->count; i++) {
        const history_operation_t *operation = self->subjects[i].operation;
        if (self->subjects[i].demand != REQUIRED)
            continue;
        if (operation->kind == HISTORY_GET && operation->outcome == HISTORY_OK &&
            operation->value_id == write->value_id && write->kind == HISTORY_PUT &&
            (!operation->version || !write->version || operation->version == write->version))
            return true;
        if (operation->compare && operation->expected && operation->expected == write->version)
            return true;
    }
    return false;
}

static void find_core (core_t *self, linearizability_report_t *report)
{
    cut_end (self);
    relax (self);
    for (size_t i = 0; i < self->count; i++) {
        const subject_t *subject = &self->subjects[i];
        bool shown = subject->demand == REQUIRED ||
                     (subject->demand == OPTIONAL && is_mentioned (self, subject->operation));
        if (shown && report->core_count < sizeof report->core / sizeof report->core[0])
            report->core[report->core_count++] = subject->number;
    }
}

/*  ---- all keys -------------------------------------------------------------------------- */

static int by_key (const void *a, const void *b)
{
    const subject_t *x = a, *y = b;
    const history_operation_t *p = x->operation, *q = y->operation;
    return p->key_id != q->key_id     ? (p->key_id > q->key_id) - (p->key_id < q->key_id)
           : p->call_ns != q->call_ns ? (p->call_ns > q->call_ns) - (p->call_ns < q->call_ns)
                                      : (x->number > y->number) - (x->number < y->number);
}

static subject_t *all_subjects (const history_t *history)
{
    size_t count = history_count (history);
    subject_t *subjects = memory_new (count * sizeof *subjects);
    for (size_t i = 0; i < count; i++)
        subjects[i] = (subject_t){.operation = history_at (history, i), .number = i};
    qsort (subjects, count, sizeof *subjects, by_key);
    return subjects;
}

static void report_key (subject_t *subjects, size_t count, linearizability_verdict_t verdict,
                        linearizability_report_t *report)
{
    report->key = subjects[0].operation->key;
    if (verdict == LINEARIZABILITY_UNKNOWN) {
        snprintf (report->reason, sizeof report->reason,
                  "key %.100s: gave up on its %zu operations after %" PRIu64
                  " steps; this says nothing in either direction",
                  report->key, count, report->work);
        return;
    }
    core_t core = {.subjects = subjects, .count = count};
    find_core (&core, report);
    report->work += core.work;
    snprintf (report->reason, sizeof report->reason,
              "key %.100s: there is no order in which these %zu of its %zu operations give what "
              "was seen",
              report->key, report->core_count, count);
}

linearizability_verdict_t linearizability_check (const history_t *history, uint64_t work_max,
                                                 linearizability_report_t *ret_report)
{
    linearizability_report_t report = {0};
    linearizability_verdict_t verdict = LINEARIZABILITY_OK;
    subject_t *subjects = all_subjects (history);
    size_t count = history_count (history);
    for (size_t at = 0, end; at < count && verdict != LINEARIZABILITY_BROKEN; at = end) {
        for (end = at + 1;
             end < count && subjects[end].operation->key_id == subjects[at].operation->key_id;)
            end++;
        linearizability_verdict_t one = judge (
            subjects + at, end - at, work_max ? work_max : LINEARIZABILITY_WORK_MAX, &report.work);
        if (one == LINEARIZABILITY_BROKEN ||
            (one != LINEARIZABILITY_OK && verdict == LINEARIZABILITY_OK)) {
            verdict = one;
            if (ret_report)
                report_key (subjects + at, end - at, one, &report);
        }
    }
    free (subjects);
    if (ret_report)
        *ret_report = report;
    return verdict;
}

/*  ---- the explanation ------------------------------------------------------------------- */

void linearizability_explain (const history_t *history, const linearizability_report_t *report,
                              buffer_t *out)
{
    buffer_printf (out, "%s%s\n", report->reason, report->core_count ? ":" : "");
    for (size_t i = 0; i < report->core_count; i++) {
        const history_operation_t *operation = history_at (history, report->core[i]);
        buffer_printf (out, "  ");
        if (operation->line)
            buffer_printf (out, "line %" PRIu32 ": ", operation->line);
        history_write_operation (operation, out);
        buffer_printf (out, "\n");
    }
}
