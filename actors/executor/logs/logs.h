/*  logs - the I/O actor that stores the output of a worker's tasks

    It reads the pipes that "process" sends, and appends the output to the log of each run on disk
    (output.h). It answers log_read requests of the masters, because they cannot read a worker's
    disk. A read at the end of a log waits for more output, for at most wait_ms. Slow readers and a
    full disk never block a task, because its pipe is always read. If output cannot be stored, the
    log says so. It passes the end of a failed program on to "executor", with the line of its error
    (error_line.h).

    On a worker it also copies the output to the masters (log_copies.h), and tells "agent" and the
    stopping node whether they have the end of each log. On a master the same actor stores these
    copies and answers reads of them. Users who follow a run read the copy, too; what it lacks is
    read from the worker. It deletes old logs.
*/
#pragma once

#include "actors/executor/messages.h"
#include "actors/executor/sandbox/view.h"
#include "actors/protocol/messages/config.h"
#include "runtime/adoption.h"
#include "runtime/behaviour.h"
#include "storage/tables.h"

/*  All pointers are borrowed. */
typedef struct {
    const char *dir; /* contains the logs and nothing else */
    const output_config_t *config;
    tables_t *tables; /* on a master: of the ledger; on a worker: NULL */
    adoption_t *adoption; /* keeps the pipes through a restart of the worker; or NULL */
    const view_t *view;   /* of isolated tasks; or NULL */
} logs_args_t;

extern const behaviour_t logs_behaviour; /* "logs" */
