/*  user - the share, the quota and the highest priority of each user, and what counts for a quota */
#include "actors/protocol/tables/user.h"

#include "actors/protocol/rules/gang.h"
#include "actors/protocol/rules/gpu_range.h"
#include "runtime/planted.h"
#include "runtime/record/units.h"

#include <inttypes.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* clang-format off */
#define RECORD_SELF user_limits_t
RECORD_DEFINE (user_limits, 0, 0, "The share, the quota and the highest priority of a user.", USER_LIMITS)
#undef RECORD_SELF
#define RECORD_SELF user_amount_t
RECORD_DEFINE (user_amount, 0, 0, "Resources that count for a quota.", USER_AMOUNT)
#undef RECORD_SELF
#define RECORD_SELF user_t
RECORD_DEFINE (user, 0, 0, "The settings of a user, and what it uses.", USER)
#undef RECORD_SELF
#define RECORD_SELF set_user_t
RECORD_DEFINE (set_user, 810, 0, "Change the settings of a user.", SET_USER)
#undef RECORD_SELF
#define RECORD_SELF preempt_job_t
RECORD_DEFINE (preempt_job, 811, 0, "Stop the ranks of a job, and return it to the queue.", PREEMPT_JOB)
#undef RECORD_SELF
#define RECORD_SELF user_request_t
RECORD_DEFINE (user_request, 0, 0, "New settings of a user.", USER_REQUEST)
#undef RECORD_SELF
#define RECORD_SELF user_info_t
RECORD_DEFINE (user_info, 0, 0, "A user with its settings and its use of the cluster.", USER_INFO)
#undef RECORD_SELF
#define RECORD_SELF user_list_t
RECORD_DEFINE (user_list, 0, 0, "The users of the cluster.", USER_LIST)
#undef RECORD_SELF
/* clang-format on */

enum { MICROCORES, MEMORY, GPUS, KINDS };

typedef struct {
    double of[KINDS];
} vector_t;

/*  ---- settings -------------------------------------------------------------------------- */

const user_limits_t user_limits_unset = {USER_UNSET, USER_UNSET, USER_UNSET, USER_UNSET,
                                         USER_PRIORITY_UNSET};
const user_limits_t user_limits_none = {1, USER_UNLIMITED, USER_UNLIMITED, USER_UNLIMITED,
                                        USER_PRIORITY_MAX};

static bool equals (double a, double b)
{
    return a >= b && a <= b;
}

bool user_is_set (double value)
{
    return !equals (value, USER_UNSET);
}

user_limits_t user_limits_merge (user_limits_t own, const user_limits_t *other)
{
    return (user_limits_t){.share = user_is_set (own.share) ? own.share : other->share,
                           .cpu = user_is_set (own.cpu) ? own.cpu : other->cpu,
                           .memory = own.memory != USER_UNSET ? own.memory : other->memory,
                           .gpus = own.gpus != USER_UNSET ? own.gpus : other->gpus,
                           .max_priority = own.max_priority != USER_PRIORITY_UNSET
                                               ? own.max_priority
                                               : other->max_priority};
}

int user_limits_check (const user_limits_t *self, nexus_error_t *error)
{
    const user_limits_t all = user_limits_merge (*self, &user_limits_none);
    const struct {
        const char *name;
        double value, min, max;
        bool is_quota;
    } ranges[] = {
        {"share", all.share, 0.001, 1e6, false},
        {"cpu", all.cpu, 0, 1e9, true},
        {"memory", (double)all.memory, 0, 9e15, true},
        {"gpus", (double)all.gpus, 0, 1e9, true},
        {"max_priority", (double)all.max_priority, -USER_PRIORITY_MAX, USER_PRIORITY_MAX, false}};
    for (size_t i = 0; i < sizeof (ranges) / sizeof (ranges[0]); i++)
        if (!(ranges[i].value >= ranges[i].min && ranges[i].value <= ranges[i].max) &&
            !(ranges[i].is_quota && equals (ranges[i].value, USER_UNLIMITED)))
            return nexus_error_set (
                error, NEXUS_INVALID, "%s: expected %.10g to %.10g%s; found %.10g", ranges[i].name,
                ranges[i].min, ranges[i].max, ranges[i].is_quota ? ", or -1 for unlimited" : "",
                ranges[i].value);
    return 0;
}

int user_read_limits (tables_txn_t *txn, const char *owner, user_limits_t *ret_limits,
                      nexus_error_t *error)
{
    const char *const names[] = {USER_DEFAULT, user_name (owner)};
    user_limits_t limits = user_limits_none;
    arena_t arena = {.limit = 0};
    int found = 0;
    for (size_t i = 0; i < 2 && found >= 0; i++) {
        user_t user;
        found = ledger_get (txn, LEDGER_USERS, ledger_key_text (names[i]), &arena, &user, error);
        if (found > 0)
            limits = user_limits_merge (user.limits, &limits);
    }
    arena_reset (&arena);
    if (found < 0)
        return -1;
    *ret_limits = limits;
    return 0;
}

int user_check_job (tables_txn_t *txn, const char *owner, const job_spec_t *spec,
                    nexus_error_t *error)
{
    user_limits_t limits;
    user_excess_t excess;
    if (user_read_limits (txn, owner, &limits, error))
        return -1;
    if (spec->priority > limits.max_priority && !PLANTED (ANY_PRIORITY))
        return nexus_error_set (error, NEXUS_DENIED,
                                "priority: the job has %" PRIi64
                                ", and the highest of user %s is %" PRIi64
                                ": lower it, or ask an administrator (nexus user set)",
                                spec->priority, user_name (owner), limits.max_priority);
    if (user_find_excess (&limits, &(user_amount_t){0}, &spec->resources, (size_t)spec->gang.min,
                          &excess))
        return nexus_error_set (error, NEXUS_DENIED,
                                "resources: the job needs %s at once, and the quota of user %s is "
                                "%s: ask for less, or ask an administrator (nexus user set)",
                                excess.needed, user_name (owner), excess.quota);
    return 0;
}

/*  ---- use ------------------------------------------------------------------------------- */

size_t user_count_ranks (const job_t *job, const task_t *tasks, size_t count)
{
    size_t placed = 0, waiting = 0;
    if (job->phase == JOB_QUEUED || job_phase_ended ((job_phase_t)job->phase))
        return 0;
    for (size_t i = 0; i < count; i++) {
        placed += task_is_placed (&tasks[i]);
        waiting += tasks[i].phase == TASK_WAITING;
    }
    if (job->phase == JOB_STOPPING || job_is_preempted (job) || PLANTED (FORGET_REPLACEMENTS))
        return placed;
    if (job_is_elastic (job)) {
        const size_t needed = gang_count (job, tasks, count).needed;
        return placed > needed ? placed : needed;
    }
    if (job_is_resizable (&job->spec))
        return (size_t)job->resizing.size;
    /*  Ranks that have succeeded run again if the others restart. */
    return job_restarts_together (job) ? count : placed + waiting;
}

static vector_t vector_of_rank (const resources_t *rank)
{
    return (vector_t){{floor ((rank->cpu * 1e6) + 1e-3), (double)rank->memory, (double)rank->gpus}};
}

static vector_t vector_of_amount (const user_amount_t *amount)
{
    return (vector_t){{amount->microcores, amount->memory, amount->gpus}};
}

static vector_t vector_of_quota (const user_limits_t *limits)
{
    return (vector_t){{round (limits->cpu * 1e6), (double)limits->memory, (double)limits->gpus}};
}

void user_amount_add (user_amount_t *self, const resources_t *rank, int64_t ranks)
{
    const vector_t need = vector_of_rank (rank);
    self->microcores += need.of[MICROCORES] * (double)ranks;
    self->memory += need.of[MEMORY] * (double)ranks;
    self->gpus += need.of[GPUS] * (double)ranks;
}

static double count_fitting (double quota, double used, double need)
{
    return quota < 0 || need <= 0 ? (double)INFINITY : fmax (floor ((quota - used) / need), 0);
}

size_t user_count_fitting (const user_limits_t *limits, const user_amount_t *used,
                           const resources_t *rank, size_t max)
{
    const vector_t quota = vector_of_quota (limits);
    const vector_t has = vector_of_amount (used);
    const vector_t need = vector_of_rank (rank);
    double count = (double)max;
    for (size_t i = 0; i < KINDS; i++)
        count = fmin (count, count_fitting (quota.of[i], has.of[i], need.of[i]));
    return (size_t)count;
}

double user_dominant_share (const user_amount_t *used, const user_amount_t *total)
{
    const vector_t has = vector_of_amount (used);
    const vector_t all = vector_of_amount (total);
    double share = 0;
    for (size_t i = 0; i < KINDS; i++)
        if (all.of[i] > 0)
            share = fmax (share, has.of[i] / all.of[i]);
    return share;
}

static void describe (size_t kind, double value, char *text, size_t size)
{
    const double count = kind == MICROCORES ? value / 1e6 : value;
    if (kind == MEMORY)
        snprintf (text, size, "%s of memory", figure_bytes ((uint64_t)fmin (value, 1e19)).text);
    else
        snprintf (text, size, "%.10g %s%s", count, kind == GPUS ? "GPU" : "core",
                  equals (count, 1) ? "" : "s");
}

bool user_find_excess (const user_limits_t *limits, const user_amount_t *used,
                       const resources_t *rank, size_t ranks, user_excess_t *ret_excess)
{
    const vector_t quota = vector_of_quota (limits);
    const vector_t has = vector_of_amount (used);
    const vector_t need = vector_of_rank (rank);
    for (size_t i = KINDS; i-- > 0;) {
        if (count_fitting (quota.of[i], has.of[i], need.of[i]) >= (double)ranks)
            continue;
        describe (i, need.of[i] * (double)ranks, ret_excess->needed, sizeof (ret_excess->needed));
        describe (i, has.of[i], ret_excess->used, sizeof (ret_excess->used));
        describe (i, quota.of[i], ret_excess->quota, sizeof (ret_excess->quota));
        return true;
    }
    return false;
}

/*  ---- all jobs -------------------------------------------------------------------------- */

typedef struct {
    tables_txn_t *txn;
    user_visit_fn *visit;
    void *context;
    arena_t arena;
    nexus_error_t *error;
    bool failed;
} visiting_t;

static bool visit_job (void *context, slice_t key, slice_t value)
{
    visiting_t *self = context;
    task_t *tasks = NULL;
    size_t count = 0;
    job_t job;
    char id[64];
    (void)value;
    snprintf (id, sizeof (id), "%.*s", (int)key.size, (const char *)key.data);
    arena_reset (&self->arena);
    const int found = ledger_get_job (self->txn, id, &self->arena, &job, self->error);
    self->failed =
        found < 0 || (found && job.phase != JOB_QUEUED &&
                      ledger_list_tasks (self->txn, id, &self->arena, &tasks, &count, self->error));
    if (found && !self->failed)
        self->visit (self->context, &job, user_count_ranks (&job, tasks, count),
                     job_count_extra_gpus (&job.spec, tasks, count));
    return !self->failed;
}

int user_visit_jobs (tables_txn_t *txn, user_visit_fn *visit, void *context, nexus_error_t *error)
{
    visiting_t self = {.txn = txn, .visit = visit, .context = context, .error = error};
    tables_each (txn, LEDGER_ACTIVE, (slice_t){NULL, 0}, (slice_t){NULL, 0}, visit_job, &self);
    arena_reset (&self.arena);
    return self.failed ? -1 : 0;
}

typedef struct {
    user_t *users;
    size_t count;
    char wrong[64]; /* a job */
} checking_t;

static int compare_user (const void *name, const void *user)
{
    return strcmp (name, ((const user_t *)user)->name);
}

static void subtract_job (void *context, const job_t *job, size_t ranks, uint64_t extra_gpus)
{
    checking_t *self = context;
    user_t *user = self->count ? bsearch (user_name (job->owner), self->users, self->count,
                                          sizeof (user_t), compare_user)
                               : NULL;
    if (job->counted_ranks != ranks || job->counted_extra_gpus != extra_gpus)
        snprintf (self->wrong, sizeof (self->wrong), "%s", job->id);
    else if (user) {
        user_amount_add (&user->used, &job->spec.resources, -(int64_t)ranks);
        user->used.gpus -= (double)extra_gpus;
    }
}

int user_check_table (tables_txn_t *txn, nexus_error_t *error)
{
    checking_t self = {.count = 0};
    arena_t arena = {.limit = 0};
    void *users = NULL;
    if (!ledger_number (txn, LEDGER_USERS_COUNTED))
        return 0;
    int rc = ledger_list (txn, LEDGER_USERS, NULL, NULL, 0, &arena, &users, &self.count, error);
    self.users = users;
    if (rc == 0)
        rc = user_visit_jobs (txn, subtract_job, &self, error);
    if (rc == 0 && *self.wrong)
        rc = nexus_error_set (error, NEXUS_CORRUPT, "job %s: counted_ranks is wrong", self.wrong);
    for (size_t i = 0; rc == 0 && i < self.count; i++)
        if (!record_equal (&user_amount_record, &self.users[i].used, &(user_amount_t){0}))
            rc = nexus_error_set (error, NEXUS_CORRUPT,
                                  "table users: the use of %s is not that of its jobs",
                                  self.users[i].name);
    arena_reset (&arena);
    return rc;
}

/*  ---- preemption ------------------------------------------------------------------------ */

bool job_may_be_preempted (const job_t *job, const task_t *tasks, size_t count)
{
    const bool ends_together = job_ranks_are_coupled (&job->spec) || job_is_elastic (job);
    size_t placed = 0;
    if ((!job->spec.preemptible && !PLANTED (PREEMPT_ANY)) || job->phase == JOB_QUEUED ||
        job->phase == JOB_STOPPING || job_is_preempted (job) || job_is_stalled (job) ||
        !job_may_start (job, tasks, count))
        return false;
    for (const task_t *task = tasks; task < tasks + count; task++) {
        if (task->lost || task->finishing || (ends_together && task->phase == TASK_SUCCEEDED))
            return false;
        placed += task_is_placed (task);
    }
    return placed > 0;
}

bool job_is_yielding (const job_t *job)
{
    return job_is_preempted (job) && job->phase == JOB_RECOVERING;
}
