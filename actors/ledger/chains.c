/*  chains - jobs that wait for other jobs: dependencies, and arrays with a limit */
#include "actors/ledger/chains.h"

#include "actors/ledger/phases.h"
#include "actors/protocol/tables/dependencies.h"
#include "actors/protocol/rules/job_array.h"
#include "runtime/planted.h"
#include "actors/protocol/tables/user.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

enum { NAMING_MAX = 20 }; /* members of an array whose message names the jobs that it waits for */

/*  Does one step. Returns true if the chore is done. */
typedef bool (chore_step_fn) (application_t *self, chore_t *chore);

/*  Its texts are in the backlog's arena. */
struct chore {
    chore_t *next;
    chore_step_fn *step;
    const char *id; /* of a job or an array */
    int64_t time_ms;
    uint64_t position; /* of the next member */
    union {
        struct {
            const char *reason, *message;
        } why;
        struct {
            const job_t *model;
            const job_array_t *array;
            const uint32_t *indexes;
            bool with_rows;
        } members;
        const char *ended_id; /* for which it waits no longer; or NULL */
    };
};

/*  ---- the backlog ----------------------------------------------------------------------- */

bool ledger_backlog_is_open (const ledger_backlog_t *self)
{
    return self->first || self->ended;
}

void ledger_backlog_clear (ledger_backlog_t *self)
{
    arena_reset (&self->arena);
    *self = (ledger_backlog_t){.first = NULL};
}

static const char *keep_text (application_t *self, const char *text)
{
    return arena_strdup (&self->backlog->arena, text);
}

static void add_chore (application_t *self, chore_t chore)
{
    ledger_backlog_t *backlog = self->backlog;
    chore.id = keep_text (self, chore.id);
    chore_t *added = arena_copy (&backlog->arena, &chore, sizeof (chore));
    if (!added)
        return;
    *(backlog->first ? &backlog->last->next : &backlog->first) = added;
    backlog->last = added;
}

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

/*  ---- why a job waits ------------------------------------------------------------------- */

static void set_wait (application_t *self, job_t *job, bool blocked, const char *reason,
                      const char *message)
{
    job->blocked = blocked;
    application_explain (self, job, reason, message);
}

/*  With is_dated, the job gains priority from now on. Else the scheduler must date it, with a command. */
static void set_released (application_t *self, job_t *job, bool is_dated)
{
    if (is_dated)
        job->waiting_clock_ms = application_clock (self, 1);
    set_wait (self, job, false, "Queued", "waits for the scheduler");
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
    return !array->blocked &&
           (!array->limit || array->active < array->limit + PLANTED (ONE_TOO_MANY));
}

static void store_wait (application_t *self, const job_t *job)
{
    application_put_job (self, job);
    application_note_job (self, job);
}

/*  Releases the next members, as far as the limit allows. */
static bool release_member (application_t *self, chore_t *chore)
{
    job_array_t array;
    job_t job;
    if (!get_array (self, chore->id, &array) || array.next == array.size || !has_room (&array))
        return true;
    if (get_job (self, job_array_member_id (&array, array.next++).text, &job) && job.blocked) {
        set_released (self, &job, true);
        store_wait (self, &job);
        array.active++;
    }
    put_array (self, &array);
    return false;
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

static bool stop_member (application_t *self, chore_t *chore)
{
    job_array_t array;
    if (!get_array (self, chore->id, &array))
        return true;
    stop_job (self, job_array_member_id (&array, chore->position++).text,
              &(end_job_t){.reason = chore->why.reason,
                           .message = chore->why.message,
                           .time_ms = chore->time_ms});
    return chore->position == array.size;
}

int chains_stop_array (application_t *self, const end_job_t *command)
{
    if (!application_has (self, LEDGER_ARRAYS, ledger_key_text (command->job_id)))
        return application_no_job (self, command->job_id);
    add_chore (self, (chore_t){.step = stop_member,
                               .id = command->job_id,
                               .time_ms = command->time_ms,
                               .why = {keep_text (self, command->reason),
                                       keep_text (self, command->message)}});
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

/*  Says what the next blocked member waits for. Only the first ones name other jobs, so that each
    dependency does not cost a write of all. */
static bool explain_member (application_t *self, chore_t *chore)
{
    job_array_t array;
    job_t job;
    if (!get_array (self, chore->id, &array))
        return true;
    if (chore->position < array.next)
        chore->position = array.next;
    if (chore->position >= array.size || (array.blocked && chore->position >= NAMING_MAX))
        return true;
    if (!get_job (self, job_array_member_id (&array, chore->position++).text, &job) || !job.blocked)
        return false;
    if (array.blocked)
        set_wait (self, &job, true, REASON_DEPENDENCY, chore->why.message);
    else
        set_limited (self, &job, &array);
    application_put_job (self, &job);
    return false;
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
    array.blocked = dependencies.state == DEPENDENCIES_OPEN;
    put_array (self, &array);
    add_chore (self, (chore_t){.step = release_member, .id = id});
    add_chore (self, (chore_t){.step = explain_member,
                               .id = id,
                               .why.message = keep_text (self, dependencies.message)});
}

static bool review_dependent (application_t *self, chore_t *chore)
{
    if (chore->ended_id)
        application_erase (self, LEDGER_DEPENDENTS, ledger_key_pair (chore->ended_id, chore->id));
    (job_array_is_id (chore->id) ? review_array : review_job) (self, chore->id, chore->time_ms);
    return true;
}

typedef struct {
    application_t *application;
    size_t prefix_size;
    chore_t chore;
} dependents_t;

static bool note_dependent (void *context, slice_t key, slice_t value)
{
    dependents_t *self = context;
    char id[64];
    (void)value;
    (void)snprintf (id, sizeof (id), "%.*s", (int)(key.size - self->prefix_size),
                    (const char *)key.data + self->prefix_size);
    chore_t chore = self->chore;
    chore.id = id;
    add_chore (self->application, chore);
    return true;
}

/*  Looks again at all that waits for a job or an array. id is in the backlog's arena. */
static void review_dependents (application_t *self, const char *id, bool has_ended, int64_t time_ms)
{
    const ledger_key_t prefix = ledger_key_job (id);
    dependents_t dependents = {
        self,
        prefix.size,
        {.step = review_dependent, .time_ms = time_ms, .ended_id = has_ended ? id : NULL}};
    tables_each (self->txn, LEDGER_DEPENDENTS, ledger_slice (&prefix), (slice_t){NULL, 0},
                 note_dependent, &dependents);
}

static void follow_end (application_t *self, const ended_job_t *ended)
{
    const job_phase_t phase = ended->phase;
    job_array_t array;
    if (!ended->was_blocked || !PLANTED (CHAIN_ENDS_EARLY))
        review_dependents (self, ended->id, true, ended->time_ms);
    if (!*ended->array_id || !get_array (self, ended->array_id, &array))
        return;
    array.active -= !ended->was_blocked || PLANTED (STOP_FREES_A_TURN);
    array.succeeded += phase == JOB_SUCCEEDED;
    array.cancelled += phase == JOB_CANCELLED;
    array.failed += phase == JOB_FAILED || phase == JOB_TIMED_OUT;
    const bool has_ended = job_phase_ended (job_array_outcome (&array));
    const bool is_first_loss = phase != JOB_SUCCEEDED && array.failed + array.cancelled == 1;
    array.blocked &= !has_ended;
    put_array (self, &array);
    if (array.next < array.size && has_room (&array))
        add_chore (self, (chore_t){.step = release_member, .id = array.id});
    if (has_ended || is_first_loss)
        review_dependents (self, ended->array_id, has_ended, ended->time_ms);
}

/*  A loop, not recursion: a chain may have any length. */
void chains_settle (application_t *self, size_t steps)
{
    ledger_backlog_t *backlog = self->backlog;
    for (; steps && ledger_backlog_is_open (backlog); steps--) {
        if (self->fatal || self->arena.failed || self->scratch.failed || backlog->arena.failed)
            return;
        chore_t *chore = backlog->first;
        if (!chore) {
            const ended_job_t *ended = backlog->ended;
            backlog->ended = ended->next;
            follow_end (self, ended);
        } else if (chore->step (self, chore))
            backlog->first = chore->next;
    }
    if (!ledger_backlog_is_open (backlog))
        return;
    backlog->index = self->index;
    backlog->events = self->events;
    backlog->time_ms = application_time (self);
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

static bool add_member (application_t *self, chore_t *chore)
{
    const job_array_t *array = chore->members.array;
    const uint64_t i = chore->position++;
    job_t job = *chore->members.model;
    arena_reset (&self->scratch);
    make_member (self, &job, array, i, chore->members.indexes[i]);
    if (i < array->next)
        set_released (self, &job, true);
    else if (!array->blocked) {
        set_limited (self, &job, array);
        job.waiting_clock_ms = 0;
    } else if (i >= NAMING_MAX)
        set_wait (self, &job, true, REASON_DEPENDENCY,
                  "waits for the same jobs as the first members of its array");
    if (!self->scratch.failed)
        application_add_job (self, &job, chore->members.with_rows);
    return chore->position == array->size;
}

static void add_array (application_t *self, const char *id, const job_t *job,
                       const array_indexes_t *indexes, bool with_rows)
{
    arena_t *arena = &self->backlog->arena;
    job_t *model = arena_alloc (arena, sizeof (*model));
    job_array_t *array = arena_alloc (arena, sizeof (*array));
    if (!model || !array || record_clone (&job_record, job, arena, model))
        return;
    *array = (job_array_t){.id = keep_text (self, id),
                           .indexes = model->spec.array,
                           .first_number = model->number,
                           .size = indexes->count,
                           .limit = indexes->limit,
                           .blocked = model->blocked};
    if (!array->blocked)
        array->next = array->limit && array->limit < array->size ? array->limit : array->size;
    array->active = array->next;
    put_array (self, array);
    add_chore (self, (chore_t){.step = add_member,
                               .id = id,
                               .members = {model, array,
                                           arena_copy (arena, indexes->items,
                                                       indexes->count * sizeof (uint32_t)),
                                           with_rows}});
}

/*  Counts the new jobs of a user. Returns -1 if they are too many. */
static int count_queued (application_t *self, const char *owner, uint64_t jobs)
{
    const ledger_key_t key = ledger_key_queued (owner);
    const uint64_t queued = application_number (self, key);
    if (queued + jobs > USER_QUEUED_MAX)
        return nexus_error_set (
            self->error, NEXUS_DENIED,
            "user %s has %" PRIu64 " jobs that have not started, and %" PRIu64
            " more would exceed the limit of %d: wait until some have started, or "
            "stop some (nexus job list --phase queued --owner %s)",
            user_name (owner), queued, jobs, USER_QUEUED_MAX, user_name (owner));
    application_put_number (self, key, queued + jobs);
    return 0;
}

uint64_t chains_submit (application_t *self, const job_t *job, int64_t clock_ms)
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
    if (clock_ms && count_queued (self, job->owner, indexes.count))
        return 0;
    (void)application_clock (self, clock_ms);
    if (dependencies.state == DEPENDENCIES_MET)
        set_released (self, &model, clock_ms != 0);
    else
        set_wait (self, &model, true, REASON_DEPENDENCY, dependencies.message);
    if (is_array)
        add_array (self, id, &model, &indexes, !clock_ms);
    else
        application_add_job (self, &model, !clock_ms);
    for (size_t i = 0; i < dependencies.open.count; i++)
        application_put_bytes (self, LEDGER_DEPENDENTS,
                               ledger_key_pair (dependencies.open.items[i], id), (slice_t){"", 0});
    /*  Not a refusal: a script must get the same result whether the other job ends before or after
        this submission. */
    if (dependencies.state == DEPENDENCIES_FAILED)
        cancel_dependent (self, id, dependencies.message, job->submitted_ms);
    (void)snprintf (self->value, LEDGER_VALUE_MAX, "%s", job->id);
    return indexes.count;
}
