/*  collector - the I/O actor "usage" of a master, which keeps what ranks and workers use

    A worker can only report about its own GPUs and ranks, as the ledger has them. The series are written
    to a file every ten minutes, and at the end.

    Takes: usage_sample from workers; usage_get and metrics_request from "gateway".
*/
#pragma once

#include "runtime/behaviour.h"
#include "storage/tables.h"

/*  All pointers are borrowed. */
typedef struct {
    tables_t *tables;
    const char *path; /* of the file */
} usage_collector_args_t;

extern const behaviour_t usage_collector_behaviour;
