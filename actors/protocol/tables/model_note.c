/*  model_note - tells users by how much a model is behind its training, and why no newer one comes */
#include "actors/protocol/tables/model_note.h"

#include "actors/protocol/rules/failures.h"
#include "actors/protocol/rules/hang.h"
#include "actors/protocol/rules/resize.h"
#include "actors/protocol/tables/purge.h"

#include <inttypes.h>

enum { MESSAGE_MAX = 300 }; /* so much of the job's message fits into a note */

const char *model_note_find_obstacle (const job_t *job, const job_models_t *row, arena_t *arena)
{
    if (*job->spec.checkpoint.dir)
        return arena_printf (arena,
                             "its checkpoints are in %.200s/%s (checkpoint.dir), and are not "
                             "copied to the masters",
                             job->spec.checkpoint.dir, job->id);
    if (row->unindexed)
        return "its ranks have the package nexus of release 0.3.0 or an earlier one, whose "
               "checkpoints do not say where the model is";
    return NULL;
}

/*  ---- why ----------------------------------------------------------------------------------- */

/*  Returns why the masters have refused the newest checkpoint of a rank, or NULL. */
static const char *explain_refusal (const job_state_t *state, arena_t *arena)
{
    for (size_t i = 0; i < state->task_count; i++) {
        const task_t *task = &state->tasks[i];
        const char *refusal = strstr (task->reason, "checkpoint is not copied: ");
        if (refusal)
            return arena_printf (arena, "the newest checkpoint is not on the masters:%s",
                                 strchr (refusal, ':') + 1);
        if (strstr (task->checkpoint.left_out, GROUP_FOLDER))
            return "the masters have no room for the newest checkpoint: raise files.checkpoints, or "
                   "free it with nexus job purge";
    }
    return NULL;
}

/*  Returns how the last run of the rank's program has ended, or NULL if that was orderly. */
static const char *find_ending (const task_t *task)
{
    const size_t count = task->runs.count;
    const size_t unstarted = count > 1 && !task->running_clock_ms;
    const char *ending = count ? task->runs.items[count - 1 - unstarted].ending : "";
    const bool is_orderly = !*ending || !strcmp (ending, "stopped") ||
                            !strcmp (ending, "succeeded") || !strcmp (ending, ENDING_WITH_OTHERS);
    return is_orderly ? NULL : ending;
}

/*  The lowest rank counts, because it writes the checkpoints. */
static const char *explain_ranks (const job_state_t *state, arena_t *arena)
{
    for (size_t i = 0; i < state->task_count; i++) {
        const char *ending = find_ending (&state->tasks[i]);
        if (strstr (state->tasks[i].reason, "after its grace period"))
            return arena_printf (arena,
                                 "rank %zu was killed before it had saved its work: raise "
                                 "stop.grace",
                                 i);
        if (ending)
            return arena_printf (arena, "rank %zu has ended before its work was on the masters: %s",
                                 i, ending);
    }
    return "the ranks have ended without saving their last work";
}

/*  Returns why a job that has not ended does not train now, or NULL. */
static const char *explain_pause (const job_t *job, arena_t *arena)
{
    size_t size = strnlen (job->message, MESSAGE_MAX);
    if (job->phase == JOB_RUNNING && !job->preparing_clock_ms &&
        strcmp (job->reason, REASON_NO_PROGRESS) != 0 && strcmp (job->reason, REASON_HANG) != 0 &&
        strcmp (job->reason, REASON_BUSY_RANK) != 0)
        return NULL;
    /*  A byte 10xxxxxx continues a character (RFC 3629). */
    while (size && ((uint8_t)job->message[size] & 0xc0) == 0x80)
        size--;
    const char *phase = job->phase != JOB_RUNNING ? record_choice_name (&job_phase_choices, job->phase)
                        : job->preparing_clock_ms ? "preparing"
                                                  : "standing still";
    return arena_printf (arena, "it is %s%s%.*s", phase, size ? ": " : "", (int)size, job->message);
}

static const char *explain_none (const job_t *job)
{
    if (!job->started_ms)
        return "it has not started";
    if (!job->keeps_models)
        return "it was submitted while a master had release 0.3.0 or an earlier one, which keeps "
               "no models";
    if (job_phase_ended ((job_phase_t)job->phase))
        return "it has saved no checkpoint of a training with nexus.torch or --diloco";
    if (!job->spec.aggregation.shards && !job->trained.progress)
        return "only a training with nexus.torch or --diloco saves models, and this job has no "
               "aggregators for one. To get files that it writes, name them in outputs";
    return "it has not saved a checkpoint of a training with nexus.torch or --diloco yet";
}

/*  ---- by how much --------------------------------------------------------------------------- */

/*  Returns what the newest model lacks, or NULL if that is usual. */
static const char *describe_gap (const job_t *job, const saved_model_t *newest, arena_t *arena)
{
    const uint64_t progress = job->trained.progress;
    const uint64_t due = job->phase == JOB_SUCCEEDED ? progress : job->trained.common;
    if (!progress || (newest && (newest->final || newest->progress >= due)))
        return NULL;
    if (!newest)
        return arena_printf (arena, "its training has reached progress %" PRIu64, progress);
    if (newest->progress >= progress)
        return NULL;
    return arena_printf (arena,
                         "its training has reached progress %" PRIu64 ", so the model at %" PRIu64
                         " lacks at least %" PRIu64 " batches",
                         progress, newest->progress, progress - newest->progress);
}

model_note_t model_note_write (const job_state_t *state, const job_models_t *row, arena_t *arena)
{
    const job_t *job = &state->job;
    const char *lasting = job->purged_ms ? purge_describe (job, arena)
                          : row->emptied ? arena_printf (arena, "its models and checkpoints were %s",
                                                         row->why_dropped)
                                         : model_note_find_obstacle (job, row, arena);
    if (lasting)
        return (model_note_t){lasting};

    const bool has_ended = job_phase_ended ((job_phase_t)job->phase);
    const saved_model_t *newest = job_models_find (row->models.items, row->models.count, -1);
    const char *refusal = explain_refusal (state, arena);
    if (!refusal && job->phase == JOB_STOPPING && job->keeps_models && job->started_ms)
        return (model_note_t){"it is stopping, and may still save one. Use --fresh to wait for it"};

    const char *gap = describe_gap (job, newest, arena);
    const char *pause = has_ended ? NULL : explain_pause (job, arena);
    const char *why = refusal ? refusal : has_ended ? explain_ranks (state, arena) : pause;
    if (gap && why)
        return (model_note_t){arena_printf (arena, "%s; %s", gap, why), true};
    if (refusal)
        return (model_note_t){refusal, !newest};
    if (job->model_wanted && pause)
        return (model_note_t){pause};
    if (job->model_wanted && !has_ended && newest && newest->final)
        return (model_note_t){"its training has ended, but its script still runs. Without --fresh, "
                              "you get the final model"};
    return (model_note_t){newest ? "" : explain_none (job)};
}
