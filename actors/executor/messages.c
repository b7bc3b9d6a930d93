/*  messages - the messages between the executor and its I/O actors */
#include "actors/executor/messages.h"

/* clang-format off */
#define RECORD_SELF process_start_t
RECORD_DEFINE (process_start, 110, 0, "Start a rank.", PROCESS_START)
#undef RECORD_SELF
#define RECORD_SELF process_started_t
RECORD_DEFINE (process_started, 111, 0, "A rank is running.", PROCESS_STARTED)
#undef RECORD_SELF
#define RECORD_SELF process_ended_t
RECORD_DEFINE (process_ended, 112, 0, "A task has ended.", PROCESS_ENDED)
#undef RECORD_SELF
#define RECORD_SELF process_signal_t
RECORD_DEFINE (process_signal, 113, 0, "Signal a task.", PROCESS_SIGNAL)
#undef RECORD_SELF
#define RECORD_SELF log_capture_t
RECORD_DEFINE (log_capture, 114, 0, "Capture a rank's output.", LOG_CAPTURE)
#undef RECORD_SELF
#define RECORD_SELF main_process_ended_t
RECORD_DEFINE (main_process_ended, 115, 0, "A task's first process has ended.", MAIN_PROCESS_ENDED)
#undef RECORD_SELF
#define RECORD_SELF tasks_stop_t
RECORD_DEFINE (tasks_stop, 116, 0, "Stop all tasks.", TASKS_STOP)
#undef RECORD_SELF
#define RECORD_SELF tasks_stopped_t
RECORD_DEFINE (tasks_stopped, 117, 0, "All tasks have stopped.", TASKS_STOPPED)
#undef RECORD_SELF
#define RECORD_SELF preparation_phase_t
RECORD_DEFINE (preparation_phase, 340, 0, "What a preparer does.", PREPARATION_PHASE)
#undef RECORD_SELF
#define RECORD_SELF preparation_drop_t
RECORD_DEFINE (preparation_drop, 341, 0, "Forget a prepared rank.", PREPARATION_DROP)
#undef RECORD_SELF
#define RECORD_SELF environment_released_t
RECORD_DEFINE (environment_released, 342, 0, "An environment is not in use.", ENVIRONMENT_RELEASED)
#undef RECORD_SELF
#define RECORD_SELF logs_flush_t
RECORD_DEFINE (logs_flush, 344, 0, "Wait until the masters have all logs.", LOGS_FLUSH)
#undef RECORD_SELF
#define RECORD_SELF rank_notice_t
RECORD_DEFINE (rank_notice, 345, 0, "Add a line to a rank's output.", RANK_NOTICE)
#undef RECORD_SELF
/* clang-format on */
