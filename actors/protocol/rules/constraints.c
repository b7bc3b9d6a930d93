/*  constraints - which workers and GPUs a job accepts: labels, GPU model, GPU memory */
#include "actors/protocol/rules/constraints.h"

#include "actors/protocol/messages/release.h"
#include "actors/protocol/rules/job_processes.h"
#include "runtime/record/units.h"

#include <inttypes.h>
#include <string.h>

#define SEPARATORS " -_"

bool constraints_name_gpus (const constraints_t *self)
{
    return self->gpu_models.count || self->gpu_memory;
}

bool constraints_are_set (const constraints_t *self)
{
    return self->labels.count || self->workers.count || constraints_name_gpus (self);
}

bool constraints_are_equal (const constraints_t *a, const constraints_t *b)
{
    bool equal = a->gpu_memory == b->gpu_memory && a->gpu_models.count == b->gpu_models.count &&
                 a->labels.count == b->labels.count && a->workers.count == b->workers.count;
    for (size_t i = 0; equal && i < a->workers.count; i++)
        equal = strcmp (a->workers.items[i], b->workers.items[i]) == 0;
    for (size_t i = 0; equal && i < a->gpu_models.count; i++)
        equal = strcmp (a->gpu_models.items[i], b->gpu_models.items[i]) == 0;
    return equal && !constraints_find_missing_label (a, &b->labels);
}

const record_pair_t *constraints_find_missing_label (const constraints_t *self,
                                                     const record_map_t *labels)
{
    for (size_t i = 0; i < self->labels.count; i++) {
        const record_pair_t *wanted = &self->labels.items[i];
        bool found = false;
        for (size_t k = 0; k < labels->count && !found; k++)
            found = strcmp (labels->items[k].key, wanted->key) == 0 &&
                    strcmp (labels->items[k].value, wanted->value) == 0;
        if (!found)
            return wanted;
    }
    return NULL;
}

/*  Not ctype.h: all masters must agree, whatever their locale is. */
static int fold_case (char c)
{
    return c >= 'A' && c <= 'Z' ? c - 'A' + 'a' : c;
}

static bool is_digit (char c)
{
    return c >= '0' && c <= '9';
}

/*  Returns true if the name begins with the part, and the part does not end within a number. */
static bool begins_with_part (const char *name, const char *part)
{
    bool ends_in_digit = false;
    for (; *(part += strspn (part, SEPARATORS)); part++, name++) {
        name += strspn (name, SEPARATORS);
        if (fold_case (*name) != fold_case (*part))
            return false;
        ends_in_digit = is_digit (*part);
    }
    return !(ends_in_digit && is_digit (*name));
}

static bool contains_part (const char *name, const char *part)
{
    for (const char *at = name; *at; at++)
        if (!(at > name && is_digit (at[-1]) && is_digit (*at)) && begins_with_part (at, part))
            return true;
    return false;
}

bool constraints_accept_gpu (const constraints_t *self, const char *model, uint64_t memory)
{
    if (memory < self->gpu_memory)
        return false;
    for (size_t i = 0; model && i < self->gpu_models.count; i++)
        if (contains_part (model, self->gpu_models.items[i]))
            return true;
    return !self->gpu_models.count;
}

uint64_t constraints_count_gpus (const constraints_t *self, const worker_t *worker)
{
    uint64_t count = 0;
    if (!constraints_name_gpus (self))
        return worker->resources.gpus;
    for (size_t i = 0; i < worker->gpus.count && count < worker->resources.gpus; i++) {
        const gpu_t *gpu = &worker->gpus.items[i];
        count +=
            !(gpu->fault && *gpu->fault) && constraints_accept_gpu (self, gpu->name, gpu->memory);
    }
    return count;
}

bool constraints_accept_worker (const job_spec_t *spec, const worker_t *worker)
{
    const constraints_t *self = &spec->constraints;
    return !constraints_find_missing_label (self, &worker->labels) &&
           (!constraints_name_gpus (self) ||
            constraints_count_gpus (self, worker) >= spec->resources.gpus);
}

const char *constraints_text (const constraints_t *self, arena_t *arena)
{
    const char *text = "";
    for (size_t i = 0; text && i < self->labels.count; i++)
        text = arena_printf (arena, "%s%slabel %s=%s", text, i ? ", " : "",
                             self->labels.items[i].key, self->labels.items[i].value);
    for (size_t i = 0; text && i < self->gpu_models.count; i++)
        text = arena_printf (arena, "%s%s%s%s", text, *text && !i ? ", " : "",
                             i ? " or " : "GPU model ", self->gpu_models.items[i]);
    if (text && self->gpu_memory)
        text = arena_printf (arena, "%s%s%s of GPU memory", text, *text ? ", " : "",
                             figure_bytes (self->gpu_memory).text);
    for (size_t i = 0; text && i < self->workers.count; i++)
        text = arena_printf (arena, "%s%s%s%s", text, *text && !i ? ", " : "",
                             i ? " or " : "worker ", self->workers.items[i]);
    return text ? text : "";
}

void constraints_check (const job_spec_t *spec, arena_t *arena, record_faults_t *faults)
{
    const constraints_t *self = &spec->constraints;
    for (size_t i = 0; i < self->labels.count; i++)
        if (!*self->labels.items[i].key)
            record_fault (faults, arena, "constraints.labels", 0, "a label has no name");
    for (size_t i = 0; i < self->gpu_models.count; i++) {
        const char *model = self->gpu_models.items[i];
        if (!model[strspn (model, SEPARATORS)] || strpbrk (model, ",|*"))
            record_fault (faults, arena, arena_printf (arena, "constraints.gpu_models[%zu]", i), 0,
                          "expected a part of one model's name, such as A100; found \"%.40s\"",
                          model);
    }
    for (size_t i = 0; i < self->workers.count; i++) {
        const char *name = self->workers.items[i];
        if (!*name || strlen (name) > 63 || !worker_name_check (name))
            record_fault (faults, arena, arena_printf (arena, "constraints.workers[%zu]", i), 0,
                          "expected the name of one worker; found \"%.70s\"", name);
    }
    if (self->gpu_memory && self->gpu_memory < 1 << 20)
        record_fault (faults, arena, "constraints.gpu_memory", 0,
                      "%" PRIu64 " bytes are too few for a GPU: add a unit, for example 40GB",
                      self->gpu_memory);
    if (constraints_name_gpus (self) && !spec->resources.gpus)
        record_fault (faults, arena,
                      self->gpu_memory ? "constraints.gpu_memory" : "constraints.gpu_models", 0,
                      "the job asks for no GPU: add --gpus N, or resources.gpus in a job file");
}

uint64_t job_needed_features (const job_spec_t *spec)
{
    bool has_setup = job_has_image (spec) || spec->setup.count || (spec->requirements && *spec->requirements);
    bool has_limit = has_setup && spec->setup_timeout_ms && job_has_own_setup_timeout (spec);
    return (has_setup ? WORKER_FEATURE_SETUP : 0U) |
           (has_limit ? WORKER_FEATURE_SETUP_TIMEOUT : 0U) |
           (job_has_image (spec) ? WORKER_FEATURE_IMAGES : 0U) |
           (job_has_processes (spec) ? WORKER_FEATURE_PROCESSES : 0U) |
           (spec->diloco ? WORKER_FEATURE_DILOCO : 0U) |
           (job_is_resumed (spec) || job_is_resizable (spec) ? WORKER_FEATURE_MODELS : 0U) |
           (spec->secrets.count ? WORKER_FEATURE_SECRETS : 0U) |
           (job_has_vacancies (spec) ? WORKER_FEATURE_MERGE : 0U);
}

bool worker_has_features (const worker_t *worker, const job_spec_t *spec)
{
    /*  An older worker would give its rank int4, but all ranks of a fixed job must name the same codec. */
    if (spec->diloco_options.int2 && worker->release < RELEASE_0_5)
        return false;
    return !(job_needed_features (spec) & ~worker->features);
}

bool worker_can_host (const worker_t *worker, const job_spec_t *spec)
{
    return *worker->lane && (!job_has_vacancies (spec) || worker->features & WORKER_FEATURE_MERGE) &&
           !constraints_find_missing_label (&spec->constraints, &worker->labels);
}
