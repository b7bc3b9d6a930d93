/*  dependencies - whether the jobs and arrays that a job names let it start */
#include "actors/protocol/tables/dependencies.h"

#include "actors/protocol/rules/conditions.h"
#include "actors/protocol/rules/job_array.h"
#include "runtime/planted.h"

#include <string.h>

enum { SHOWN = 4 };

/*  How far a job or an array is. */
typedef struct {
    job_phase_t phase;
    bool cannot_succeed; /* it is an array, and a member has ended without success */
} progress_t;

/*  Returns as ledger_get. */
static int read_progress (tables_txn_t *txn, const char *id, arena_t *arena,
                          progress_t *ret_progress, nexus_error_t *error)
{
    job_array_t array;
    job_t job;
    if (!*id || strlen (id) > CONDITION_ID_MAX)
        return 0;
    const bool is_array = job_array_is_id (id);
    const int found =
        is_array ? ledger_get (txn, LEDGER_ARRAYS, ledger_key_text (id), arena, &array, error)
                 : ledger_get_job (txn, id, arena, &job, error);
    if (found > 0 && is_array)
        *ret_progress = (progress_t){job_array_outcome (&array), array.failed || array.cancelled};
    else if (found > 0)
        *ret_progress = (progress_t){(job_phase_t)job.phase, false};
    return found;
}

/*  Returns why the condition can no longer hold, or NULL if it can. */
static const char *find_obstacle (const condition_t *condition, progress_t progress)
{
    static const char *const endings[] = {[JOB_SUCCEEDED] = "it has succeeded",
                                          [JOB_FAILED] = "it has failed",
                                          [JOB_CANCELLED] = "it was cancelled",
                                          [JOB_TIMED_OUT] = "it has timed out"};
    if (job_phase_ended (progress.phase))
        return condition->outcomes & 1U << progress.phase || PLANTED (ANY_END_WILL_DO)
                   ? NULL
                   : endings[progress.phase];
    return progress.cannot_succeed && !PLANTED (WAIT_IN_VAIN) &&
                   condition->outcomes == 1U << JOB_SUCCEEDED
               ? "a member of it has ended without success"
               : NULL;
}

int dependencies_read (tables_txn_t *txn, const job_spec_t *spec, arena_t *arena,
                       dependencies_t *ret_dependencies, nexus_error_t *error)
{
    record_strings_t open = {arena_alloc (arena, (conditions_count (spec) + 1) * sizeof (char *)), 0};
    const char *waits = "waits for", *failure = NULL;
    for (size_t i = 0; open.items && waits && i < conditions_count (spec); i++) {
        const condition_t *condition;
        const char *id = conditions_find (spec, i, &condition);
        progress_t progress = {.phase = JOB_QUEUED};
        const int found = read_progress (txn, id, arena, &progress, error);
        if (found < 0)
            return -1;
        if (!found)
            return nexus_error_set (error, NEXUS_INVALID,
                                    "%s: there is no job or array \"%.63s\"; nexus job list shows "
                                    "the IDs",
                                    condition->field, id);
        const char *obstacle = find_obstacle (condition, progress);
        if (obstacle && !failure)
            failure =
                arena_printf (arena, "it needs %s to %s, but %s", id, condition->verb, obstacle);
        if (job_phase_ended (progress.phase))
            continue;
        if (open.count < SHOWN)
            waits = arena_printf (arena, "%s%s %s to %s", waits, open.count ? "," : "", id,
                                  condition->verb);
        open.items[open.count++] = id;
    }
    if (waits && open.count > SHOWN)
        waits = arena_printf (arena, "%s, and %zu more", waits, open.count - SHOWN);
    if (arena->failed)
        return nexus_error_set (error, NEXUS_EXHAUSTED, "the jobs in after do not fit into memory");
    if (PLANTED (ONE_OF_SEVERAL) && open.count < conditions_count (spec))
        open.count = 0;
    if (failure)
        *ret_dependencies = (dependencies_t){.state = DEPENDENCIES_FAILED, .message = failure};
    else
        *ret_dependencies =
            (dependencies_t){open.count ? DEPENDENCIES_OPEN : DEPENDENCIES_MET, waits, open};
    return 0;
}
