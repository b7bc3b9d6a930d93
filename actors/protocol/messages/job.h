/*  job - the records of jobs, tasks and aggregators

    Job files (YAML), the REST API (JSON), the ledger and messages use the same records.
*/
#pragma once

#include "actors/protocol/messages/data_types.h"
#include "actors/protocol/messages/trained.h"
#include "runtime/record/record.h"

/* clang-format off */

#define RESOURCES(F) \
    F (REAL, cpu, _, .def = "1", .max = 65536, .unit = "cores", .doc = "CPU cores.") \
    F (UINT, memory, _, .unit = "bytes", .doc = "Memory; 0: no claim.") \
    F (UINT, gpus, _, .max = 1024, .doc = "GPUs.")
RECORD_DECLARE (resources, RESOURCES)
/*  What a rank uses of its worker. Begins as resources do, so that it can be read as such. */
#define RANK_CLAIM(F) \
    RESOURCES (F) \
    F (INTS, devices, _, .since = 1, .max = 1024, .doc = "Numbers of its GPUs on the worker.")
RECORD_DECLARE (rank_claim, RANK_CLAIM)
enum { GPUS_MAX = 1024 }; /* on a worker */

#define GANG(F) \
    F (UINT, min, _, .def = "1", .min = 1, .max = 4096, .doc = "Ranks that must run together: all of them or none. An elastic job waits while it has fewer.") \
    F (UINT, max, _, .max = 4096, .doc = "Ranks at most; 0: as many as min. An elastic job needs it.") \
    F (BOOL, elastic, _, .since = 2, .doc = "true: the job grows and shrinks between min and max while it runs; with launch: torchrun, all ranks restart for that. false: its size is fixed when it starts.")
RECORD_DECLARE (gang, GANG)

#define RESTART(F) \
    F (UINT, attempts, _, .def = "3", .max = 1000, .doc = "Failures of the application that are forgiven, per rank; with launch: torchrun, for all ranks together. The loss of a worker or of a path costs none.") \
    F (UINT, delay_ms, _, .name = "delay", .def = "500ms", .max = 3600000, .unit = "ms", .doc = "Wait before the first restart, at least 100 ms. It doubles with each failure, up to a minute, and starts again after a run of 10 minutes.") \
    F (BOOL, replace_lost, _, .def = "true", .doc = "true: when a worker is lost, its ranks and aggregators start again on other workers with free resources. false: they wait until the worker returns, and a rank that keeps failing stays on its worker.")
RECORD_DECLARE (restart_policy, RESTART)

#define STOP(F) \
    F (STRING, signal, _, .flags = RECORD_SIGNAL, .def = "TERM", .max = 8, .doc = "Signal that asks every process of a rank to stop: TERM, INT, HUP, USR1, USR2.") \
    F (UINT, grace_ms, _, .name = "grace", .def = "10s", .max = 3600000, .unit = "ms", .doc = "Time that they have until the last one has ended; then they are killed.")
RECORD_DECLARE (stop_policy, STOP)

/*  What a shard does with the mean gradient. Has the same order as nexus_optimizer_t. */
#define OPTIMIZERS(E) \
    E (OPTIMIZER_SGD, "sgd")           /* with momentum, as torch.optim.SGD */ \
    E (OPTIMIZER_NESTEROV, "nesterov") /* SGD with Nesterov momentum */ \
    E (OPTIMIZER_ADAM, "adam") \
    E (OPTIMIZER_ADAMW, "adamw")
RECORD_ENUM (optimizer, OPTIMIZERS)

/*  The outer optimizer of DiLoCo, which all merges use. With momentum 0 it must make a plain step of
    its rate: ranks also merge their notes and buffers. */
#define OPTIMIZER_OUTER OPTIMIZER_NESTEROV

#define NON_FINITE_POLICIES(E) \
    E (NON_FINITE_PASS, "pass")     /* the sum contains it */ \
    E (NON_FINITE_ZERO, "zero")     /* counts as 0 */ \
    E (NON_FINITE_REJECT, "reject") /* the call of that rank fails */
RECORD_ENUM (non_finite_policy, NON_FINITE_POLICIES)

#define AGGREGATION(F) \
    F (UINT, shards, _, .max = 1024, .doc = "Aggregators that share the parameters; 0: the job needs none.") \
    F (UINT, chunk_bytes, _, .name = "chunk_size", .def = "256KiB", .min = 4096, .max = 8388608, .unit = "bytes", .doc = "Size of the pieces that travel.") \
    F (REAL, learning_rate, _, .def = "0.01", .max = 1000, .doc = "Of the aggregators' SGD, unless the program says otherwise.") \
    F (REAL, momentum, _, .def = "0.9", .max = 1, .doc = "Of the aggregators' SGD.") \
    F (REAL, weight_decay, _, .max = 1, .doc = "Of the aggregators' SGD.") \
    F (UINT, replicas, _, .def = "2", .min = 1, .max = 2, .since = 1, .doc = "Copies of each aggregator, on different workers if there are enough. With 2, the loss of any worker costs neither parameters nor the optimizer's state.") \
    F (ENUM, codec, data_codec, .def = "auto", .added = "int2", .substitute = "int4", .since = 1, .doc = "How gradients are encoded on connections between workers. auto: without loss, unless the link is too slow for that. Tensors under 64 KiB are sent as they are, unless a call names a codec. With int2, all calls but merges use int4.") \
    F (BOOL, exact, _, .since = 1, .doc = "true: the sums have the same bits on whatever workers the ranks run. Costs traffic, because the sums of each worker are not formed there.") \
    F (UINT, quorum, _, .max = 4096, .since = 1, .doc = "Ranks that complete an update of the parameters; the others contribute to a later one. Collectives wait for all ranks. 0: all.") \
    F (UINT, grace_ms, _, .name = "grace", .max = 3600000, .unit = "ms", .since = 1, .doc = "How long an update with a quorum waits for the other ranks.") \
    F (ENUM, optimizer, optimizer, .def = "sgd", .since = 1, .doc = "What the aggregators do with the mean gradient, unless the program says otherwise.") \
    F (ENUM, non_finite, non_finite_policy, .def = "pass", .since = 1, .doc = "What happens with NaN and infinity in a gradient.") \
    F (UINT, verify, _, .max = 1000000000, .since = 1, .doc = "Compare the parameters of all ranks after every so many updates, and fail if they differ. 0: never.") \
    F (BOOL, int2, _, .since = 5, .doc = "With the codec int4: the codec is int2. gRPC and stored jobs say it in this way. JSON names int2 in codec instead.")
RECORD_DECLARE (aggregation, AGGREGATION)

/*  In a rank's own directory, it is newer than all results of the setup command. */
#define PREPARED_FILE ".nexus-prepared"
#define CHECKPOINT_FOLDER "checkpoints" /* in a rank's own directory */
#define CHECKPOINT(F) \
    F (STRING, dir, _, .max = 1024, .doc = "Directory in which the job gets a folder for its checkpoints; empty: checkpoints/ in the rank's own directory.") \
    F (UINT, keep, _, .def = "2", .min = 1, .max = 1000, .doc = "Checkpoints of each series that are copied at least, and files of nexus_checkpoint_save that are kept per rank.") \
    F (STRINGS, copy, _, .since = 1, .max = 64, .doc = "Files, folders or shell patterns in the rank's own directory. They are copied to the masters, and a restarted rank finds them as if all ranks had shared a disk. Empty: checkpoints, if the job has no checkpoint.dir.")
RECORD_DECLARE (checkpoint_policy, CHECKPOINT)

#define PLACEMENT_STYLES(E) E (PLACE_PACK, "pack") E (PLACE_SPREAD, "spread")
RECORD_ENUM (placement_style, PLACEMENT_STYLES)

#define SITE_PREFERENCES(E) E (PREFER_FAST, "fast") E (PREFER_CHEAP, "cheap")
RECORD_ENUM (site_preference, SITE_PREFERENCES)

#define LAUNCH_STYLES(E) \
    E (LAUNCH_PLAIN, "plain") \
    E (LAUNCH_TORCHRUN, "torchrun") /* as PyTorch's torchrun starts its workers */
RECORD_ENUM (launch_style, LAUNCH_STYLES)

/*  Which workers and GPUs a job accepts (constraints.h). */
#define CONSTRAINTS(F) \
    F (MAP, labels, _, .since = 2, .max = 16, .doc = "Ranks and aggregators run only on workers that have all these labels with these values.") \
    F (STRINGS, gpu_models, _, .since = 2, .max = 16, .doc = "Each GPU of a rank has one of these models. A part of the name is enough, in any case: A100.") \
    F (UINT, gpu_memory, _, .since = 2, .unit = "bytes", .doc = "Each GPU of a rank has at least this much memory.") \
    F (STRINGS, workers, _, .since = 3, .max = 64, .doc = "Names of the workers that the job trusts. No other one gets its ranks, aggregators or secrets; empty: all.")
RECORD_DECLARE (constraints, CONSTRAINTS)

#define BUFFER_RULES(E) E (BUFFERS_MEAN, "mean") E (BUFFERS_LOCAL, "local")
RECORD_ENUM (buffer_rule, BUFFER_RULES)

/*  The arguments of nexus.torch.diloco (job_diloco.h). */
#define DILOCO_OPTIONS(F) \
    F (UINT, every, _, .since = 4, .max = 1000000000, .doc = "Steps of the optimizer between two exchanges; 0: Nexus chooses them from measured times.") \
    F (INT, overlap, _, .def = "-1", .since = 4, .min = -1, .max = 1000000000, .doc = "Steps that the ranks train while an exchange runs in the background; -1: Nexus chooses.") \
    F (REAL, outer_lr, _, .since = 4, .max = 1000, .doc = "Constant rate of the outer optimizer; 0: Nexus chooses.") \
    F (REAL, outer_momentum, _, .def = "-1", .since = 4, .min = -1, .max = 1, .doc = "Its constant momentum, at least 0 and less than 1; -1: Nexus chooses.") \
    F (ENUM, codec, data_codec, .def = "auto", .added = "int2", .substitute = "int4", .since = 4, .doc = "How parameters are encoded on the way to other workers. auto: as aggregation.codec says.") \
    F (ENUM, buffers, buffer_rule, .def = "mean", .since = 4, .doc = "mean: floating-point buffers are averaged in each exchange. local: each rank keeps its own.") \
    F (BOOL, int2, _, .since = 5, .doc = "With the codec int4: the codec is int2. gRPC and stored jobs say it in this way. JSON names int2 in codec instead.")
RECORD_DECLARE (diloco_options, DILOCO_OPTIONS)

/*  The content of a job file. */
#define JOB_SPEC(F) \
    F (STRING, name, _, .flags = RECORD_REQUIRED | RECORD_COLUMN, .min = 1, .max = 40, .doc = "Lower-case letters, digits and dashes; begins with a letter.") \
    F (STRINGS, command, _, .flags = RECORD_REQUIRED | RECORD_COMMAND, .min = 1, .max = 256, .doc = "The program and its arguments. No shell looks at a list; one text is a command line of the shell.") \
    F (MAP, env, _, .flags = RECORD_SECRET, .max = 256, .doc = "Environment variables. Viewers see *** in place of each value.") \
    F (STRING, workdir, _, .max = 1024, .doc = "Working directory; empty: one of the task's own.") \
    F (RECORD, resources, resources, .doc = "What each rank needs.") \
    F (RECORD, gang, gang, .doc = "How many ranks.") \
    F (INT, priority, _, .min = -1000, .max = 1000, .flags = RECORD_COLUMN, .doc = "Higher goes first. A job that waits gains one point a minute, 100 at most.") \
    F (STRINGS, sites, _, .max = 64, .doc = "Sites that may be used; empty: all.") \
    F (ENUM, placement, placement_style, .def = "spread", .doc = "Ranks on few workers or on many. A job that itself says spread is also spread over sites.") \
    F (RECORD, restart, restart_policy, .doc = "What happens when a rank fails.") \
    F (RECORD, stop, stop_policy, .doc = "How a rank is stopped.") \
    F (UINT, max_runtime_ms, _, .name = "max_runtime", .unit = "ms", .doc = "The job is stopped after running this long; 0: never.") \
    F (RECORD, aggregation, aggregation, .doc = "Sharded gradient aggregation.") \
    F (RECORD, checkpoint, checkpoint_policy, .doc = "Checkpoints.") \
    F (MAP, labels, _, .max = 64, .doc = "Free text for users and programs. See also launch.") \
    F (STRINGS, files, _, .max = 256, .since = 1, .doc = "Files and folders that travel with the job, relative to the job file. Each rank finds them in its working directory.") \
    F (KEY, bundle, _, .since = 1, .doc = "The name of the stored files. `nexus job submit` sets it after it has sent the files. Viewers do not see it, because it is enough to read the files.") \
    F (STRINGS, outputs, _, .max = 256, .since = 1, .doc = "Files, folders or shell patterns, relative to the working directory. They are stored on the masters when a rank ends. Empty: what rank 0 has written, at the end of the job. Not with workdir.") \
    F (ENUM, launch, launch_style, .def = "plain", .since = 1, .doc = "torchrun: the ranks get the variables of PyTorch's torchrun, and restart together. They run at one site, unless the label backend is nexus.") \
    F (STRING, requirements, _, .since = 2, .max = 1024, .doc = "A requirements.txt or pyproject.toml among the files. Each worker builds a virtual environment from it, in which the ranks run.") \
    F (STRINGS, setup, _, .flags = RECORD_COMMAND, .since = 2, .max = 256, .doc = "A command that each worker runs once before the ranks, for example a download. Written as command is.") \
    F (STRINGS, secrets, _, .since = 2, .max = 64, .doc = "Names of secrets of the job's owner. Each becomes an environment variable.") \
    F (ENUM, prefer, site_preference, .def = "fast", .since = 2, .doc = "Which site the job gets: the one with the shortest round trips, or the one where its ranks cost least.") \
    F (STRING, near, _, .since = 2, .max = 63, .doc = "A site. The job runs there, or else at the site with the shortest round trip to it. It counts before prefer.") \
    F (BOOL, across_sites, _, .def = "false", .implied_by = "placement", .since = 2, .doc = "true: the ranks are spread over sites, although they fit into one. It is true if the job itself says placement: spread and leaves this field out.") \
    F (RECORD, constraints, constraints, .since = 2, .doc = "Which workers and GPUs the job accepts.") \
    F (STRINGS, after, _, .since = 2, .max = 64, .doc = "IDs of jobs or arrays. The job starts after all of them have succeeded, and is cancelled if one does not.") \
    F (STRINGS, after_any, _, .since = 2, .max = 64, .doc = "IDs of jobs or arrays. The job starts after all of them have ended in any way.") \
    F (STRINGS, after_failure, _, .since = 2, .max = 64, .doc = "IDs of jobs or arrays. The job starts after all of them have failed or timed out, and is cancelled if one ends in another way.") \
    F (STRING, array, _, .since = 2, .max = 1024, .doc = "Submits one job for each of these indexes: 0-99, 1,5,7 or 0-90:10. With %10 at the end, at most 10 run at once. A job finds its index in NEXUS_ARRAY_INDEX.") \
    F (BOOL, preemptible, _, .since = 2, .doc = "true: a job of a higher priority may stop it. It returns to the queue, continues from its checkpoints, and loses no attempt.") \
    F (UINT, setup_timeout_ms, _, .name = "setup_timeout", .def = "24h", .since = 3, .max = 31536000000, .unit = "ms", .doc = "The set-up of a rank fails if its requirements and its setup command take longer than this; 0: never.") \
    F (STRING, processes, _, .flags = RECORD_NUMERAL, .since = 3, .max = 16, .doc = "A number, or gpu for one for each GPU of the rank: the worker starts the command so many times in each rank, as torchrun --standalone does. Empty: once, without the variables of torchrun.") \
    F (UINT, max_gpus, _, .since = 3, .max = 1024, .doc = "In an elastic job: each rank takes the free GPUs of its worker, from resources.gpus up to this number. 0: it takes resources.gpus.") \
    F (STRING, image, _, .since = 3, .max = 400, .doc = "An OCI image in which the ranks run: pytorch/pytorch:2.9.1-cuda12.8-cudnn9-runtime. The secret REGISTRY_LOGIN has USER:PASSWORD for its registry.") \
    F (UINT, hang_timeout_ms, _, .name = "hang_timeout", .def = "5m", .since = 3, .max = 31536000000, .unit = "ms", .doc = "A rank is restarted if it does nothing for so long while the others wait for it; 0: never.") \
    F (BOOL, diloco, _, .since = 4, .doc = "true: the Trainer of Hugging Face or Lightning that the command makes trains one model on all ranks, with DiLoCo. The job gets aggregators, and fails if no trainer joins.") \
    F (RECORD, diloco_options, diloco_options, .since = 4, .doc = "With diloco: the arguments of nexus.torch.diloco.") \
    F (STRING, resume, _, .since = 4, .max = 63, .doc = "ID of an ended job. This job begins with its model and its checkpoints, and gets those of its variables that env lacks. `nexus job resume` sets it.") \
    F (INT, resume_at, _, .def = "-1", .since = 4, .min = -1, .doc = "With resume: the progress of the model to begin with; -1: the newest.")
RECORD_DECLARE (job_spec, JOB_SPEC)

static inline bool job_is_resumed (const job_spec_t *spec)
{
    return spec->resume && *spec->resume;
}

/*  Returns true if the masters store files that the job has written. */
static inline bool job_has_outputs (const job_spec_t *spec)
{
    return !(spec->workdir && *spec->workdir);
}

/*  Returns true if ranks join and leave while the others run (gang.h). */
static inline bool job_has_vacancies (const job_spec_t *spec)
{
    return spec->gang.elastic && spec->launch != LAUNCH_TORCHRUN;
}

/*  Returns true if the job changes its size by a restart of all ranks (resize.h). */
static inline bool job_is_resizable (const job_spec_t *spec)
{
    return spec->gang.elastic && spec->launch == LAUNCH_TORCHRUN;
}

static inline bool job_has_image (const job_spec_t *spec)
{
    return spec->image && *spec->image;
}

/*  Returns true if setup_timeout is not the default. */
bool job_has_own_setup_timeout (const job_spec_t *spec);

/*  Returns how long a rank waits before its next start, in milliseconds. failures counts the
    failures in a row, from 1. The wait is the policy's delay, at least 100 ms, and doubles with
    each failure up to a minute. A delay of more than a minute does not change. */
int64_t job_backoff_ms (const restart_policy_t *policy, uint64_t failures);

enum {
    JOB_SPEC_BYTES_MAX = 128 << 10, /* encoded */
    JOB_SETUP_TIMEOUT_MS = 86400000, /* the default of setup_timeout */
    JOB_SHARDS_MAX = 1024           /* all copies of all parts */
};

#define JOB_PHASES(E) \
    E (JOB_QUEUED, "queued")         /* waits for free resources */ \
    E (JOB_RUNNING, "running")       /* every rank has a worker; in an elastic job, at least gang.min */ \
    E (JOB_RESTARTING, "restarting") /* a rank failed and waits for its restart */ \
    E (JOB_RECOVERING, "recovering") /* a rank or an aggregator waits for another worker, its lost one, or the network */ \
    E (JOB_STOPPING, "stopping")     /* its ranks were asked to stop */ \
    E (JOB_SUCCEEDED, "succeeded") \
    E (JOB_FAILED, "failed") \
    E (JOB_CANCELLED, "cancelled") \
    E (JOB_TIMED_OUT, "timed_out")
RECORD_ENUM (job_phase, JOB_PHASES)
/*  Returns true for the last four: the job does not change any more. */
bool job_phase_ended (job_phase_t phase);

/*  What a job waits for, although its ranks and aggregators have workers. */
#define JOB_STALL(F) \
    F (STRING, reason, _, .max = 64, .doc = "NoPath or WorkerUnreachable; empty: the job does not wait for the network.") \
    F (STRING, message, _, .max = 500, .doc = "Who cannot reach whom, and what to do.")
RECORD_DECLARE (job_stall, JOB_STALL)

/*  What a rank announces (sizing.h). */
#define MODEL_PARAMETERS_MAX 999000000000
#define MODEL_SIZE(F) \
    F (UINT, parameters, _, .since = 3, .max = MODEL_PARAMETERS_MAX, .doc = "Elements that the ranks exchange; 0: not known, or few.") \
    F (BOOL, merges, _, .since = 3, .doc = "true: the aggregators keep them, and merge the ranks' models. false: they add gradients.") \
    F (BOOL, is_pinned, _, .since = 5, .doc = "true: the aggregators of a fixed job do not move to better workers, because that would change the bits of its result.")
RECORD_DECLARE (model_size, MODEL_SIZE)

/*  Returns whether an announcement adds something to what is known. */
static inline bool model_size_has_news (const model_size_t *known, const model_size_t *announced)
{
    return announced->parameters > known->parameters || announced->is_pinned > known->is_pinned;
}

/*  Returns the larger model. It is pinned if either one is. */
static inline model_size_t model_size_combine (const model_size_t *known, const model_size_t *announced)
{
    model_size_t larger = announced->parameters > known->parameters ? *announced : *known;
    larger.is_pinned = known->is_pinned || announced->is_pinned;
    return larger;
}

/*  What a resumed job begins with (job_resume.h). */
enum { FORMER_COPIES_MAX = 4096 };
#define FORMER_COPY(F) \
    F (UINT, rank, _, .since = 4, .max = 4095, .doc = "The rank that has written them.") \
    F (KEY, bundle, _, .since = 4, .doc = "The bundle with its checkpoints.") \
    F (UINT, age, _, .since = 4, .doc = "1: of the job that was resumed, or of this job's last size. 2: of the job or size before that, and so on.")
RECORD_DECLARE (former_copy, FORMER_COPY)
#define JOB_ORIGIN(F) \
    F (INT, progress, _, .def = "-1", .since = 4, .min = -1, .doc = "Of the model; -1: it has none.") \
    F (INT, saved_ms, _, .since = 4, .unit = "ms since 1970", .doc = "When that model was saved, or else the newest checkpoint.") \
    F (RECORDS, copies, former_copy, .since = 4, .max = FORMER_COPIES_MAX, .doc = "The checkpoints of former jobs and sizes, the oldest first.")
RECORD_DECLARE (job_origin, JOB_ORIGIN)

/*  What a job that changes its size by restarts has measured (resize.h). */
#define JOB_RESIZING(F) \
    F (UINT, size, _, .since = 4, .max = 4096, .doc = "Its ranks now; 0: it has not started.") \
    F (STRING, change, _, .since = 4, .max = 200, .doc = "How and why the size has last changed; empty: never.") \
    F (UINT, room, _, .since = 4, .max = 4096, .doc = "How many ranks would fit; 0: no more than it has.") \
    F (INT, room_clock_ms, _, .since = 4, .unit = "ms of the cluster clock", .doc = "With room: since when more ranks fit.") \
    F (STRING, delay, _, .since = 4, .max = 400, .doc = "With room: why it does not grow yet.") \
    F (BOOL, opens, _, .since = 4, .doc = "When all ranks have stopped, it is placed again.") \
    F (INT, begun_clock_ms, _, .since = 4, .unit = "ms of the cluster clock", .doc = "When its last start began.") \
    F (INT, first_saved_clock_ms, _, .since = 4, .unit = "ms of the cluster clock", .doc = "When the masters got the first checkpoint of rank 0 since then; 0: not yet.") \
    F (INT, saved_clock_ms, _, .since = 4, .unit = "ms of the cluster clock", .doc = "When they got the newest one.") \
    F (UINT, interval_ms, _, .since = 4, .unit = "ms", .doc = "Time between the last two; 0: unknown.") \
    F (UINT, grown_from, _, .since = 4, .max = 4096, .doc = "Its size before it last restarted to grow.") \
    F (UINT, setbacks, _, .since = 4, .max = 6, .doc = "Such restarts in a row after which no larger size has lasted for 10 minutes.")
RECORD_DECLARE (job_resizing, JOB_RESIZING)

/*  A job in the ledger. */
#define JOB(F) \
    F (STRING, id, _, .flags = RECORD_COLUMN, .max = 63, .doc = "NAME-NUMBER, after a restore NAME-TAG-NUMBER. Numbers grow with the cluster's jobs.") \
    F (RECORD, spec, job_spec, .doc = "As submitted.") \
    F (ENUM, phase, job_phase, .flags = RECORD_COLUMN, .doc = "Where it is in its life.") \
    F (STRING, reason, _, .flags = RECORD_COLUMN, .max = 64, .doc = "The reason for the phase: one word, for programs.") \
    F (STRING, message, _, .max = 500, .doc = "The reason as a sentence with figures, for users.") \
    F (ENUM, ending, job_phase, .doc = "While stopping: the phase that it will end in.") \
    F (UINT, epoch, _, .doc = "Membership epoch. Grows when a rank or an aggregator gets another worker.") \
    F (UINT, number, _, .doc = "Order of submission.") \
    F (INT, submitted_ms, _, .unit = "ms since 1970", .doc = "When it was submitted.") \
    F (INT, started_ms, _, .unit = "ms since 1970", .doc = "When it was first placed; 0: never.") \
    F (INT, ended_ms, _, .unit = "ms since 1970", .doc = "When it ended; 0: it has not.") \
    F (INT, started_clock_ms, _, .unit = "ms of the cluster clock", .doc = "When it was first placed; 0: never.") \
    F (INT, waiting_clock_ms, _, .unit = "ms of the cluster clock", .doc = "Since when it waits for a place; 0: it does not wait.") \
    F (UINT, restarts, _, .since = 1, .doc = "With launch: torchrun: how many times all ranks were started again. It is the attempt of each rank that is not stopping.") \
    F (UINT, rendezvous_port, _, .since = 1, .max = 65535, .doc = "With launch: torchrun: the port at rank 0 where the ranks find each other; 0: none now.") \
    F (INT, ended_clock_ms, _, .since = 1, .unit = "ms of the cluster clock", .doc = "When it ended; 0: it has not.") \
    F (STRING, owner, _, .since = 1, .max = 63, .doc = "Name of the token with which it was submitted; empty: unknown. A submitter may stop its own jobs.") \
    F (RECORD, stall, job_stall, .since = 2, .doc = "Why it waits for the network. Meanwhile it is recovering.") \
    F (INT, preparing_clock_ms, _, .since = 2, .unit = "ms of the cluster clock", .doc = "Since when a rank of it is preparing; 0: none is.") \
    F (UINT, preparation_ms, _, .since = 2, .unit = "ms", .doc = "How long ranks were preparing before that. max_runtime does not count this time.") \
    F (BOOL, blocked, _, .since = 2, .doc = "It waits for other jobs (after) or for the limit of its array. Meanwhile it is queued, but asks for no resources.") \
    F (STRING, array_id, _, .since = 2, .max = 63, .doc = "The array that it is a member of; empty: none.") \
    F (UINT, array_index, _, .since = 2, .doc = "Its index in that array.") \
    F (STRING, yields_to, _, .since = 2, .max = 63, .doc = "The job for which it was preempted, or the word aggregators if its model needs other ones, until it starts again; else empty.") \
    F (UINT, preemptions, _, .since = 2, .doc = "How many times it was preempted.") \
    F (UINT, preempted_ms, _, .since = 2, .unit = "ms", .doc = "How long it was queued after preemptions. max_runtime does not count this time.") \
    F (UINT, waited_ms, _, .since = 2, .unit = "ms", .doc = "How long it was queued before its starts. If it must wait again, it keeps that age.") \
    F (UINT, counted_ranks, _, .since = 2, .doc = "Its ranks that count for its owner's quota; 0 until a user has got a setting.") \
    F (INT, purged_ms, _, .since = 3, .unit = "ms since 1970", .doc = "When its files, outputs and checkpoints were deleted by a purge; 0: they were not.") \
    F (STRING, purged_by, _, .since = 3, .max = 63, .doc = "The user that has purged it.") \
    F (UINT, counted_extra_gpus, _, .since = 3, .doc = "The GPUs that its counted_ranks have above resources.gpus.") \
    F (RECORD, model, model_size, .since = 3, .doc = "The largest model that a rank has announced.") \
    F (UINT, shard_memory, _, .since = 3, .unit = "bytes", .doc = "What each aggregator and each second copy claims of its worker for that model; 0: nothing.") \
    F (INT, moved_clock_ms, _, .since = 3, .unit = "ms of the cluster clock", .doc = "When an aggregator last began to move to a worker that has joined; 0: never.") \
    F (STRING, image_digest, _, .since = 3, .max = 71, .doc = "sha256:... of its image, as the first worker has pulled it. All ranks get this one.") \
    F (BOOL, keeps_models, _, .since = 4, .doc = "When it was submitted, all masters had a release that keeps models.") \
    F (UINT, model_wanted, _, .since = 4, .doc = "Number of the request for a fresh model that waits; 0: none does.") \
    F (RECORD, origin, job_origin, .since = 4, .doc = "With resume, or after a change of its size: what it begins with.") \
    F (RECORD, resizing, job_resizing, .since = 4, .doc = "With launch: torchrun and gang.elastic: its size.") \
    F (UINT, oldest_release, _, .since = 5, .def = "4", .doc = "With several ranks and aggregators: the oldest release of the cluster's workers at its start. 5 is 0.5.0; 4 also stands for earlier ones.") \
    F (RECORD, trained, trained, .since = 5, .doc = "As its ranks have reported last. While they run, it lags by some seconds.") \
    F (UINT, release, _, .since = 7, .doc = "With several ranks and aggregators: the release that its ranks run, and that their workers need. 7 is 0.7.0; 0: as oldest_release.")
RECORD_DECLARE (job, JOB)
/*  Returns true if the job waits for the network. */
bool job_is_stalled (const job_t *job);
/*  Returns true from the preemption of a job until it starts again. */
bool job_is_preempted (const job_t *job);

#define TASK_PHASES(E) \
    E (TASK_WAITING, "waiting")   /* has no worker */ \
    E (TASK_ASSIGNED, "assigned") /* has a worker, which has not started it yet */ \
    E (TASK_RUNNING, "running") \
    E (TASK_SUCCEEDED, "succeeded") /* exit code 0 */ \
    E (TASK_FAILED, "failed")       /* another exit code or a signal; no restart is left */ \
    E (TASK_STOPPED, "stopped")     /* ended because the job was stopped */
RECORD_ENUM (task_phase, TASK_PHASES)

/*  The outputs of a run that did not fit on the masters (kept.h). */
#define KEPT_OUTPUTS(F) \
    F (KEY, bundle, _, .doc = "The bundle with these files; zero: there are none. Only the worker has its chunks.") \
    F (UINT, files, _, .doc = "Number of files.") \
    F (UINT, bytes, _, .unit = "bytes", .doc = "Their size.") \
    F (INT, until_ms, _, .unit = "ms since 1970", .doc = "How long the worker keeps them.") \
    F (STRING, names, _, .max = 200, .doc = "Their paths, the largest file first, as far as they fit into a line.") \
    F (STRING, why, _, .max = 200, .doc = "The limit that they exceed.")
RECORD_DECLARE (kept_outputs, KEPT_OUTPUTS)

/*  A run of a rank on a worker, finished or not. */
#define TASK_RUN(F) \
    F (UINT, attempt, _, .flags = RECORD_COLUMN, .doc = "0 at first.") \
    F (KEY, worker, _, .doc = "Where.") \
    F (STRING, worker_name, _, .flags = RECORD_COLUMN, .max = 63, .doc = "Its name.") \
    F (STRING, ending, _, .flags = RECORD_COLUMN, .max = 200, .doc = "Why it ended; empty: it has not.") \
    F (BOOL, not_started, _, .doc = "The worker could not start it: the program never ran.") \
    F (KEY, outputs, _, .since = 1, .doc = "The bundle with its outputs; zero: none is stored.") \
    F (BOOL, counted, _, .since = 1, .doc = "It failed, and restart.attempts counts that.") \
    F (RECORD, kept, kept_outputs, .since = 2, .doc = "The outputs that stay on its worker.") \
    F (UINT, memory_peak, _, .since = 2, .unit = "bytes", .doc = "The most memory that its processes have used together; 0: not measured. While it runs, this lags behind by some seconds and by up to an eighth.") \
    F (BOOL, out_of_memory, _, .since = 2, .doc = "It was killed because it has exceeded resources.memory.") \
    F (BOOL, unrunnable, _, .since = 3, .doc = "Its program has reported a wrong argument, a syntax error, a missing module or command, or GPUs that it cannot use.") \
    F (BOOL, moved, _, .since = 3, .doc = "After this failure the rank gave up its worker, to try another one.") \
    F (BOOL, missed_gpus, _, .since = 3, .doc = "It has loaded PyTorch on a machine with GPUs, and its job has asked for none.") \
    F (UINT, gpus, _, .since = 3, .max = 1024, .doc = "How many GPUs it got, if the job has a range (max_gpus); else 0.") \
    F (BOOL, awaits_sizing, _, .since = 3, .doc = "If it announces its model, it waits until the aggregators fit.") \
    F (STRING, gpu_fault, _, .since = 4, .max = 200, .doc = "Why its PyTorch cannot use its GPUs; empty: no such fault is known.")
RECORD_DECLARE (task_run, TASK_RUN)
#define TASK_MISSED_GPUS \
    "runs PyTorch without a GPU, although its machine has some: submit the job with --gpus 1 (resources.gpus)"

/*  The checkpoint of a rank that the masters have a copy of. */
#define CHECKPOINT_COPY(F) \
    F (KEY, bundle, _, .doc = "The bundle with its files; zero: there is no copy.") \
    F (UINT, bytes, _, .unit = "bytes", .doc = "Size of the files.") \
    F (INT, saved_ms, _, .unit = "ms since 1970", .doc = "When the rank wrote the newest file; 0: it has written none.") \
    F (STRING, left_out, _, .since = 2, .max = 200, .doc = "What is not copied, and why.")
RECORD_DECLARE (checkpoint_copy, CHECKPOINT_COPY)

/*  How a rank stands still, as its worker sees it (hang.h). All false: it works. */
#define STANDSTILL(F) \
    F (BOOL, waits, _, .since = 3, .doc = "It has waited in a call for some time.") \
    F (BOOL, inactive, _, .since = 3, .doc = "It is in no call, and has done nothing for some time while other ranks wait.") \
    F (BOOL, overdue, _, .since = 3, .doc = "With inactive: for hang_timeout.") \
    F (STRING, place, _, .since = 3, .max = 140, .doc = "With inactive: its innermost frames, on one line.") \
    F (STRING, stack, _, .since = 3, .max = 1500, .doc = "With inactive: the main threads of its processes. Only the job's owner and admins see it.") \
    F (STRING, work, _, .since = 4, .max = 40, .doc = "What it does while other ranks wait, for example: computes. Empty: nothing, or unknown.")
RECORD_DECLARE (standstill, STANDSTILL)
enum { STANDSTILL_PLACE_MAX = 140, STANDSTILL_STACK_MAX = 1500 };

#define HANG(F) \
    F (BOOL, found, _, .since = 3, .doc = "The rank hangs, or was killed for that.") \
    F (BOOL, killed, _, .since = 3, .doc = "It has reached hang_timeout.") \
    F (UINT, attempt, _, .since = 3, .doc = "In which run.") \
    F (STRING, place, _, .since = 3, .max = 140, .doc = "As of a standstill.") \
    F (STRING, stack, _, .since = 3, .max = 1500, .doc = "As of a standstill.")
RECORD_DECLARE (hang, HANG)

/*  One rank of a job. */
#define TASK(F) \
    F (STRING, job_id, _, .max = 63, .doc = "Its job.") \
    F (UINT, rank, _, .flags = RECORD_COLUMN, .max = 4095, .doc = "Its rank, stable over restarts.") \
    F (ENUM, phase, task_phase, .flags = RECORD_COLUMN, .doc = "Where it is in its life.") \
    F (KEY, worker, _, .doc = "Its worker's key; zero: none.") \
    F (UINT, attempt, _, .flags = RECORD_COLUMN, .doc = "How many times it was placed or started before.") \
    F (KEY, key, _, .doc = "The key of its running process; zero: not running.") \
    F (UINT, failures, _, .flags = RECORD_COLUMN, .doc = "Failures of the application so far.") \
    F (INT, not_before_ms, _, .unit = "ms of the cluster clock", .doc = "Back-off: not started again before.") \
    F (INT, exit_code, _, .doc = "Of its last run; 128 + n: killed by signal n.") \
    F (STRING, reason, _, .max = 200, .doc = "What happened last.") \
    F (RECORDS, runs, task_run, .max = 64, .doc = "Its runs, oldest first; the last 64.") \
    F (UINT, bytes_pushed, _, .unit = "bytes", .doc = "To the aggregators, in all runs that have ended.") \
    F (UINT, bytes_pulled, _, .unit = "bytes", .doc = "From the aggregators, in all runs that have ended.") \
    F (UINT, consecutive_failures, _, .doc = "Failures since its last run of 10 minutes: they decide about the back-off.") \
    F (INT, running_clock_ms, _, .unit = "ms of the cluster clock", .doc = "When its present run was first reported as running; 0: it was not.") \
    F (BOOL, lost, _, .doc = "Its worker is lost. The task may still run there, and continues if the worker returns before it is replaced.") \
    F (BOOL, outputs_lost, _, .since = 1, .doc = "The masters could not store all outputs of its last run; reason says why. The run's kept names those that stay on the worker.") \
    F (INTS, gpus, _, .since = 1, .max = 1024, .doc = "Numbers of the GPUs that it uses on its worker.") \
    F (RECORD, checkpoint, checkpoint_copy, .since = 1, .doc = "Its newest checkpoint on the masters.") \
    F (BOOL, leaving, _, .since = 1, .doc = "Its worker is drained, or it makes room (yields_to). The rank stops there, and its last checkpoint is copied. Then another worker gets it.") \
    F (BOOL, finishing, _, .since = 2, .doc = "Its program has succeeded, and its outputs are on their way to the masters.") \
    F (BOOL, preparing, _, .since = 2, .doc = "Its worker gets its files or sets up its environment; reason says which.") \
    F (BOOL, prepared, _, .since = 2, .doc = "It starts as soon as the other ranks are prepared, too.") \
    F (BOOL, vacant, _, .since = 2, .doc = "It is a rank of an elastic job that has no place now. Its phase is waiting; failed if it has no restart left; stopped when the job ends.") \
    F (STRING, yields_to, _, .since = 2, .max = 63, .doc = "With leaving: the job of a higher priority that gets its resources, or its own job if rank 0 gets them; the words aggregators or upgrade if all ranks start again. Empty: its worker is drained.") \
    F (INT, changed_clock_ms, _, .since = 2, .unit = "ms of the cluster clock", .doc = "In an elastic job: when it last joined, was lost, returned or ended; 0: never.") \
    F (UINT, local_rank, _, .since = 2, .max = 4095, .doc = "In an elastic job: the lowest number that no other rank on its worker had when it was placed.") \
    F (UINT, strikes, _, .since = 3, .doc = "Failures in a row that its present worker may have caused.") \
    F (KEY, suspect, _, .since = 3, .doc = "The worker that it has left after such failures, until it fails again or runs well; else zero.") \
    F (INT, idle_since_ms, _, .since = 3, .unit = "ms since 1970", .doc = "Since when its training has made no progress, if that is unusually long; else 0.") \
    F (BOOL, blocked, _, .since = 3, .doc = "With idle_since_ms: it waits in a call, for other ranks or for aggregators.") \
    F (RECORD, standstill, standstill, .since = 3, .doc = "Whether it waits, or does nothing.") \
    F (RECORD, hang, hang, .since = 3, .doc = "Its last hang.") \
    F (BOOL, retired, _, .since = 4, .doc = "Its number is beyond the present size of a job with launch: torchrun and gang.elastic. It is vacant, too.")
RECORD_DECLARE (task, TASK)

/*  Returns true if the rank uses resources of a worker: it is assigned or running. */
bool task_is_placed (const task_t *task);
/*  Returns true if the rank must not start again although its worker is lost: its program has
    succeeded, and the ranks that it would need for that have moved on. */
bool task_awaits_outputs (const job_t *job, const task_t *task);
/*  Returns the attempt of the latest run that has started; if there is none, of the first one. */
uint64_t task_latest_attempt (const task_t *task);

/*  Returns which files of a rank are copied to the masters while it runs: see checkpoint.copy. */
record_strings_t job_checkpoint_files (const job_spec_t *spec);
/*  Returns true if the files of nexus_checkpoint_save are not copied: the aggregators have that state,
    and it changes with each exchange. */
bool job_skips_snapshots (const job_spec_t *spec);
/*  Finds the checkpoint with which the next run of a rank starts on a worker that takes only one
    (task_order.checkpoint). Returns NULL if there is none. *ret_replaces is true if it is newer than
    what the rank finds in its directory on this worker.

    If only one rank of a job with launch: torchrun saves checkpoints, the other ranks start with its
    files. So they agree about the step. */
const checkpoint_copy_t *job_find_checkpoint (const job_t *job, const task_t *tasks, size_t count,
                                              size_t rank, bool *ret_replaces);

/*  Returns true if the ranks of the job can only run together (launch: torchrun): if one of them
    ends too early, all stop and start again. */
bool job_restarts_together (const job_t *job);
/*  Adds a label, unless the job has one with this key, or no room for it. */
void job_add_label (job_spec_t *spec, const char *key, const char *value, arena_t *arena);
#define JOB_BACKEND_LABEL "backend"
#define JOB_BACKEND_NEXUS "nexus"
/*  Returns the backend of torch.distributed that the job's label names, or NULL. */
const char *job_find_backend (const job_spec_t *spec);
/*  Returns true if the ranks connect by themselves, without tunnels or encryption. */
bool job_needs_one_site (const job_t *job);
/*  Returns true if the ranks of such a job wait for each other: it has aggregators, or launch:
    torchrun. */
bool job_ranks_are_coupled (const job_spec_t *spec);
/*  Returns true if the rank must stop, because all ranks of its job start again. */
bool task_is_restarting (const job_t *job, const task_t *task);
/*  Returns true if ranks of the job may start. Ranks that restart together wait until all have a
    worker and none of them runs from before. */
bool job_may_start (const job_t *job, const task_t *tasks, size_t count);

/*  Returns true if the job may run on this site and one rank of it needs no more than these
    resources. */
bool job_matches (const job_spec_t *spec, const char *site, const resources_t *room);

/*  Returns how many times in a row a worker has failed to start the rank. *ret_runs gets these
    runs. */
size_t task_failed_starts (const task_t *task, const task_run_t **ret_runs);

/*  Returns true if this worker has failed to start one of these ranks, which belong to one job. */
bool job_could_not_start (const task_t *tasks, size_t count, const record_key_t *worker);

#define SHARD_PHASES(E) E (SHARD_WAITING, "waiting") E (SHARD_ASSIGNED, "assigned") E (SHARD_READY, "ready")
RECORD_ENUM (shard_phase, SHARD_PHASES)

/*  One aggregator of a job. */
#define SHARD(F) \
    F (STRING, job_id, _, .max = 63, .doc = "Its job.") \
    F (UINT, index, _, .flags = RECORD_COLUMN, .max = 1023, .doc = "Which part of the parameters: every chunk c with c modulo aggregation.shards = index modulo aggregation.shards.") \
    F (ENUM, phase, shard_phase, .flags = RECORD_COLUMN, .doc = "Where it is in its life.") \
    F (KEY, worker, _, .doc = "Its worker's key; zero: none.") \
    F (UINT, generation, _, .flags = RECORD_COLUMN, .doc = "Grows each time it is placed; a new generation starts empty.") \
    F (BOOL, lost, _, .doc = "Its worker is lost. The shard may still run there, and continues if the worker returns before it is replaced.") \
    F (KEY, last_worker, _, .since = 1, .doc = "The worker that it was placed on last: its state may be stored there.") \
    F (BOOL, leaving, _, .since = 1, .doc = "Its worker is drained. The shard stays there until the other copy of its part is ready.") \
    F (BOOL, preferred, _, .since = 5, .doc = "Of a second copy: while it is ready, the ranks use it instead of the first one.")
RECORD_DECLARE (shard, SHARD)

/*  A job with its ranks and its aggregators: tasks[i] is rank i, shards[i] has index i.

    The parameters are divided into aggregation.shards parts. With aggregation.replicas: 2 each part
    has two copies: the shards i and i + aggregation.shards. */
typedef struct {
    job_t job;
    task_t *tasks;
    size_t task_count;
    shard_t *shards;
    size_t shard_count;
} job_state_t;

/*  Returns how many shards a new job gets. */
size_t job_count_shards (const job_spec_t *spec);
/*  Returns the index of the other copy of this shard's part, or count if there is none. count is
    the number of the job's shards. */
size_t job_other_copy (const aggregation_t *aggregation, size_t count, size_t index);

/*  A metric value that a task has reported. */
#define METRIC_POINT(F) \
    F (STRING, name, _, .flags = RECORD_COLUMN, .min = 1, .max = 63, .doc = "One line of text, for example train/loss.") \
    F (UINT, step, _, .flags = RECORD_COLUMN, .doc = "The program's step.") \
    F (REAL, value, _, .flags = RECORD_COLUMN, .doc = "The value.") \
    F (INT, time_ms, _, .unit = "ms since 1970", .doc = "When it was reported.")
RECORD_DECLARE (metric_point, METRIC_POINT)

/* clang-format on */

/*  Returns the user of a job with this owner, which may be NULL or empty. */
const char *user_name (const char *owner);
