/*  queue_index - the queued jobs that have never run, by owner, shape, priority and age */
#include "actors/scheduler/queue_index.h"

#include "actors/protocol/messages/cluster.h"
#include "actors/protocol/rules/constraints.h"
#include "runtime/buffer.h"
#include "runtime/fnv.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

enum { AGEING_MS = 60000, AGEING_MAX = 100 };

uint64_t queue_number_of (const char *id)
{
    const char *dash = strrchr (id, '-');
    return dash ? strtoull (dash + 1, NULL, 10) : 0;
}

int64_t queue_arrival (int64_t since_ms)
{
    return since_ms ? since_ms : INT64_MAX;
}

int64_t queue_age (int64_t priority, int64_t waited_ms)
{
    const int64_t points = waited_ms > 0 ? waited_ms / AGEING_MS : 0;
    return priority + (points < AGEING_MAX ? points : AGEING_MAX);
}

/*  ---- lines ----------------------------------------------------------------------------- */

/*  Leaves out what no plan reads. A new field of the job file is part of the shape unless it is named
    here. backend gets the only label that counts. */
static job_spec_t make_shape (const job_spec_t *spec, record_pair_t *backend)
{
    const record_strings_t none = {NULL, 0};
    job_spec_t shape = *spec;
    *backend = (record_pair_t){JOB_BACKEND_LABEL, job_find_backend (spec)};
    shape.labels = (record_map_t){backend, backend->value != NULL};
    shape.requirements = job_needed_features (spec) & WORKER_FEATURE_SETUP ? "some" : "";
    shape.image = job_has_image (spec) ? "some" : "";
    shape.resume = job_is_resumed (spec) ? "some" : "";
    shape.resume_at = -1;
    shape.name = shape.workdir = shape.array = "";
    shape.command = shape.files = shape.outputs = shape.setup = none;
    shape.after = shape.after_any = shape.after_failure = none;
    shape.env = (record_map_t){NULL, 0};
    shape.bundle = (record_key_t){{0}};
    shape.checkpoint = (checkpoint_policy_t){.dir = "", .keep = 1};
    shape.aggregation.learning_rate = shape.aggregation.momentum = 0;
    shape.aggregation.weight_decay = 0;
    shape.priority = 0;
    return shape;
}

static uint64_t hash_line (const char *owner, const job_spec_t *shape)
{
    buffer_t bytes = {.size = 0};
    record_encode (&job_spec_record, shape, &bytes);
    buffer_append (&bytes, owner, strlen (owner) + 1);
    uint64_t hash = fnv_add (FNV_EMPTY, bytes.data, bytes.size);
    buffer_free (&bytes);
    return hash;
}

static size_t find_first_line (const queue_index_t *self, uint64_t hash)
{
    size_t low = 0;
    for (size_t high = self->lines.count; low < high;) {
        const size_t middle = (low + high) / 2;
        if (self->lines.items[middle]->hash < hash)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

static void destroy_line (queue_line_t *line)
{
    arena_reset (&line->arena);
    free (line->levels);
    free (line);
}

static queue_line_t *upsert_line (queue_index_t *self, const job_t *job)
{
    record_pair_t backend;
    const job_spec_t shape = make_shape (&job->spec, &backend);
    const uint64_t hash = hash_line (job->owner, &shape);
    size_t i = find_first_line (self, hash);
    for (; i < self->lines.count && self->lines.items[i]->hash == hash; i++)
        if (strcmp (self->lines.items[i]->owner, job->owner) == 0 &&
            record_equal (&job_spec_record, &self->lines.items[i]->shape, &shape))
            return self->lines.items[i];
    queue_line_t *line = memory_new (sizeof (*line));
    arena_init (&line->arena, 0, line->memory, sizeof (line->memory));
    line->hash = hash;
    line->owner = arena_strdup (&line->arena, job->owner);
    if (!line->owner || record_clone (&job_spec_record, &shape, &line->arena, &line->shape)) {
        destroy_line (line);
        return NULL;
    }
    *array_insert (&self->lines, i) = line;
    self->secret_lines += shape.secrets.count > 0;
    return line;
}

static void remove_line (queue_index_t *self, queue_line_t *line)
{
    size_t i = find_first_line (self, line->hash);
    while (self->lines.items[i] != line)
        i++;
    array_remove (&self->lines, i);
    self->secret_lines -= line->shape.secrets.count > 0;
    destroy_line (line);
}

/*  ---- levels ---------------------------------------------------------------------------- */

static int compare_arrivals (const queue_entry_t *a, const queue_entry_t *b)
{
    const int64_t x = queue_arrival (a->since_ms);
    const int64_t y = queue_arrival (b->since_ms);
    if (x != y)
        return x < y ? -1 : 1;
    return (a->number > b->number) - (a->number < b->number);
}

static int by_arrival (const void *a, const void *b)
{
    return compare_arrivals (*(queue_entry_t *const *)a, *(queue_entry_t *const *)b);
}

static queue_level_t *upsert_level (queue_line_t *line, int64_t priority)
{
    size_t i = 0;
    while (i < line->level_count && line->levels[i].priority > priority)
        i++;
    if (i == line->level_count || line->levels[i].priority != priority) {
        line->levels = memory_grow (line->levels, (line->level_count + 1) * sizeof (queue_level_t));
        (void)array_open (line->levels, &line->level_count, i, sizeof (queue_level_t));
        line->levels[i].priority = priority;
    }
    return &line->levels[i];
}

static void note_first (queue_level_t *level)
{
    level->since_ms = level->first->since_ms;
    level->number = level->first->number;
}

/*  Most jobs arrive last. One that returns to the index, or gets its date, is near the front. */
static queue_entry_t *find_previous (const queue_level_t *level, const queue_entry_t *entry)
{
    queue_entry_t *back = level->last;
    for (const queue_entry_t *front = level->first; back && compare_arrivals (back, entry) > 0;
         front = front->next, back = back->previous)
        if (compare_arrivals (front, entry) > 0)
            return front->previous;
    return back;
}

static void link_entry (queue_entry_t *entry)
{
    queue_level_t *level = upsert_level (entry->line, entry->priority);
    entry->previous = find_previous (level, entry);
    entry->next = entry->previous ? entry->previous->next : level->first;
    *(entry->previous ? &entry->previous->next : &level->first) = entry;
    *(entry->next ? &entry->next->previous : &level->last) = entry;
    level->count++;
    note_first (level);
}

static void unlink_entry (const queue_entry_t *entry)
{
    queue_line_t *line = entry->line;
    queue_level_t *level = upsert_level (line, entry->priority);
    *(entry->previous ? &entry->previous->next : &level->first) = entry->next;
    *(entry->next ? &entry->next->previous : &level->last) = entry->previous;
    level->count--;
    if (level->first)
        note_first (level);
    else
        array_close (line->levels, &line->level_count, (size_t)(level - line->levels),
                     sizeof (*level));
}

/*  ---- entries --------------------------------------------------------------------------- */

static queue_entry_t **find_chain (const queue_index_t *self, uint64_t number)
{
    assert (self->table.count);
    return &self->table.items[number % self->table.count];
}

static void chain_entry (const queue_index_t *self, queue_entry_t *entry)
{
    queue_entry_t **chain = find_chain (self, entry->number);
    entry->chained = *chain;
    *chain = entry;
}

static void grow_table (queue_index_t *self)
{
    queue_entries_t former = self->table;
    self->table = (queue_entries_t){.count = 0};
    array_extend (&self->table, (2 * former.count) + 63);
    for (size_t i = 0; i < former.count; i++)
        for (queue_entry_t *entry = former.items[i], *next = NULL; entry; entry = next) {
            next = entry->chained;
            chain_entry (self, entry);
        }
    array_free (&former);
}

queue_entry_t *queue_index_find (const queue_index_t *self, const char *id)
{
    queue_entry_t *entry = self->count ? *find_chain (self, queue_number_of (id)) : NULL;
    while (entry && strcmp (entry->id, id) != 0)
        entry = entry->chained;
    return entry;
}

static size_t find_undated (const queue_index_t *self, uint64_t number)
{
    size_t low = 0;
    for (size_t high = self->undated.count; low < high;) {
        const size_t middle = (low + high) / 2;
        if (self->undated.items[middle]->number < number)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

int queue_index_add (queue_index_t *self, const job_t *job, uint64_t changed)
{
    queue_line_t *line = upsert_line (self, job);
    if (!line)
        return -1;
    const size_t id_size = strlen (job->id) + 1;
    queue_entry_t *entry = memory_new (sizeof (*entry) + id_size);
    *entry = (queue_entry_t){.line = line,
                             .number = job->number,
                             .changed = changed,
                             .since_ms = job->waiting_clock_ms,
                             .submitted_ms = job->submitted_ms,
                             .priority = (int32_t)job->spec.priority,
                             .reason = wait_reason_find (job->reason)};
    memcpy (entry->id, job->id, id_size);
    line->count++;
    if (self->count++ == self->table.count)
        grow_table (self);
    chain_entry (self, entry);
    *array_add (&self->added) = entry;
    return 0;
}

void queue_index_settle (queue_index_t *self)
{
    if (self->added.count)
        qsort ((void *)self->added.items, self->added.count, sizeof (queue_entry_t *), by_arrival);
    for (size_t i = 0; i < self->added.count; i++) {
        queue_entry_t *entry = self->added.items[i];
        link_entry (entry);
        if (entry->since_ms)
            continue;
        const size_t place = find_undated (self, entry->number);
        *array_insert (&self->undated, place) = entry;
    }
    array_free (&self->added);
}

void queue_index_remove (queue_index_t *self, queue_entry_t *entry)
{
    queue_entry_t **chain = find_chain (self, entry->number);
    while (*chain != entry)
        chain = &(*chain)->chained;
    *chain = entry->chained;
    if (!entry->since_ms) {
        const size_t place = find_undated (self, entry->number);
        array_remove (&self->undated, place);
    }
    unlink_entry (entry);
    if (--entry->line->count == 0)
        remove_line (self, entry->line);
    self->count--;
    free (entry);
}

void queue_index_clear (queue_index_t *self)
{
    for (size_t i = 0; i < self->table.count; i++)
        for (queue_entry_t *entry = self->table.items[i], *next = NULL; entry; entry = next) {
            next = entry->chained;
            free (entry);
        }
    for (size_t i = 0; i < self->lines.count; i++)
        destroy_line (self->lines.items[i]);
    array_free (&self->lines);
    array_free (&self->undated);
    array_free (&self->table);
    array_free (&self->added);
    *self = (queue_index_t){.count = 0};
}

/*  ---- cursors --------------------------------------------------------------------------- */

static bool goes_before (int64_t priority, int64_t arrival_ms, uint64_t number,
                         const queue_cursor_t *other)
{
    if (priority != other->priority)
        return priority > other->priority;
    return arrival_ms != other->arrival_ms ? arrival_ms < other->arrival_ms
                                           : number < other->number;
}

bool queue_cursor_is_ahead (const queue_cursor_t *a, const queue_cursor_t *b)
{
    return goes_before (a->priority, a->arrival_ms, a->number, b);
}

/*  Moves to the best of the levels' next jobs. Returns false if there is none. */
static bool choose_level (queue_cursor_t *self, int64_t clock_ms)
{
    self->entry = NULL;
    for (size_t i = 0; i < self->level_count; i++) {
        const queue_level_t *level = &self->line->levels[i];
        queue_entry_t *entry = self->heads ? self->heads[i] : level->first;
        if (!entry)
            continue;
        const int64_t since_ms = self->heads ? entry->since_ms : level->since_ms;
        const uint64_t number = self->heads ? entry->number : level->number;
        const int64_t priority = queue_age (level->priority, since_ms ? clock_ms - since_ms : 0);
        if (!self->entry)
            self->highest = level->priority;
        else if (!goes_before (priority, queue_arrival (since_ms), number, self))
            continue;
        self->entry = entry;
        self->level = i;
        self->priority = priority;
        self->arrival_ms = queue_arrival (since_ms);
        self->number = number;
        self->since_ms = since_ms;
    }
    return self->entry != NULL;
}

queue_cursor_t queue_cursor_begin (const queue_line_t *line, int64_t clock_ms)
{
    queue_cursor_t cursor = {
        .owner = line->owner, .line = line, .left = line->count, .level_count = line->level_count};
    (void)choose_level (&cursor, clock_ms);
    return cursor;
}

int64_t queue_cursor_most_gained (const queue_cursor_t *self, int64_t clock_ms)
{
    if (!self->line)
        return self->priority - self->highest;
    int64_t most = 0;
    for (size_t i = 0; i < self->level_count; i++) {
        const int64_t since_ms = self->line->levels[i].since_ms;
        const int64_t gained = queue_age (0, since_ms ? clock_ms - since_ms : 0);
        most = gained > most ? gained : most;
    }
    return most;
}

bool queue_cursor_advance (queue_cursor_t *self, int64_t floor, int64_t clock_ms, arena_t *arena)
{
    if (!self->line || self->highest <= floor)
        return false;
    if (!self->heads) {
        self->heads =
            (queue_entry_t **)arena_alloc (arena, self->level_count * sizeof (queue_entry_t *));
        if (!self->heads)
            return false;
        for (size_t i = 0; i < self->level_count; i++)
            self->heads[i] = self->line->levels[i].first;
    }
    self->left--;
    self->heads[self->level] = self->entry->next;
    while (self->line->levels[self->level_count - 1].priority <= floor)
        self->level_count--;
    return choose_level (self, clock_ms);
}
