/*  chains - jobs that wait for other jobs: dependencies, and arrays with a limit */
#include "actors/ledger/chains.h"

#include "actors/protocol/dependencies.h"
#include "actors/protocol/job_array.h"
#include "runtime/array.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

enum { NAMING_MAX = 20 }; /* members of an array whose message names the jobs that it waits for */

struct ended_job {
    ended_job_t *next;
    const char *id, *array_id;
    job_phase_t phase;
    bool was_blocked;
    int64_t time_ms;
};

/*  ---- rows ------------------------------------------------------------------------------ */

/*  Reads into the command's arena, because loading a member empties scratch. */
static bool get_array (application_t *self, const char *id, job_array_t *array)
{
    const int found = self->fatal ? -1
                                  : ledger_get (self->txn, LEDGER_ARRAYS, ledger_key_text (id),
                                                &self->arena, array, self->error);
    self->fatal = found < 0;
    return found > 0;
}

static void put_array (application_t *self, const job_array_t *array)
{
    application_put (self, LEDGER_ARRAYS, ledger_key_text (array->id), &job_array_record, array);
}

/*  Empties scratch. */
static bool get_job (application_t *self, const char *id, job_t *job)
{
    arena_reset (&self->scratch);
    return application_get (self, LEDGER_JOBS, ledger_key_text (id), job);
}

static ledger_key_t make_dependent_key (const char *id, const char *dependent)
{
    ledger_key_t key = ledger_key_job (id);
    const size_t size = strlen (dependent);
    memcpy (key.bytes + key.size, dependent, size);
    key.size += size;
    return key;
}

/*  ---- why a job waits ------------------------------------------------------------------- */

static void set_wait (application_t *self, job_t *job, bool blocked, const char *reason,
                      const char *message)
{
    job->blocked = blocked;
    application_explain (self, job, reason, message);
}

static void set_released (application_t *self, job_t *job, bool is_first)
{
    /*  The scheduler would write this reason and start the job's ageing anyway, with one command for
        each member. */
    if (*job->array_id)
        job->waiting_clock_ms = application_clock (self, 1);
    if (is_first)
        set_wait (self, job, false, "Queued", "waits for the scheduler");
    else
        set_wait (self, job, false, "HigherPriorityAhead",
                  "earlier members of its array are ahead of it in the queue");
}

static void set_limited (application_t *self, job_t *job, const job_array_t *array)
{
    set_wait (self, job, true, "ArrayLimit",
              arena_printf (&self->scratch,
                            "its array runs at most %" PRIu64 " member%s at once, in their order",
                            array->limit, array->limit == 1 ? "" : "s"));
}

static bool has_room (const job_array_t *array)
{
    return !array->blocked && (!array->limit || array->active < array->limit);
}

static void store_wait (application_t *self, const job_t *job)
{
    application_put_job (self, job);
    application_note_job (self, job);
}

/*  Releases the next members, as far as the limit allows. The caller writes the array. */
static void release_members (application_t *self, job_array_t *array)
{
    job_t job;
    for (bool is_first = true; array->next < array->size && has_room (array); array->next++) {
        if (!get_job (self, job_array_member_id (array, array->next).text, &job) || !job.blocked)
            continue;
        set_released (self, &job, is_first);
        store_wait (self, &job);
        array->active++;
        is_first = false;
    }
}

/*  ---- stopping -------------------------------------------------------------------------- */

static void stop_job (application_t *self, const char *id, const end_job_t *how)
{
    job_state_t state;
    if (!application_load (self, id, &state) || state.job.phase == JOB_STOPPING ||
        job_phase_ended ((job_phase_t)state.job.phase))
        return;
    application_stop (self, &state, JOB_CANCELLED, how->reason, how->message);
    application_update_phase (self, &state, how->time_ms);
}

int chains_stop_array (application_t *self, const end_job_t *command)
{
    job_array_t array;
    if (!get_array (self, command->job_id, &array))
        return application_no_job (self, command->job_id);
    for (uint64_t i = 0; i < array.size; i++)
        stop_job (self, job_array_member_id (&array, i).text, command);
    return 0;
}

static void cancel_dependent (application_t *self, const char *id, const char *why, int64_t time_ms)
{
    const end_job_t command = {.job_id = id,
                               .reason = REASON_DEPENDENCY_FAILED,
                               .message = arena_strdup (&self->arena, why),
                               .time_ms = time_ms};
    if (job_array_is_id (id))
        (void)chains_stop_array (self, &command);
    else
        stop_job (self, id, &command);
}

/*  ---- after an end ---------------------------------------------------------------------- */

/*  Reads the dependencies of a job into scratch. They were known when it was submitted. */
static bool read_dependencies (application_t *self, const job_t *job, dependencies_t *dependencies)
{
    self->fatal |=
        dependencies_read (self->txn, &job->spec, &self->scratch, dependencies, self->error) != 0;
    return !self->fatal;
}

static void review_job (application_t *self, const char *id, int64_t time_ms)
{
    dependencies_t dependencies;
    job_t job;
    if (!get_job (self, id, &job) || !job.blocked || !read_dependencies (self, &job, &dependencies))
        return;
    if (dependencies.state == DEPENDENCIES_FAILED) {
        cancel_dependent (self, id, dependencies.message, time_ms);
        return;
    }
    if (dependencies.state == DEPENDENCIES_MET)
        set_released (self, &job, true);
    else
        set_wait (self, &job, true, REASON_DEPENDENCY, dependencies.message);
    store_wait (self, &job);
}

static void review_array (application_t *self, const char *id, int64_t time_ms)
{
    dependencies_t dependencies;
    job_array_t array;
    job_t job;
    if (!get_array (self, id, &array) || !array.blocked ||
        !get_job (self, job_array_member_id (&array, 0).text, &job) ||
        !read_dependencies (self, &job, &dependencies))
        return;
    if (dependencies.state == DEPENDENCIES_FAILED) {
        cancel_dependent (self, id, dependencies.message, time_ms);
        return;
    }
    const char *message = arena_strdup (&self->arena, dependencies.message);
    array.blocked = dependencies.state == DEPENDENCIES_OPEN;
    release_members (self, &array);
    put_array (self, &array);
    /*  The other members name no job, so that each dependency does not cost a write of all. */
    const uint64_t end = array.blocked && array.size > NAMING_MAX ? NAMING_MAX : array.size;
    for (uint64_t i = array.next; i < end; i++) {
        if (!get_job (self, job_array_member_id (&array, i).text, &job) || !job.blocked)
            continue;
        if (array.blocked)
            set_wait (self, &job, true, REASON_DEPENDENCY, message);
        else
            set_limited (self, &job, &array);
        application_put_job (self, &job);
    }
}

typedef struct {
    ARRAY (const char *) ids;
    size_t prefix_size;
    arena_t *arena;
} dependents_t;

static bool collect_dependent (void *context, slice_t key, slice_t value)
{
    dependents_t *self = context;
    (void)value;
    *array_add (&self->ids) = arena_strndup (
        self->arena, (const char *)key.data + self->prefix_size, key.size - self->prefix_size);
    return !self->arena->failed;
}

/*  Looks again at all that waits for a job or an array. */
static void review_dependents (application_t *self, const char *id, bool has_ended, int64_t time_ms)
{
    const ledger_key_t prefix = ledger_key_job (id);
    dependents_t dependents = {.prefix_size = prefix.size, .arena = &self->arena};
    tables_each (self->txn, LEDGER_DEPENDENTS, ledger_slice (&prefix), (slice_t){NULL, 0},
                 collect_dependent, &dependents);
    for (size_t i = 0; i < dependents.ids.count && !self->arena.failed; i++) {
        const char *dependent = dependents.ids.items[i];
        if (has_ended)
            application_erase (self, LEDGER_DEPENDENTS, make_dependent_key (id, dependent));
        (job_array_is_id (dependent) ? review_array : review_job) (self, dependent, time_ms);
    }
    array_free (&dependents.ids);
}

static void count_member (application_t *self, const ended_job_t *ended)
{
    job_array_t array;
    if (!get_array (self, ended->array_id, &array))
        return;
    array.active -= !ended->was_blocked;
    array.succeeded += ended->phase == JOB_SUCCEEDED;
    array.cancelled += ended->phase == JOB_CANCELLED;
    array.failed += ended->phase == JOB_FAILED || ended->phase == JOB_TIMED_OUT;
    const bool has_ended = job_phase_ended (job_array_outcome (&array));
    const bool is_first_loss = ended->phase != JOB_SUCCEEDED && array.failed + array.cancelled == 1;
    array.blocked &= !has_ended;
    release_members (self, &array);
    put_array (self, &array);
    if (has_ended || is_first_loss)
        review_dependents (self, array.id, has_ended, ended->time_ms);
}

void chains_note_end (application_t *self, job_t *job)
{
    ended_job_t *ended = arena_alloc (&self->arena, sizeof (*ended));
    if (!ended)
        return;
    *ended =
        (ended_job_t){.next = self->ended,
                      .id = arena_strdup (&self->arena, job->id),
                      .array_id = arena_strdup (&self->arena, job->array_id ? job->array_id : ""),
                      .phase = (job_phase_t)job->phase,
                      .was_blocked = job->blocked,
                      .time_ms = job->ended_ms};
    self->ended = ended;
    job->blocked = false;
}

/*  A loop, not recursion: a chain may have any length. */
void chains_settle (application_t *self)
{
    while (self->ended && !self->fatal && !self->arena.failed) {
        const ended_job_t *ended = self->ended;
        self->ended = ended->next;
        review_dependents (self, ended->id, true, ended->time_ms);
        if (*ended->array_id)
            count_member (self, ended);
    }
}

/*  ---- submitting ------------------------------------------------------------------------ */

/*  Gives the job its index, also in its environment. The memory is in scratch. */
static void make_member (application_t *self, job_t *job, const job_array_t *array,
                         uint64_t position, uint64_t index)
{
    arena_t *arena = &self->scratch;
    const record_map_t env = job->spec.env;
    record_pair_t *pairs = arena_alloc (arena, (env.count + JOB_ARRAY_VARIABLES) * sizeof (*pairs));
    job->id = arena_strdup (arena, job_array_member_id (array, position).text);
    job->number = array->first_number + position;
    job->array_id = array->id;
    job->array_index = index;
    if (!pairs)
        return;
    pairs[0] = (record_pair_t){JOB_ARRAY_VARIABLE "ID", array->id};
    pairs[1] = (record_pair_t){JOB_ARRAY_VARIABLE "INDEX", arena_printf (arena, "%" PRIu64, index)};
    pairs[2] =
        (record_pair_t){JOB_ARRAY_VARIABLE "SIZE", arena_printf (arena, "%" PRIu64, array->size)};
    for (size_t i = 0; i < env.count; i++)
        pairs[JOB_ARRAY_VARIABLES + i] = env.items[i];
    job->spec.env = (record_map_t){pairs, env.count + JOB_ARRAY_VARIABLES};
}

static void add_array (application_t *self, const char *id, const job_t *model,
                       const array_indexes_t *indexes)
{
    job_array_t array = {.id = id,
                         .indexes = model->spec.array,
                         .first_number = model->number,
                         .size = indexes->count,
                         .limit = indexes->limit,
                         .blocked = model->blocked};
    for (size_t i = 0; i < indexes->count && !self->fatal; i++) {
        job_t job = *model;
        arena_reset (&self->scratch);
        make_member (self, &job, &array, i, indexes->items[i]);
        if (has_room (&array)) {
            set_released (self, &job, !i);
            array.next = ++array.active;
        } else if (!array.blocked)
            set_limited (self, &job, &array);
        else if (i >= NAMING_MAX)
            set_wait (self, &job, true, REASON_DEPENDENCY,
                      "waits for the same jobs as the first members of its array");
        self->fatal |= self->scratch.failed;
        if (!self->fatal)
            application_add_job (self, &job);
    }
    put_array (self, &array);
}

uint64_t chains_submit (application_t *self, const job_t *job)
{
    const bool is_array = job_array_is_wanted (&job->spec);
    const char *id =
        is_array ? arena_printf (&self->arena, "%s" JOB_ARRAY_SUFFIX, job->id) : job->id;
    array_indexes_t indexes = {.count = 1};
    dependencies_t dependencies;
    nexus_error_t error;
    job_t model = *job;
    if (!id || (is_array && job_array_parse (job->spec.array, &self->arena, &indexes, self->error)))
        return 0;
    if (dependencies_read (self->txn, &job->spec, &self->arena, &dependencies, &error)) {
        self->fatal = error.code != NEXUS_INVALID;
        nexus_error_set (self->error, error.code, "%s", error.text);
        return 0;
    }
    if (dependencies.state == DEPENDENCIES_MET)
        set_released (self, &model, true);
    else
        set_wait (self, &model, true, REASON_DEPENDENCY, dependencies.message);
    if (is_array)
        add_array (self, id, &model, &indexes);
    else
        application_add_job (self, &model);
    for (size_t i = 0; i < dependencies.open.count; i++)
        application_put_bytes (self, LEDGER_DEPENDENTS,
                               make_dependent_key (dependencies.open.items[i], id),
                               (slice_t){"", 0});
    /*  Not a refusal: a script must get the same result whether the other job ends before or after
        this submission. */
    if (dependencies.state == DEPENDENCIES_FAILED)
        cancel_dependent (self, id, dependencies.message, job->submitted_ms);
    (void)snprintf (self->value, LEDGER_VALUE_MAX, "%s", job->id);
    return indexes.count;
}
