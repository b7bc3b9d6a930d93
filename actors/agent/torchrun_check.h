/*  torchrun_check - the I/O actor that finds ranks with launch: torchrun that cannot connect

    Such ranks open their own connections, which take no tunnel. PyTorch waits for them for up to
    half an hour, and says nothing. So while a job runs on several workers, this actor looks at the
    sockets of the machine. It opens none: the program would take it for a rank.

    - A connection to another worker of the job gets no answer: that path is missing.
    - Rank 0 has listened for a minute, and not all ranks have connected. They may be refused, or
      only slow. This is reported with a zero key.

    Takes: assignment. Sends: torchrun_faults to "agent".
*/
#pragma once

#include "transport/tcp_table.h"
#include "actors/protocol/messages/cluster.h"
#include "runtime/behaviour.h"

typedef struct {
    void (*read) (tcp_table_t *table);
} torchrun_check_args_t;

/* clang-format off */
#define TORCHRUN_FAULTS(F) F (RECORDS, paths, missing_path, .max = 16, .doc = "All that there are now.")
RECORD_DECLARE (torchrun_faults, TORCHRUN_FAULTS)
/* clang-format on */

extern const behaviour_t torchrun_check_behaviour; /* "torchrun"; args NULL: tcp_table_read */
