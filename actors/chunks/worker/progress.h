/*  progress - tells "executor" how far the files of a rank have come, for the rank's reason */
#pragma once

#include "runtime/behaviour.h"

/*  All zero at the start. */
typedef struct {
    int64_t next_ns;
    uint64_t
        request; /* correlation of the last report; the reply is NEXUS_NOT_FOUND if nobody waits */
} progress_t;

/*  Reports, for example, "gets its files: 1.2 of 4.7 GiB", where doing is the part before the
    colon, and all of it if total_bytes is 0. Each report becomes a command in the Raft log, so it reports nothing in the first two
    seconds, and then every five. */
void progress_report (progress_t *self, context_t *ctx, const message_t *request, const char *doing,
                      uint64_t done_bytes, uint64_t total_bytes);
