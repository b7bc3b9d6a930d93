/*  job_resume - nexus job resume: continues an ended job as a new one */
#include "actors/protocol/tables/job_resume.h"
#include "cli/client/download.h"
#include "cli/client/printable.h"
#include "cli/client/upload.h"
#include "cli/common/client_options.h"
#include "cli/common/command.h"
#include "cli/job/job_source.h"
#include "cli/job/submit.h"
#include "cli/job/watch.h"

#include <poll.h>
#include <stdio.h>
#include <string.h>

/* clang-format off */
static const option_t resume_options[] = {
    {"ranks", 'r', "N[:MAX]", .doc = "Continue with N ranks. With N:MAX the job is elastic. An elastic job stays elastic, so N means N:N."},
    {"at", 0, "PROGRESS", .max = 9007199254740991, .doc = "Go back to the model with this progress. nexus job model ID --list shows them."},
    {"files", 'f', "PATH", .doc = "Send this file or folder. It replaces files with the same paths, and the others stay. Repeat the option for several."},
    {"cpu", 0, "CORES", .doc = "Reserve this many CPU cores for each rank."},
    {"gpus", 0, "N[:MAX]", .doc = "Reserve N GPUs for each rank, or in an elastic job from N up to MAX."},
    {"processes", 0, "N", .refuses_empty = true, .doc = "Start the program N times in each rank. gpu: once for each GPU."},
    {"memory", 0, "SIZE", .doc = "Reserve this much memory for each rank: 4GiB"},
    {"gpu-model", 0, "MODEL", .doc = "Use only GPUs with this in their name: A100,H100"},
    {"gpu-memory", 0, "SIZE", .doc = "Use only GPUs that each have at least this much memory: 40GB"},
    {"worker-label", 0, "NAME=VALUE", .doc = "Use only workers with this label. Repeat the option for several."},
    {"workers", 0, "NAMES", .refuses_empty = true, .doc = "Trust only these workers with the job and its secrets: w1,w2"},
    {"site", 0, "SITE", .doc = "Use only workers of this site. Repeat the option for several sites."},
    {"near", 0, "SITE", .doc = "Take this site, or else the one with the shortest round trip to it."},
    {"prefer", 0, "GOAL", .doc = "Take the site that is fast or cheap."},
    {"priority", 0, "N", .doc = "Set the job's priority, -1000 to 1000."},
    {"preemptible", 0, .doc = "Let jobs of a higher priority stop this one."},
    {"max-runtime", 0, "TIME", .max = 315360000, .is_time = true, .doc = "Stop the new job after it has run this long; 0: never."},
    {"hang-timeout", 0, "TIME", .max = 31536000, .is_time = true, .doc = "Restart a rank that does nothing for so long while the others wait for it; 0: never."},
    {"name", 0, "NAME", .doc = "Set the job's name."},
    {"env", 0, "NAME=VALUE", .doc = "Set an environment variable. Repeat the option for several."},
    {"secret", 0, "NAME", .doc = "Also give the ranks this secret. Repeat the option for several."},
    {"outputs", 'o', "PATTERN", .doc = "Also keep these files when a rank ends. Repeat the option for several."},
    {"diloco-option", 0, "NAME=VALUE", .refuses_empty = true, .doc = "Change an argument of --diloco. Repeat the option for several."},
    {"image", 0, "NAME", .refuses_empty = true, .doc = "Run the ranks in this container image."},
    {"requirements", 0, "FILE", .doc = "Install the Python packages of this file instead."},
    {"dry-run", 0, .doc = "Show where the job would run. Send no files, and submit nothing."},
    {"wait", 'w', .doc = "Show the job's progress until it ends."},
    WATCH_OPTIONS,
    JSON_OPTION,
    CLUSTER_OPTIONS,
    {0},
};
/* clang-format on */

static const char *find_last_name (const char *path)
{
    const char *slash = strrchr (path, '/');
    return slash ? slash + 1 : path;
}

/*  Warns of a repaired file that arrives beside the one that it should replace. */
static void inspect_files (void *owner, const job_files_t *files, const bundle_t *bundle)
{
    const job_draft_t *draft = owner;
    const bundle_t *base = &draft->base;
    (void)files;
    for (size_t i = 0; i < bundle->files.count; i++) {
        const char *path = bundle->files.items[i].path;
        if (!record_strings_has (&draft->spec.files, path) ||
            bundle_find (base->files.items, base->files.count, path, strlen (path)))
            continue;
        for (size_t k = 0; k < base->files.count; k++)
            if (strcmp (find_last_name (base->files.items[k].path), find_last_name (path)) == 0) {
                printable_print (stderr,
                                 "nexus: %s is added to the job, and does not replace %s: a file "
                                 "keeps its relative path\n",
                                 path, base->files.items[k].path);
                break;
            }
    }
}

/*  If the masters have given up the former files for room, the user can send all of them again. */
static int read_former_files (client_t *client, const job_spec_t *former, job_draft_t *draft,
                              arena_t *arena, nexus_error_t *error)
{
    if (record_key_is_zero (&former->bundle) ||
        !download_bundle (client, NULL, &former->bundle, arena, &draft->base, error))
        return 0;
    if (error->code != NEXUS_NOT_FOUND || !former->files.count)
        return -1;
    const char *unsent = job_resume_list_unsent (former, &draft->spec.files, arena);
    return *unsent ? nexus_error_prefix (error, "the former files are gone, so add%s: ", unsent) : 0;
}

static record_strings_t join_names (const record_strings_t *former, const record_strings_t *added,
                                    arena_t *arena)
{
    record_strings_t all = {
        (const char **)arena_alloc (arena, (former->count + added->count + 1) * sizeof (char *)), 0};
    for (size_t i = 0; i < former->count + added->count; i++) {
        const char *name = i < former->count ? former->items[i] : added->items[i - former->count];
        if (!record_strings_has (&all, name))
            all.items[all.count++] = name;
    }
    return all;
}

/*  nexus job stop returns before the job has saved its last model, so this waits for that. */
static int fetch_former (client_t *client, const char *id, arena_t *arena, job_detail_t *detail,
                         nexus_error_t *error)
{
    for (bool has_said = false;; has_said = true) {
        if (client_fetch (client, client_path (client, "/api/v1/jobs/{}", id), NULL,
                          &job_detail_record, arena, detail, error))
            return -1;
        if (detail->job.phase != JOB_STOPPING)
            return 0;
        if (!has_said)
            printable_print (stderr, "nexus: waiting until %s has stopped\n", id);
        arena_reset (arena);
        (void)poll (NULL, 0, 500);
    }
}

static int resume (client_t *client, const options_t *options, arena_t *arena)
{
    nexus_error_t error;
    job_detail_t detail;
    job_draft_t draft = {.folder = "."};
    if (fetch_former (client, options_argument (options, 0), arena, &detail, &error))
        return command_fail (&error);
    const job_spec_t *former = &detail.job.spec;
    const int rc = job_source_resume (options, &detail.job, arena, &draft);
    if (rc)
        return rc;
    if (draft.spec.files.count && !detail.job.purged_ms &&
        (read_former_files (client, former, &draft, arena, &error) ||
         (options_flag (options, "dry-run") ? upload_rehearse : upload_files) (
             client, &draft, inspect_files, &draft, arena, &error)))
        return command_fail (&error);
    draft.spec.files = join_names (&former->files, &draft.named_files, arena);
    return submit_send_job (client, options, &draft.spec, arena);
}

static int run_resume (options_t *options)
{
    nexus_error_t error;
    arena_t arena;
    client_t *client = client_new (options, &error);
    if (!client)
        return command_fail (&error);
    arena_init (&arena, 0, NULL, 0);
    const int rc = resume (client, options, &arena);
    arena_reset (&arena);
    client_destroy (&client);
    return rc;
}

const command_t command_job_resume = {
    .name = "job resume",
    .arguments = "ID [ARGUMENT...]",
    .summary = "Continue an ended job as a new one",
    .details =
        "The new job has the fields and the files of the former one, and begins with its newest "
        "model and its checkpoints. Its metrics begin with those of the former job. The options "
        "change fields, and the ARGUMENTs are added to the command. The former job stays as it is, "
        "so it can be resumed again. Only its owner and admins may resume a job.\n\n"
        "With --wait, the " WATCH_EXIT_CODES,
    .example = "nexus job resume train-1 --ranks 4:16\n"
               "nexus job resume train-1 --files train.py --wait\n"
               "nexus job resume train-1 --at 12000 -- --lr 1e-4",
    .options = resume_options,
    .run = run_resume,
};
