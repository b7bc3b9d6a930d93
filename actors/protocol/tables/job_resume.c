/*  job_resume - what a job with the field resume takes from the former job */
#include "actors/protocol/tables/job_resume.h"

#include "actors/protocol/messages/cluster_version.h"
#include "actors/protocol/rules/job_input.h"
#include "actors/protocol/tables/purge.h"
#include "actors/protocol/rules/sizing.h"

#include <inttypes.h>

job_spec_t job_resume_spec (const job_t *former)
{
    job_spec_t spec = former->spec;
    spec.after = spec.after_any = spec.after_failure = (record_strings_t){NULL, 0};
    spec.env = (record_map_t){NULL, 0};
    spec.array = "";
    spec.resume = former->id;
    spec.resume_at = -1;
    return spec;
}

static const char *find_value (const record_map_t *map, const char *key)
{
    for (size_t i = 0; i < map->count; i++)
        if (strcmp (map->items[i].key, key) == 0)
            return map->items[i].value;
    return NULL;
}

void job_resume_complete (job_spec_t *spec, const job_spec_t *former, arena_t *arena)
{
    const size_t most = spec->env.count + former->env.count;
    record_map_t env = {arena_alloc (arena, (most + 1) * sizeof (record_pair_t)), 0};
    for (size_t i = 0; env.items && i < former->env.count; i++)
        if (!find_value (&spec->env, former->env.items[i].key))
            env.items[env.count++] = former->env.items[i];
    for (size_t i = 0; env.items && i < spec->env.count; i++)
        env.items[env.count++] = spec->env.items[i];
    /*  Ranks take their seed from the first job of the chain (sitecustomize.py). NEXUS_RESUMED names it
        only after one resume. A variable in env reaches them through nodes of any release. */
    if (env.items && job_is_resumed (former) && !find_value (&env, "NEXUS_SEED") &&
        env.count < (size_t)record_find_field (&job_spec_record, "env")->max)
        env.items[env.count++] = (record_pair_t){"NEXUS_SEED", former->resume};
    spec->env = env;
    if (former->gang.elastic && !spec->gang.elastic)
        spec->gang = (gang_t){.min = spec->gang.min,
                              .max = spec->gang.max ? spec->gang.max : spec->gang.min,
                              .elastic = true};
    const char *shards = find_value (&spec->labels, SIZING_LABEL);
    if (shards && strcmp (shards, SIZING_LABEL_AUTO) == 0 &&
        spec->aggregation.shards == former->aggregation.shards)
        job_input_add_aggregators (spec, arena);
}

const char *job_resume_list_unsent (const job_spec_t *former, const record_strings_t *sent,
                                    arena_t *arena)
{
    enum { TEXT_MAX = 250 };
    const char *text = "";
    size_t more = 0;
    for (size_t i = 0; i < former->files.count; i++) {
        const char *name = former->files.items[i];
        if (record_strings_has (sent, name))
            continue;
        if (strlen (text) + strlen (name) > TEXT_MAX)
            more++;
        else
            text = arena_printf (arena, "%s --files %s", text, name);
    }
    return more ? arena_printf (arena, "%s and %zu more, which nexus job show --json lists", text, more)
                : text;
}

/*  ---- the plan ------------------------------------------------------------------------------ */

static int refuse_progress (const job_models_t *row, int64_t progress, arena_t *arena,
                            nexus_error_t *error)
{
    const char *others = "";
    if (job_models_find (row->dropped.items, row->dropped.count, progress))
        return nexus_error_set (error, NEXUS_NOT_FOUND,
                                "the model of job %s at progress %" PRId64 " was %s", row->job_id,
                                progress, row->why_dropped);
    for (size_t i = 0; i < row->models.count; i++)
        others = arena_printf (arena, "%s%s%" PRIu64, others, i ? ", " : "",
                               row->models.items[i].progress);
    return nexus_error_set (error, NEXUS_NOT_FOUND,
                            "job %s has no model at progress %" PRId64 ": it has %s", row->job_id,
                            progress, *others ? others : "none");
}

static int choose_model (const job_t *former, const job_models_t *row, const job_spec_t *spec,
                         uint64_t version, arena_t *arena, resume_plan_t *plan,
                         nexus_error_t *error)
{
    const saved_model_t *newest = job_models_find (row->models.items, row->models.count, -1);
    plan->model = job_models_find (row->models.items, row->models.count, spec->resume_at);
    if (!plan->model && spec->resume_at >= 0)
        return refuse_progress (row, spec->resume_at, arena, error);
    if (former->phase == JOB_SUCCEEDED && !plan->model)
        return nexus_error_set (error, NEXUS_CONFLICT,
                                "job %s has succeeded, and has left no model to train on from. To "
                                "run it again, submit it",
                                former->id);
    /*  A master of 0.4.0 refuses this, and all masters must apply the command alike. */
    if (former->phase == JOB_SUCCEEDED && plan->model == newest && version < CLUSTER_VERSION_0_5)
        return nexus_error_set (error, NEXUS_CONFLICT,
                                "job %s has succeeded. It can train on from its final model when "
                                "all masters have release 0.5.0. Until then, name an earlier "
                                "model with --at: nexus job model %s --list",
                                former->id, former->id);
    if (plan->model && job_has_vacancies (spec) && strcmp (plan->model->kind, "synchronous") == 0)
        return nexus_error_set (error, NEXUS_CONFLICT,
                                "job %s trains synchronously, so it cannot become elastic: use "
                                "--ranks N",
                                former->id);
    return 0;
}

bool job_resume_needs_last_rank (const job_t *job, const task_t *tasks, size_t count)
{
    for (size_t i = 0; i < count; i++)
        if (tasks[i].checkpoint.saved_ms)
            return job_restarts_together (job) && !tasks[count - 1].checkpoint.saved_ms;
    return false;
}

/*  Lists the copies of the former job after those with which it has begun. Without has_own, only the latter. */
static int list_copies (const job_state_t *former, bool has_own, arena_t *arena,
                        job_origin_t *origin, nexus_error_t *error)
{
    const job_origin_t *before = &former->job.origin;
    const size_t most = before->copies.count + former->task_count;
    origin->copies.items = arena_alloc (arena, (most + 1) * sizeof (former_copy_t));
    if (!origin->copies.items)
        return nexus_error_set (error, NEXUS_EXHAUSTED, "the job does not fit into memory");
    for (size_t i = 0; i < before->copies.count; i++) {
        origin->copies.items[i] = before->copies.items[i];
        origin->copies.items[origin->copies.count++].age++;
    }
    if (has_own && job_resume_needs_last_rank (&former->job, former->tasks, former->task_count))
        origin->copies.items[origin->copies.count++] =
            (former_copy_t){.rank = former->task_count - 1, .age = 1};
    for (size_t i = 0; has_own && i < former->task_count; i++) {
        const checkpoint_copy_t *copy = &former->tasks[i].checkpoint;
        if (!copy->saved_ms)
            continue;
        origin->copies.items[origin->copies.count++] =
            (former_copy_t){.rank = i, .bundle = copy->bundle, .age = 1};
        origin->saved_ms = copy->saved_ms > origin->saved_ms ? copy->saved_ms : origin->saved_ms;
    }
    if (origin->copies.count > FORMER_COPIES_MAX)
        return nexus_error_set (error, NEXUS_CONFLICT,
                                "job %s and those before it have checkpoints of more than %d "
                                "ranks: fetch the last one, and submit it with a new job",
                                former->job.id, FORMER_COPIES_MAX);
    origin->saved_ms = origin->saved_ms ? origin->saved_ms : before->saved_ms;
    return 0;
}

static bool saves_elsewhere (const job_spec_t *spec)
{
    return *spec->checkpoint.dir && (!spec->checkpoint.copy.count || spec->aggregation.shards);
}

/*  A member of an array would lose its index. */
bool job_resume_will_work (const job_t *job, const task_t *tasks, size_t count)
{
    size_t copies = job->origin.copies.count;
    for (size_t i = 0; i < count; i++)
        copies += tasks[i].checkpoint.saved_ms && tasks[i].checkpoint.bytes;
    return job->keeps_models && !*job->array_id && !saves_elsewhere (&job->spec) &&
           (copies || job->origin.progress >= 0) &&
           copies + job_resume_needs_last_rank (job, tasks, count) <= FORMER_COPIES_MAX;
}

static int check_former (const job_t *job, const job_models_t *row, arena_t *arena,
                         nexus_error_t *error)
{
    const checkpoint_policy_t *policy = &job->spec.checkpoint;
    if (!job_phase_ended ((job_phase_t)job->phase))
        return nexus_error_set (error, NEXUS_CONFLICT,
                                "job %s has not ended (%s): stop it first, with nexus job stop %s",
                                job->id, record_choice_name (&job_phase_choices, job->phase),
                                job->id);
    if (job->purged_ms)
        return nexus_error_set (error, NEXUS_NOT_FOUND, "%s", purge_describe (job, arena));
    if (row->emptied)
        return nexus_error_set (error, NEXUS_NOT_FOUND,
                                "the models and checkpoints of job %s were %s", job->id,
                                row->why_dropped);
    if (saves_elsewhere (&job->spec))
        return nexus_error_set (error, NEXUS_CONFLICT,
                                "the checkpoints of job %s are in %.200s/%s (checkpoint.dir), not "
                                "on the masters: submit a job that reads them there",
                                job->id, policy->dir, job->id);
    return 0;
}

int job_resume_plan (tables_txn_t *txn, const job_spec_t *spec, arena_t *arena,
                     resume_plan_t *ret_plan, nexus_error_t *error)
{
    job_state_t former;
    job_models_t row;
    resume_plan_t plan = {.origin.progress = -1};
    const int found = ledger_get_job_state (txn, spec->resume, arena, &former, error);
    if (!found)
        return nexus_error_set (error, NEXUS_NOT_FOUND, "there is no job \"%s\"", spec->resume);
    const int kept = found < 0 ? -1 : job_models_get (txn, spec->resume, arena, &row, error);
    const uint64_t version = ledger_number (txn, LEDGER_CLUSTER_VERSION);
    if (kept < 0 || check_former (&former.job, &row, arena, error) ||
        choose_model (&former.job, &row, spec, version, arena, &plan, error))
        return -1;
    if (!kept)
        return nexus_error_set (error, NEXUS_NOT_FOUND, "job %s has nothing to continue from: %s",
                                spec->resume,
                                former.job.keeps_models
                                    ? "it has left no model, and no checkpoint on the masters. "
                                      "Submit it again"
                                    : "the masters of release 0.3.0 and earlier ones delete the "
                                      "checkpoints of a job when it ends");
    const bool goes_back = plan.model && plan.model != &row.models.items[row.models.count - 1];
    /*  Its own copies are newer than an earlier model, and the masters delete them after a success. */
    const bool has_own = !goes_back && former.job.phase != JOB_SUCCEEDED;
    if (list_copies (&former, has_own, arena, &plan.origin, error))
        return -1;
    if (plan.model) {
        plan.origin.progress = (int64_t)plan.model->progress;
        plan.origin.saved_ms = plan.model->saved_ms;
    }
    *ret_plan = plan;
    return 0;
}
