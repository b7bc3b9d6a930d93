/*  task_variables - the environment variables that Nexus sets for each rank */
#include "actors/protocol/rules/task_variables.h"

#include "actors/protocol/rules/job_processes.h"

#include <string.h>

#define DEFAULT  TASK_VARIABLE_DEFAULT
#define TORCHRUN TASK_VARIABLE_TORCHRUN
#define PLAIN    TASK_VARIABLE_PLAIN
#define SEVERAL  TASK_VARIABLE_PROCESSES
#define DILOCO   TASK_VARIABLE_DILOCO

/*  Names of torchrun: torch/distributed/elastic/agent/server/local_elastic_agent.py, and for PET_
    the options of torch/distributed/run.py. PyTorch 1.13 and 2 read the same ones. */
/* clang-format off */
const task_variable_t task_variables[] = {
    {"NEXUS_TASK_FILE", TASK_VALUE_FILE, 0, "Path of the task file, which `nexus_join` reads."},
    {"NEXUS_JOB_ID", TASK_VALUE_JOB, 0, "The job's id."},
    {"NEXUS_RANK", TASK_VALUE_RANK, 0, "This rank, from 0."},
    {"NEXUS_WORLD_SIZE", TASK_VALUE_WORLD, 0, "Number of ranks."},
    {"NEXUS_LOCAL_RANK", TASK_VALUE_RANK_ON_WORKER, 0, "Number of this rank among the job's ranks on this worker, from 0."},
    {"NEXUS_ATTEMPT", TASK_VALUE_ATTEMPT, 0, "How many times this rank was started before."},
    {"NEXUS_STOP_GRACE", TASK_VALUE_GRACE, DEFAULT, "`stop.grace` in whole seconds: the time from the stop signal until the rank is killed."},
    {"PYTHONUNBUFFERED", TASK_VALUE_TEXT, DEFAULT, "`1`: the output of Python programs is in the log at once.", "1"},
    {"PYTHONHASHSEED", TASK_VALUE_TEXT, DEFAULT, "`0`: a set of strings has the same order in all ranks, attempts and jobs.", "0"},
    {"OMP_NUM_THREADS", TASK_VALUE_THREADS, DEFAULT, "CPU cores of the rank, divided by its `processes`; at least 1."},
    {"OPENBLAS_NUM_THREADS", TASK_VALUE_THREADS, DEFAULT, "The same."},

    {"CUDA_VISIBLE_DEVICES", TASK_VALUE_GPUS, DEFAULT, "Numbers of the rank's GPUs (`resources.gpus`), or their UUIDs if CUDA numbers them differently; empty: it has none. With `launch: torchrun` and one GPU for each rank: of all the job's ranks on this worker, so that `cuda:LOCAL_RANK` is the rank's own."},
    {"CUDA_DEVICE_ORDER", TASK_VALUE_TEXT, DEFAULT, "`PCI_BUS_ID`: CUDA numbers the GPUs as the driver does.", "PCI_BUS_ID"},
    {"NCCL_SOCKET_IFNAME", TASK_VALUE_TEXT, PLAIN | DEFAULT, "`lo`: NCCL, which does not encrypt, connects only the GPUs of one worker. With `launch: torchrun`, see below.", "lo"},

    {"RANK", TASK_VALUE_RANK, TORCHRUN, "This rank, from 0. A restart does not change it."},
    {"WORLD_SIZE", TASK_VALUE_WORLD, TORCHRUN, "Number of ranks."},
    {"LOCAL_RANK", TASK_VALUE_LOCAL_RANK, TORCHRUN, "Number of this rank among the job's ranks on this worker, from 0. A rank with several GPUs, or with a GPU and the command `torchrun`, counts as a worker of its own, here and in the next three variables."},
    {"LOCAL_WORLD_SIZE", TASK_VALUE_LOCAL_WORLD, TORCHRUN, "Number of the job's ranks on this worker."},
    {"GROUP_RANK", TASK_VALUE_GROUP_RANK, TORCHRUN, "Number of this worker among the job's workers, from 0."},
    {"GROUP_WORLD_SIZE", TASK_VALUE_GROUP_WORLD, TORCHRUN, "Number of the job's workers."},
    {"ROLE_RANK", TASK_VALUE_RANK, TORCHRUN, "The same as `RANK`."},
    {"ROLE_WORLD_SIZE", TASK_VALUE_WORLD, TORCHRUN, "The same as `WORLD_SIZE`."},
    {"ROLE_NAME", TASK_VALUE_TEXT, TORCHRUN, "`default`.", "default"},
    {"MASTER_ADDR", TASK_VALUE_ADDRESS, TORCHRUN, "Address of the worker that runs rank 0."},
    {"MASTER_PORT", TASK_VALUE_PORT, TORCHRUN, "Port there, from 22000 to 29999. Each start has another one."},
    {"TORCHELASTIC_RUN_ID", TASK_VALUE_JOB, TORCHRUN, "The job's id."},
    {"TORCHELASTIC_RESTART_COUNT", TASK_VALUE_ATTEMPT, TORCHRUN, "How many times the job was started before: equal on all ranks."},
    {"TORCHELASTIC_MAX_RESTARTS", TASK_VALUE_ATTEMPTS, TORCHRUN, "`restart.attempts` of the job."},
    {"TORCHELASTIC_USE_AGENT_STORE", TASK_VALUE_TEXT, TORCHRUN, "`False`: rank 0 opens the port.", "False"},
    {"TORCHELASTIC_ERROR_FILE", TASK_VALUE_ERROR_FILE, TORCHRUN, "File for the exception that ends the program: PyTorch's `@record` writes it, `nexus job show` shows it."},
    {"GLOO_SOCKET_IFNAME", TASK_VALUE_INTERFACE, TORCHRUN | DEFAULT, "Network interface that leads to the other workers."},
    {"NCCL_SOCKET_IFNAME", TASK_VALUE_INTERFACE, TORCHRUN | DEFAULT, "The same."},
    {"NCCL_ASYNC_ERROR_HANDLING", TASK_VALUE_TEXT, TORCHRUN | DEFAULT, "`1`: a rank ends if another one has failed.", "1"},
    {"TORCH_NCCL_ASYNC_ERROR_HANDLING", TASK_VALUE_TEXT, TORCHRUN | DEFAULT, "The same for PyTorch 2.", "1"},
    {"PET_NNODES", TASK_VALUE_WORLD, TORCHRUN, "For a job whose command is `torchrun`: number of ranks."},
    {"PET_NODE_RANK", TASK_VALUE_RANK, TORCHRUN, "This rank."},
    {"PET_NPROC_PER_NODE", TASK_VALUE_PROCESSES, TORCHRUN | DEFAULT, "GPUs of the rank, or 1."},
    {"PET_MASTER_ADDR", TASK_VALUE_ADDRESS, TORCHRUN, "The same as `MASTER_ADDR`."},
    {"PET_MASTER_PORT", TASK_VALUE_PORT, TORCHRUN, "The same as `MASTER_PORT`."},
    {"PET_REDIRECTS", TASK_VALUE_TEXT, TORCHRUN | DEFAULT, "`1`: PyTorch 1.13 on Python 3.11 needs it.", "1"},
    {"PET_TEE", TASK_VALUE_TEXT, TORCHRUN | DEFAULT, "`1`: the output also goes to the job's log.", "1"},

    {"NEXUS_PROCESSES", TASK_VALUE_PROCESSES, SEVERAL, "Number of the rank's processes."},
    {"NEXUS_PROCESS", TASK_VALUE_PROCESS, SEVERAL, "This process, from 0. Only process 0 can join the job."},
    {"RANK", TASK_VALUE_PROCESS, SEVERAL, "The same as `NEXUS_PROCESS`."},
    {"LOCAL_RANK", TASK_VALUE_PROCESS, SEVERAL, "The same."},
    {"ROLE_RANK", TASK_VALUE_PROCESS, SEVERAL, "The same."},
    {"WORLD_SIZE", TASK_VALUE_PROCESSES, SEVERAL, "The same as `NEXUS_PROCESSES`."},
    {"LOCAL_WORLD_SIZE", TASK_VALUE_PROCESSES, SEVERAL, "The same."},
    {"ROLE_WORLD_SIZE", TASK_VALUE_PROCESSES, SEVERAL, "The same."},
    {"GROUP_RANK", TASK_VALUE_TEXT, SEVERAL, "`0`.", "0"},
    {"GROUP_WORLD_SIZE", TASK_VALUE_TEXT, SEVERAL, "`1`.", "1"},
    {"ROLE_NAME", TASK_VALUE_TEXT, SEVERAL, "`default`.", "default"},
    {"MASTER_ADDR", TASK_VALUE_TEXT, SEVERAL, "`127.0.0.1`.", "127.0.0.1"},
    {"MASTER_PORT", TASK_VALUE_LOCAL_PORT, SEVERAL, "A port that is kept free for process 0 of this rank."},
    {"TORCHELASTIC_RUN_ID", TASK_VALUE_JOB, SEVERAL, "The job's id."},
    {"TORCHELASTIC_RESTART_COUNT", TASK_VALUE_ATTEMPT, SEVERAL, "The same as `NEXUS_ATTEMPT`."},
    {"TORCHELASTIC_MAX_RESTARTS", TASK_VALUE_ATTEMPTS, SEVERAL, "`restart.attempts` of the job."},
    {"TORCHELASTIC_USE_AGENT_STORE", TASK_VALUE_TEXT, SEVERAL, "`False`: process 0 opens the port.", "False"},
    {"GLOO_SOCKET_IFNAME", TASK_VALUE_TEXT, SEVERAL | DEFAULT, "`lo`.", "lo"},

    {"NEXUS_DILOCO", TASK_VALUE_DILOCO, DILOCO, "The `diloco_options` that the job sets, as JSON."},
    {"PET_STANDALONE", TASK_VALUE_TEXT, DILOCO | DEFAULT, "`1`: a `torchrun` in the command takes a free port, so that several ranks can share a worker.", "1"},
    {"PET_LOCAL_ADDR", TASK_VALUE_TEXT, DILOCO | DEFAULT, "`127.0.0.1`: its processes meet there.", "127.0.0.1"},
    {"GLOO_SOCKET_IFNAME", TASK_VALUE_TEXT, DILOCO | DEFAULT, "`lo`.", "lo"},

    {"NEXUS_RESUMED", TASK_VALUE_RESUMED, TASK_VARIABLE_RESUMED, "The ID of the former job, in all attempts."},
};
/* clang-format on */
const size_t task_variables_count = sizeof (task_variables) / sizeof (task_variables[0]);

bool task_variable_is_set (const task_variable_t *variable, const job_spec_t *spec)
{
    return !(variable->flags & (spec->launch == LAUNCH_TORCHRUN ? PLAIN : TORCHRUN)) &&
           (!(variable->flags & SEVERAL) || job_has_processes (spec)) &&
           (!(variable->flags & DILOCO) || spec->diloco) &&
           (!(variable->flags & TASK_VARIABLE_RESUMED) || job_is_resumed (spec));
}

bool task_variable_is_reserved (const char *name, const job_spec_t *spec)
{
    for (size_t i = 0; i < task_variables_count; i++)
        if (!strcmp (task_variables[i].name, name) && task_variable_is_set (&task_variables[i], spec))
            return !(task_variables[i].flags & TASK_VARIABLE_DEFAULT);
    return false;
}
