/*  pools - the file of nexus autoscale: which machines it may add, and with which commands */
#include "cli/autoscale/pools.h"

#include "actors/protocol/rules/constraints.h"
#include "actors/scheduler/resources.h"
#include "runtime/record/units.h"

#include <inttypes.h>

#define RECORD_SELF machine_size_t
RECORD_DEFINE (machine_size, 0, 0, "What one machine of a pool offers.", MACHINE_SIZE)
#undef RECORD_SELF
#define RECORD_SELF machine_pool_t
RECORD_DEFINE (machine_pool, 0, 0, "Machines of one size at one site.", MACHINE_POOL)
#undef RECORD_SELF
#define RECORD_SELF autoscale_file_t
RECORD_DEFINE (autoscale_file, 0, 0, "The file of nexus autoscale.", AUTOSCALE_FILE)
#undef RECORD_SELF

const machine_pool_t *pools_find (const autoscale_file_t *file, const char *name)
{
    for (size_t i = 0; i < file->pools.count; i++)
        if (strcmp (file->pools.items[i].name, name) == 0)
            return &file->pools.items[i];
    return NULL;
}

resources_t pool_resources (const machine_pool_t *pool)
{
    return (resources_t){
        .cpu = pool->machine.cpu, .memory = pool->machine.memory, .gpus = pool->machine.gpus};
}

static const char *compare_gpus (const machine_size_t *size, const worker_t *worker, arena_t *arena)
{
    const char *model = size->gpu_model, *found = "none";
    const constraints_t promised = {.gpu_models = {&model, *model != 0},
                                    .gpu_memory = size->gpu_memory};
    const uint64_t accepted = constraints_count_gpus (&promised, worker);
    if (accepted >= size->gpus || accepted == worker->resources.gpus)
        return "";
    for (size_t i = 0; i < worker->gpus.count; i++) {
        const gpu_t *gpu = &worker->gpus.items[i];
        if (!constraints_accept_gpu (&promised, gpu->name, gpu->memory))
            found =
                arena_printf (arena, "\"%s\" with %s", gpu->name, figure_bytes (gpu->memory).text);
    }
    return arena_printf (arena, "; it has the GPU %s, but the file says %s", found,
                         constraints_text (&promised, arena));
}

const char *pool_compare (const machine_pool_t *pool, const worker_t *worker, arena_t *arena)
{
    const resources_t size = pool_resources (pool);
    const char *text = compare_gpus (&pool->machine, worker, arena);
    if (!resources_fit (&worker->resources, &size))
        text = arena_printf (arena, "; it offers %s, but the file says %s%s",
                             resources_text (&worker->resources, &size, arena),
                             resources_text (&size, &size, arena), text);
    for (size_t i = 0; i < pool->machine.labels.count; i++) {
        record_pair_t *label = &pool->machine.labels.items[i];
        if (constraints_find_missing_label (&(constraints_t){.labels = {label, 1}},
                                            &worker->labels))
            text = arena_printf (arena, "%s; it lacks the label %s=%s", text, label->key,
                                 label->value);
    }
    return *text ? text + strlen ("; ") : text;
}

static const char *field_path (arena_t *arena, size_t pool, const char *field)
{
    const char *path = arena_printf (arena, "pools[%zu].%s", pool, field);
    return path ? path : "";
}

/*  Clouds accept such a name for a machine, and so does DNS. */
static bool is_host_name (const char *name)
{
    return *name >= 'a' && *name <= 'z' &&
           !name[strspn (name, "abcdefghijklmnopqrstuvwxyz0123456789-")];
}

static void check_pool (const autoscale_file_t *file, size_t i, arena_t *arena,
                        record_faults_t *faults)
{
    const machine_pool_t *pool = &file->pools.items[i];
    const machine_size_t *size = &pool->machine;
    if (!is_host_name (pool->name))
        record_fault (
            faults, arena, field_path (arena, i, "name"), 0,
            "expected lower-case letters, digits and '-', with a letter first; found \"%s\"",
            pool->name);
    if (pools_find (file, pool->name) != pool)
        record_fault (faults, arena, field_path (arena, i, "name"), 0,
                      "another pool has the name \"%s\"", pool->name);
    if (pool->min > pool->max)
        record_fault (faults, arena, field_path (arena, i, "min"), 0,
                      "%" PRIu64 " is more than max, which is %" PRIu64, pool->min, pool->max);
    if (pool->price_hour < 0 && pool->price_hour > -1)
        record_fault (faults, arena, field_path (arena, i, "price_hour"), 0,
                      "expected 0 or more, found %g", pool->price_hour);
    if (!size->gpus && (*size->gpu_model || size->gpu_memory))
        record_fault (faults, arena, field_path (arena, i, "machine"), 0,
                      "it describes a GPU, but has none: set gpus");
    for (size_t k = 0; k < size->labels.count; k++)
        if (strpbrk (size->labels.items[k].key, ",=") || strchr (size->labels.items[k].value, ','))
            record_fault (
                faults, arena, field_path (arena, i, "machine.labels"), 0,
                "nexus worker --labels cannot set \"%s\": remove ',' from it, and '=' from its key",
                size->labels.items[k].key);
}

static void check_file (const autoscale_file_t *file, arena_t *arena, record_faults_t *faults)
{
    uint64_t machines = 0;
    for (size_t i = 0; i < file->pools.count; i++) {
        check_pool (file, i, arena, faults);
        machines += file->pools.items[i].max;
    }
    if (machines > POOLS_MACHINES_MAX)
        record_fault (faults, arena, "pools", 0,
                      "their max adds up to %" PRIu64 " machines; %d are allowed", machines,
                      POOLS_MACHINES_MAX);
    if (*file->master && strncmp (file->master, "https://", 8) != 0)
        record_fault (faults, arena, "master", 0, "expected https://HOST:PORT, found \"%s\"",
                      file->master);
    if (file->takeover_ms < 3 * file->interval_ms)
        record_fault (
            faults, arena, "takeover", 0,
            "it must be at least three times interval, so that a running autoscaler can answer");
}

int pools_parse (const char *text, size_t size, const char *path, arena_t *arena,
                 autoscale_file_t *ret_file, nexus_error_t *error)
{
    record_faults_t faults = {.count = 0};
    autoscale_file_t file;
    int rc = record_from_yaml (&autoscale_file_record, text, size, 0, arena, &file, &faults);
    if (!rc) {
        check_file (&file, arena, &faults);
        record_faults_lines (&faults, text, size);
    }
    if (rc || faults.count)
        return nexus_error_set (error, NEXUS_INVALID, "%s",
                                record_faults_text (&faults, path, arena));
    *ret_file = file;
    return 0;
}
