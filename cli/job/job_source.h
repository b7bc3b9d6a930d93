/*  job_source - the job that a command line describes

    FILE is a program, a module, a job file, or after "--" a command of the workers. A program (program.h)
    travels with the job, and so does the package of a module (module.h).
    The options set fields of the job, also of a job file.
*/
#pragma once

#include "actors/protocol/messages/job.h"
#include "cli/client/job_draft.h"
#include "cli/client/job_files.h"
#include "cli/common/options.h"

/*  The options that set fields of the job: lines of the command's table. */
/* clang-format off */
#define JOB_FIELD_OPTIONS \
    {"module", 'm', .doc = "Run FILE as python3 -m does: it is the name of a module, such as package.train. If its package is in the current folder, that travels with the job."}, \
    {"ranks", 'r', "N[:MAX]", .doc = "Start N ranks together. With N:MAX the job is elastic: it starts with at least N ranks, grows up to MAX when workers appear, and shrinks when they go; with --launch torchrun, all ranks restart for that. Default: 1."}, \
    {"cpu", 0, "CORES", .doc = "Reserve this many CPU cores for each rank. Default: 1."}, \
    {"gpus", 0, "N[:MAX]", .doc = "Reserve N GPUs for each rank. With N:MAX, each rank of an elastic job takes what its worker has free, from N up to MAX."}, \
    {"processes", 0, "N", .refuses_empty = true, .doc = "Start the program N times in each rank, as torchrun --standalone does. gpu: once for each GPU of the rank."}, \
    {"diloco", 0, .doc = "Train one model on all ranks, with DiLoCo: join the Trainer of Hugging Face or Lightning that the command makes, also in a child process. The job fails if there is none."}, \
    {"diloco-option", 0, "NAME=VALUE", .refuses_empty = true, .doc = "Give --diloco an argument of nexus.torch.diloco: every, overlap, outer_lr, outer_momentum, codec or buffers. Repeat the option for several."}, \
    {"memory", 0, "SIZE", .doc = "Reserve this much memory for each rank: 4GiB"}, \
    {"gpu-model", 0, "MODEL", .doc = "Use only GPUs with this in their name: A100. With A100,H100 either is accepted."}, \
    {"gpu-memory", 0, "SIZE", .doc = "Use only GPUs that each have at least this much memory: 40GB"}, \
    {"worker-label", 0, "NAME=VALUE", .doc = "Use only workers with this label. Repeat the option for several."}, \
    {"workers", 0, "NAMES", .refuses_empty = true, .doc = "Trust only these workers with the job and its secrets: w1,w2"}, \
    {"after", 0, "ID", .doc = "Start after this job or array has succeeded. Repeat the option for several."}, \
    {"after-any", 0, "ID", .doc = "Start after this job or array has ended in any way."}, \
    {"after-failure", 0, "ID", .doc = "Start after this job or array has failed or timed out."}, \
    {"array", 0, "INDEXES", .refuses_empty = true, .doc = "Submit one job for each index, and print the ID of the array: 0-99, 1,5,7 or 0-90:10. With 0-99%10, at most 10 run at once. Each job has its index in NEXUS_ARRAY_INDEX."}, \
    {"shards", 0, "N", .doc = "Start N aggregators, which exchange gradients between ranks. Default for a program that uses nexus, and for a module that is not in the current folder: one for each core or GPU of its ranks, at most 16. An elastic job counts its largest number of ranks."}, \
    {"launch", 0, "STYLE", .doc = "torchrun: start the ranks as PyTorch's torchrun does. Default for a program that uses init_process_group without nexus, or with the backend nexus. plain: only start them."}, \
    {"site", 0, "SITE", .doc = "Use only workers of this site. Repeat the option for several sites."}, \
    {"prefer", 0, "GOAL", .doc = "fast: take the site with the shortest round trips. cheap: take the one where the ranks cost least. Default: fast."}, \
    {"priority", 0, "N", .doc = "Set the job's priority, -1000 to 1000. Higher goes first. Default: 0."}, \
    {"preemptible", 0, .doc = "Let jobs of a higher priority stop this one. It continues later from its checkpoints."}, \
    {"near", 0, "SITE", .doc = "Take this site, or else the one with the shortest round trip to it."}, \
    {"placement", 0, "STYLE", .doc = "spread: spread the ranks over sites and workers. pack: use few workers. Default: the fewest sites, and many workers in each."}, \
    {"name", 0, "NAME", .doc = "Set the job's name. Default for a program or a module: the last name in FILE."}, \
    {"env", 0, "NAME=VALUE", .doc = "Set an environment variable. Repeat the option for several."}, \
    {"files", 'f', "PATH", .doc = "Send this file or folder with the job. Repeat the option for several."}, \
    {"image", 0, "NAME", .refuses_empty = true, .doc = "Run the ranks in this container image, such as pytorch/pytorch:2.9.1-cuda12.8-cudnn9-runtime. For a private registry, add --secret REGISTRY_LOGIN, whose value is USER:PASSWORD."}, \
    {"requirements", 0, "FILE", .doc = "Install the Python packages of this requirements.txt, pyproject.toml or script with a block \"# /// script\" on each worker, in a virtual environment. The file travels with the job. Default: the block of the job's script, on workers that lack what it names."}, \
    {"setup", 0, "COMMAND", .doc = "Run this command line once on each worker before the ranks start, for example a download."}, \
    {"setup-timeout", 0, "TIME", .max = 31536000, .is_time = true, .doc = "Let the job fail if its requirements and its setup command take longer on a worker; 0: never. Default: 24h, if it is also silent for an hour."}, \
    {"hang-timeout", 0, "TIME", .max = 31536000, .is_time = true, .doc = "Restart a rank that does nothing for so long while the others wait for it; 0: never. Default: 5m."}, \
    {"secret", 0, "NAME", .doc = "Give the ranks this secret of yours as an environment variable; nexus secret set stores it. Repeat the option for several."}, \
    {"outputs", 'o', "PATTERN", .doc = "Keep these files when a rank ends; nexus job fetch gets them. Repeat the option for several. Default: what rank 0 has written."}, \
    {"checkpoints", 0, "PATTERN", .doc = "Copy the newest of these files to the masters while a rank runs. It finds them again if it restarts on another worker. Repeat the option for several. Default: checkpoints/"}
/* clang-format on */

/*  Reads FILE and applies the options and the arguments for the program. Prints all errors, each
    with its option, or with file and line. Returns 0 or the command's exit code. All memory is in
    the arena. */
int job_source_read (const options_t *options, arena_t *arena, job_draft_t *ret_source);

/*  Does the same for a job that resumes another one. Its files are only those that the options name. The
    masters check the result. */
int job_source_resume (const options_t *options, const job_t *former, arena_t *arena,
                       job_draft_t *ret_source);

/*  Gives the job aggregators if one of the files that travel with it needs them. Call it after
    job_files_name. */
void job_source_inspect (job_draft_t *source, const job_files_t *files, arena_t *arena);
