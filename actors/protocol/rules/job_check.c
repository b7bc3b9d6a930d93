/*  job_check - checks the fields of a job, each alone and together */
#include "actors/protocol/rules/job_check.h"

#include "actors/protocol/messages/bundle.h"
#include "actors/protocol/rules/constraints.h"
#include "actors/protocol/rules/conditions.h"
#include "actors/protocol/rules/gang.h"
#include "actors/protocol/rules/gpu_range.h"
#include "actors/protocol/rules/job_array.h"
#include "actors/protocol/rules/job_image.h"
#include "actors/protocol/rules/job_processes.h"
#include "actors/protocol/rules/task_variables.h"

#include <string.h>

static bool name_is_good (const char *name)
{
    if (*name < 'a' || *name > 'z')
        return false;
    for (const char *c = name; *c; c++)
        if (!((*c >= 'a' && *c <= 'z') || (*c >= '0' && *c <= '9') || *c == '-'))
            return false;
    return true;
}

static bool path_is_good (const char *path)
{
    return !path || !*path || *path == '/';
}

static void check_paths (const job_spec_t *spec, arena_t *arena, record_faults_t *faults)
{
    if (!spec->command.count || !*spec->command.items[0])
        record_fault (faults, arena, "command", 0, "the program's name is empty");
    if (!path_is_good (spec->workdir))
        record_fault (faults, arena, "workdir", 0, "expected an absolute path, found \"%s\"",
                      spec->workdir);
    if (!path_is_good (spec->checkpoint.dir))
        record_fault (faults, arena, "checkpoint.dir", 0, "expected an absolute path, found \"%s\"",
                      spec->checkpoint.dir);
}

static void check_files (const job_spec_t *spec, arena_t *arena, record_faults_t *faults)
{
    nexus_error_t error;
    bool has_files = spec->files.count || !record_key_is_zero (&spec->bundle);
    if (has_files && spec->workdir && *spec->workdir)
        record_fault (faults, arena, "workdir", 0,
                      "a job with files runs in a directory of its own; remove workdir or files");
    /*  The worker reads outputs with its own rights. In a directory that others can change, a link
        could lead it to files that tasks must not read, for example keys of nodes. */
    if (spec->outputs.count && spec->workdir && *spec->workdir)
        record_fault (faults, arena, "outputs", 0,
                      "outputs come from a directory of the rank's own; remove workdir or outputs");
    if (spec->checkpoint.copy.count && spec->workdir && *spec->workdir)
        record_fault (faults, arena, "checkpoint.copy", 0,
                      "only files in a directory of the rank's own are copied; remove workdir or "
                      "checkpoint.copy");
    for (size_t i = 0; i < spec->checkpoint.copy.count; i++)
        if (bundle_path_check (spec->checkpoint.copy.items[i], &error) != 0)
            record_fault (faults, arena, arena_printf (arena, "checkpoint.copy[%zu]", i), 0, "%s",
                          error.text);
    for (size_t i = 0; i < spec->outputs.count; i++)
        if (bundle_path_check (spec->outputs.items[i], &error) != 0)
            record_fault (
                faults, arena, arena_printf (arena, "outputs[%zu]", i), 0,
                "%s; outputs are in the rank's working directory, and '*' names all of it",
                error.text);
}

static void check_env (const job_spec_t *spec, arena_t *arena, record_faults_t *faults)
{
    for (size_t i = 0; i < spec->env.count; i++) {
        const char *name = spec->env.items[i].key;
        if (!*name || strchr (name, '='))
            record_fault (faults, arena, "env", 0, "\"%s\" is no name of a variable", name);
        else if (task_variable_is_reserved (name, spec))
            record_fault (faults, arena, "env", 0,
                          "%s is set by Nexus itself for each rank, so this value would be lost: "
                          "remove it",
                          name);
    }
}

static void check_setup (const job_spec_t *spec, arena_t *arena, record_faults_t *faults)
{
    nexus_error_t error;
    bool travels = spec->requirements && *spec->requirements && !(spec->workdir && *spec->workdir);
    if (travels && bundle_path_check (spec->requirements, &error))
        record_fault (faults, arena, "requirements", 0, "%s", error.text);
    if (spec->setup.count && !*spec->setup.items[0])
        record_fault (faults, arena, "setup", 0, "the program's name is empty");
}

static bool is_variable_name (const char *name)
{
    static const char letters[] = "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ_abcdefghijklmnopqrstuvwxyz";
    return *name > '9' && !name[strspn (name, letters)];
}

/*  A bad name is not repeated: it may be the secret's value. */
static void check_secrets (const job_spec_t *spec, arena_t *arena, record_faults_t *faults)
{
    for (size_t i = 0; i < spec->secrets.count; i++) {
        const char *name = spec->secrets.items[i], *path = arena_printf (arena, "secrets[%zu]", i);
        if (!is_variable_name (name))
            record_fault (faults, arena, path, 0,
                          "expected the name of a secret, such as HF_TOKEN: letters, digits and _. "
                          "nexus secret set NAME stores its value");
        else if (task_variable_is_reserved (name, spec))
            record_fault (faults, arena, path, 0,
                          "%s is set by Nexus itself for each rank: choose another name", name);
        for (size_t e = 0; e < spec->env.count; e++)
            if (!strcmp (spec->env.items[e].key, name))
                record_fault (faults, arena, path, 0, "env sets %s, too: remove one of them", name);
    }
}

static void check_aggregation (const job_spec_t *job, arena_t *arena, record_faults_t *faults)
{
    const aggregation_t *spec = &job->aggregation;
    uint64_t ranks = job->gang.max ? job->gang.max : job->gang.min;
    if (spec->quorum > ranks && !job->gang.elastic)
        record_fault (faults, arena, "aggregation.quorum", 0,
                      "%llu ranks complete a round, but the job has %llu (gang.min)",
                      (unsigned long long)spec->quorum, (unsigned long long)ranks);
    if (spec->chunk_bytes % 4)
        record_fault (faults, arena, "aggregation.chunk_size", 0,
                      "expected a multiple of 4 (a float's size)");
    if (spec->shards * spec->replicas > JOB_SHARDS_MAX)
        record_fault (faults, arena, "aggregation.shards", 0,
                      "%llu aggregators with %llu copies each are more than %d: use fewer, or "
                      "replicas: 1",
                      (unsigned long long)spec->shards, (unsigned long long)spec->replicas,
                      JOB_SHARDS_MAX);
}

/*  Each order to run a rank contains the job, so its size is limited. */
static void check_size (const job_spec_t *spec, arena_t *arena, record_faults_t *faults)
{
    buffer_t bytes = {0};
    record_encode (&job_spec_record, spec, &bytes);
    if (bytes.size > JOB_SPEC_BYTES_MAX)
        record_fault (faults, arena, "", 0,
                      "the job takes %zu bytes, of %d at most: put what is "
                      "large into files",
                      bytes.size, JOB_SPEC_BYTES_MAX);
    buffer_free (&bytes);
}

int job_spec_check (const job_spec_t *spec, arena_t *arena, record_faults_t *faults)
{
    static const char *const signals[] = {"TERM", "INT", "HUP", "USR1", "USR2"};
    size_t before = faults->count;
    if (spec->name && !name_is_good (spec->name))
        record_fault (faults, arena, "name", 0,
                      "expected lower-case letters, digits and dashes, beginning with a letter; "
                      "found \"%s\"",
                      spec->name);
    if (spec->resources.cpu <= 0)
        record_fault (faults, arena, "resources.cpu", 0, "expected more than 0 cores");
    if (spec->gang.max && spec->gang.max < spec->gang.min)
        record_fault (faults, arena, "gang.max", 0, "is below gang.min (%llu < %llu)",
                      (unsigned long long)spec->gang.max, (unsigned long long)spec->gang.min);
    bool known = false;
    for (size_t i = 0; spec->stop.signal && i < sizeof (signals) / sizeof (signals[0]); i++)
        known |= strcmp (spec->stop.signal, signals[i]) == 0;
    if (!known)
        record_fault (faults, arena, "stop.signal", 0,
                      "expected TERM, INT, HUP, USR1 or USR2; found \"%s\"",
                      spec->stop.signal ? spec->stop.signal : "");
    gang_check (spec, arena, faults);
    gpu_range_check (spec, arena, faults);
    job_processes_check (spec, arena, faults);
    check_aggregation (spec, arena, faults);
    check_env (spec, arena, faults);
    check_paths (spec, arena, faults);
    check_files (spec, arena, faults);
    check_setup (spec, arena, faults);
    job_image_check (spec, arena, faults);
    check_secrets (spec, arena, faults);
    constraints_check (spec, arena, faults);
    conditions_check (spec, arena, faults);
    job_array_check (spec, arena, faults);
    if (job_is_resumed (spec) && spec->array && *spec->array)
        record_fault (faults, arena, "array", 0, "a job with resume cannot be an array");
    if (job_is_resumed (spec) && !job_checkpoint_files (spec).count)
        record_fault (faults, arena, "checkpoint.dir", 0,
                      "a job with resume gets its checkpoints in its own directory: remove this");
    check_size (spec, arena, faults);
    return faults->count == before ? 0 : -1;
}
