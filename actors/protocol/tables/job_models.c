/*  job_models - the list of a job's models in the ledger, and the rules that shorten it */
#include "actors/protocol/tables/job_models.h"

#include "actors/protocol/tables/model_note.h"

#include <math.h>
#include <stdlib.h>

/* clang-format off */
#define RECORD_SELF job_models_t
RECORD_DEFINE (job_models, 0, 0, "The models that the masters keep of a job.", JOB_MODELS)
#undef RECORD_SELF
#define RECORD_SELF want_model_t
RECORD_DEFINE (want_model, 1060, 0, "Ask the ranks of a job for a fresh model.", WANT_MODEL)
#undef RECORD_SELF
#define RECORD_SELF hold_model_t
RECORD_DEFINE (hold_model, 1061, 0, "Keep a model while it is downloaded.", HOLD_MODEL)
#undef RECORD_SELF
#define RECORD_SELF model_drop_t
RECORD_DEFINE (model_drop, 0, 0, "A model, or the checkpoints of a job, that the masters give up.", MODEL_DROP)
#undef RECORD_SELF
#define RECORD_SELF drop_models_t
RECORD_DEFINE (drop_models, 1062, 0, "Give up models and checkpoints that no running job needs.", DROP_MODELS)
#undef RECORD_SELF
#define RECORD_SELF model_list_query_t
RECORD_DEFINE (model_list_query, 0, 0, "Whose models to list.", MODEL_LIST_QUERY)
#undef RECORD_SELF
#define RECORD_SELF resume_request_t
RECORD_DEFINE (resume_request, 0, 0, "Which job continues, and with how many ranks.", RESUME_REQUEST)
#undef RECORD_SELF
/* clang-format on */

int job_models_get (tables_txn_t *txn, const char *job_id, arena_t *arena, job_models_t *ret_row,
                    nexus_error_t *error)
{
    const int found =
        ledger_get (txn, LEDGER_MODELS, ledger_key_text (job_id), arena, ret_row, error);
    if (!found)
        *ret_row = (job_models_t){.job_id = job_id, .why_dropped = ""};
    return found;
}

const saved_model_t *job_models_find (const saved_model_t *models, size_t count, int64_t progress)
{
    while (count--)
        if (progress < 0 || models[count].progress == (uint64_t)progress)
            return &models[count];
    return NULL;
}

/*  ---- thinning ------------------------------------------------------------------------------ */

static void remove_model (job_models_t *self, size_t index)
{
    saved_model_t *models = self->models.items;
    memmove (models + index, models + index + 1, (--self->models.count - index) * sizeof (*models));
}

/*  Returns the gap that the removal of an earlier model leaves, relative to its age. The first gap begins at
    progress 0. Ages count from a quarter of the training after its end: models of its last minutes are
    hardly better than the newest. */
static double weigh (const saved_model_t *models, size_t count, size_t index)
{
    if (models[index].progress == models[index + 1].progress)
        return -1;
    const double newest = (double)models[count - 1].progress;
    const double before = index ? (double)models[index - 1].progress : 0;
    return fabs ((double)models[index + 1].progress - before) /
           (fabs (newest - (double)models[index].progress) + newest / 4 + 1);
}

static void thin (job_models_t *self, int64_t clock_ms)
{
    for (;;) {
        const saved_model_t *models = self->models.items;
        const size_t count = self->models.count;
        size_t least = count;
        size_t unheld = 1;
        for (size_t i = 0; i + 1 < count; i++) {
            if (models[i].held_clock_ms > clock_ms && count <= MODELS_MAX)
                continue;
            unheld++;
            if (least == count || weigh (models, count, i) < weigh (models, count, least))
                least = i;
        }
        if (least == count || (unheld <= MODELS_KEPT && weigh (models, count, least) >= 0))
            return;
        remove_model (self, least);
    }
}

/*  The model of a former job precedes the job's own: it has counted its files in another way. */
static bool is_newer (const saved_model_t *listed, const saved_model_t *model)
{
    return !*listed->from_job && model_path_order (listed->path) > model_path_order (model->path);
}

void job_models_add (job_models_t *self, const saved_model_t *model, int64_t clock_ms,
                     arena_t *arena)
{
    size_t at = self->models.count;
    for (size_t i = 0; i < at; i++)
        if (self->models.items[i].progress == model->progress &&
            self->models.items[i].saved_ms == model->saved_ms &&
            self->models.items[i].stored_bytes >= model->stored_bytes)
            return;
    saved_model_t *models = arena_alloc (arena, (at + 1) * sizeof (*models));
    if (!models)
        return;
    if (at)
        memcpy (models, self->models.items, at * sizeof (*models));
    for (; at && is_newer (&models[at - 1], model); at--)
        models[at] = models[at - 1];
    models[at] = *model;
    self->models.items = models;
    self->models.count++;
    thin (self, clock_ms);
}

/*  ---- room ---------------------------------------------------------------------------------- */

void job_models_drop (job_models_t *self, size_t index, arena_t *arena)
{
    const size_t kept = self->dropped.count - (self->dropped.count == MODELS_MAX);
    saved_model_t *dropped = arena_alloc (arena, (kept + 1) * sizeof (*dropped));
    if (!dropped)
        return;
    if (kept)
        memcpy (dropped, self->dropped.items + self->dropped.count - kept,
                kept * sizeof (*dropped));
    dropped[kept] = self->models.items[index];
    self->dropped.items = dropped;
    self->dropped.count = kept + 1;
    remove_model (self, index);
}

enum { EARLIER_OF_ENDED, EARLIER_OF_RUNNING, GROUPS };

typedef struct {
    model_drop_t drop;
    int group; /* plus GROUPS while it is downloaded */
    int64_t time_ms;
    uint64_t bytes;
} spare_t;
typedef ARRAY (spare_t) spares_t;

static void list_spares (const job_models_t *row, int64_t clock_ms, spares_t *spares)
{
    if (row->emptied)
        return;
    for (size_t i = 0; i + 1 < row->models.count; i++) {
        const saved_model_t *model = &row->models.items[i];
        const int held = model->held_clock_ms > clock_ms ? GROUPS : 0;
        *array_add (spares) =
            (spare_t){{row->job_id, model->bundle},
                      held + (row->ended_clock_ms ? EARLIER_OF_ENDED : EARLIER_OF_RUNNING),
                      model->saved_ms,
                      model->stored_bytes};
    }
}

static int compare_spares (const void *a, const void *b)
{
    const spare_t *x = a;
    const spare_t *y = b;
    return x->group != y->group ? x->group - y->group
                                : (x->time_ms > y->time_ms) - (x->time_ms < y->time_ms);
}

size_t job_models_choose_drops (const job_models_t *rows, size_t count, int64_t clock_ms,
                                uint64_t bytes, model_drop_t *ret_drops, uint64_t *ret_bytes)
{
    spares_t spares = {0};
    size_t chosen = 0;
    for (size_t i = 0; i < count; i++)
        list_spares (&rows[i], clock_ms, &spares);
    if (spares.count)
        qsort (spares.items, spares.count, sizeof (spare_t), compare_spares);
    /*  bytes is an estimate, so it is no reason to break a download. */
    for (*ret_bytes = 0; chosen < spares.count && chosen < MODEL_DROPS_MAX; chosen++) {
        const spare_t *spare = &spares.items[chosen];
        if (chosen && (*ret_bytes >= bytes || spare->group >= GROUPS))
            break;
        ret_drops[chosen] = spare->drop;
        *ret_bytes += spare->bytes;
    }
    array_free (&spares);
    return chosen;
}

uint64_t job_models_count_spare (const job_models_t *rows, size_t count)
{
    spares_t spares = {0};
    uint64_t bytes = 0;
    for (size_t i = 0; i < count; i++)
        list_spares (&rows[i], 0, &spares);
    for (size_t i = 0; i < spares.count; i++)
        bytes += spares.items[i].bytes;
    array_free (&spares);
    return bytes;
}

/*  ---- for users ----------------------------------------------------------------------------- */

static int read_job (tables_txn_t *txn, const job_t *job, arena_t *arena, job_state_t *ret_state,
                     job_models_t *ret_row, nexus_error_t *error)
{
    *ret_state = (job_state_t){.job = *job};
    if (job_models_get (txn, job->id, arena, ret_row, error) < 0)
        return -1;
    return job->started_ms ? ledger_list_tasks (txn, job->id, arena, &ret_state->tasks,
                                                &ret_state->task_count, error)
                           : 0;
}

int job_models_check_fresh (tables_txn_t *txn, const job_t *job, arena_t *arena,
                            nexus_error_t *error)
{
    job_models_t row;
    if (job_models_get (txn, job->id, arena, &row, error) < 0)
        return -1;
    const char *why = model_note_find_obstacle (job, &row, arena);
    return why ? nexus_error_set (error, NEXUS_NOT_FOUND, "job %s has no model: %s", job->id, why)
               : 0;
}

int job_models_describe (tables_txn_t *txn, const job_t *job, arena_t *arena,
                         model_list_t *ret_list, nexus_error_t *error)
{
    job_models_t row;
    job_state_t state;
    if (read_job (txn, job, arena, &state, &row, error))
        return -1;
    const model_note_t note = model_note_write (&state, &row, arena);
    *ret_list = (model_list_t){.models = {row.models.items, job->purged_ms ? 0 : row.models.count},
                               .dropped = {row.dropped.items, row.dropped.count},
                               .why_dropped = row.why_dropped,
                               .note = note.text,
                               .is_behind = note.is_behind,
                               .ended = job_phase_ended ((job_phase_t)job->phase),
                               .requested = job->model_wanted ? job->model_wanted : row.answered,
                               .answered = row.answered,
                               .index = ledger_number (txn, LEDGER_APPLIED)};
    return 0;
}
