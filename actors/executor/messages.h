/*  messages - the messages between the executor and its I/O actors

    "executor" decides, "process" starts and signals processes, and "logs" stores their output.
    These messages stay within the process. They have the ids 110-119 and 340-349.
*/
#pragma once

#include "actors/protocol/messages/logs_unsent.h"
#include "actors/protocol/messages/cluster.h"

/* clang-format off */

/*  "executor" to "process", as a request: start this rank. The reply is process_started or a
    failure. When the task has ended, process_ended follows. */
#define PROCESS_START(F) \
    F (RECORD, order, task_order, .doc = "What to run.") \
    F (BOOL, prepare, _, .since = 2, .doc = "Run its preparer, not its program. If that succeeds, another process_start or a preparation_drop must follow.") \
    F (INTS, job_gpus, _, .since = 3, .max = 1024, .doc = "The GPUs of all ranks of its job on this worker.")
RECORD_DECLARE (process_start, PROCESS_START)
#define PROCESS_STARTED(F) \
    F (INT, id, _, .doc = "Number of the task in the other messages.") \
    F (INT, pid, _, .doc = "First process of the task.") \
    F (KEY, key, _, .doc = "Public key of the task.")
RECORD_DECLARE (process_started, PROCESS_STARTED)
/*  "process" to "executor": the first process has ended, and others of the task still run. */
#define MAIN_PROCESS_ENDED(F) \
    F (INT, id, _, .doc = "Number of the task.")
RECORD_DECLARE (main_process_ended, MAIN_PROCESS_ENDED)
/*  "process" to "executor": no process of the task is left. If a program has exited with an error, the
    message passes "logs", which adds what the output says about that. */
#define PROCESS_ENDED(F) \
    F (INT, id, _, .doc = "Number of the task.") \
    F (INT, exit_code, _, .doc = "Exit code of the first process; 128 + n: signal n killed it.") \
    F (STRING, error, _, .max = 200, .doc = "The exception that ended the program, if the program has said it; or why a preparer has failed.") \
    F (BOOL, out_of_memory, _, .since = 2, .doc = "The kernel has killed it at the limit of its cgroup.") \
    F (STRING, job_id, _, .since = 3, .max = 63, .doc = "Job.") \
    F (UINT, rank, _, .since = 3, .doc = "Rank.") \
    F (UINT, attempt, _, .since = 3, .doc = "Attempt of the rank.") \
    F (BOOL, unrunnable, _, .since = 3, .doc = "As of a task_run.") \
    F (BOOL, names_process, _, .since = 3, .doc = "The launcher has said which of its processes has failed.") \
    F (UINT, process, _, .since = 3, .doc = "That process; else 0.") \
    F (STRING, image_digest, _, .since = 3, .max = 71, .doc = "It was a puller, and has got this image; else empty.") \
    F (BOOL, was_isolated, _, .since = 3, .doc = "It has seen only a part of the machine's files.") \
    F (STRING, withheld, _, .since = 7, .max = 2047, .doc = "The names of the worker's variables that it has lacked.") \
    F (BOOL, lacks_gpus, _, .since = 7, .doc = "It has failed because it cannot use the GPUs of this machine.")
RECORD_DECLARE (process_ended, PROCESS_ENDED)
/*  "process" to "executor": a preparer has reached another phase, or a program cannot use its GPUs. */
#define PREPARATION_PHASE(F) \
    F (INT, id, _, .doc = "Number of the task.") \
    F (STRING, text, _, .max = 200, .doc = "What the rank does now.")
RECORD_DECLARE (preparation_phase, PREPARATION_PHASE)
/*  "executor" to "process": this rank was prepared, but does not start. */
#define PREPARATION_DROP(F) \
    F (STRING, job_id, _, .max = 63, .doc = "Job.") \
    F (UINT, rank, _, .doc = "Rank.")
RECORD_DECLARE (preparation_drop, PREPARATION_DROP)
/*  "process" to "trimmer": a preparer or a rank no longer uses the cache. */
#define ENVIRONMENT_RELEASED(F) \
    F (BOOL, changed, _, .doc = "A preparer has written to the cache.")
RECORD_DECLARE (environment_released, ENVIRONMENT_RELEASED)
/*  "executor" to "process": send this signal to every process of the task. */
#define PROCESS_SIGNAL(F) \
    F (INT, id, _, .doc = "Number of the task.") \
    F (STRING, signal, _, .max = 8, .doc = "TERM, KILL ...") \
    F (STRING, marker, _, .max = 63, .doc = "The empty file that is created first, if the task has a GROUP_FOLDER (model.h). With it, signal may be empty.")
RECORD_DECLARE (process_signal, PROCESS_SIGNAL)

/*  "process" to "logs": store what comes from this descriptor. "logs" closes it. */
#define LOG_CAPTURE(F) \
    F (STRING, job_id, _, .max = 63, .doc = "Job.") \
    F (UINT, rank, _, .doc = "Rank.") \
    F (UINT, attempt, _, .doc = "Attempt of the rank.") \
    F (INT, fd, _, .doc = "Read end of a pipe.") \
    F (BYTES, secrets, _, .since = 2, .flags = RECORD_SECRET, .doc = "As in the task_order: they are masked.")
RECORD_DECLARE (log_capture, LOG_CAPTURE)
/*  "executor" to "logs": add a line of Nexus to the output of a run, unless that has ended. */
#define RANK_NOTICE(F) \
    F (STRING, job_id, _, .max = 63, .doc = "Job.") \
    F (UINT, rank, _, .doc = "Rank.") \
    F (UINT, attempt, _, .doc = "Attempt of the rank.") \
    F (STRING, text, _, .max = 300, .doc = "For the user.")
RECORD_DECLARE (rank_notice, RANK_NOTICE)
/*  The node to "logs", as a request: the worker ends. The reply is a done when the masters have the
    end of each log, or none of them is connected. */
#define LOGS_FLUSH(F) \
    F (BOOL, unused, _, .doc = "Not used.")
RECORD_DECLARE (logs_flush, LOGS_FLUSH)

/*  The node to "executor": the worker ends. Its tasks are stopped as their jobs say, and no others
    start. When none runs, tasks_stopped follows. */
#define TASKS_STOP(F) \
    F (BOOL, now, _, .doc = "Kill the tasks at once.")
RECORD_DECLARE (tasks_stop, TASKS_STOP)
#define TASKS_STOPPED(F) \
    F (BOOL, now, _, .doc = "The worker ends without waiting for its logs: it has killed its tasks, or restarts.")
RECORD_DECLARE (tasks_stopped, TASKS_STOPPED)

/* clang-format on */
