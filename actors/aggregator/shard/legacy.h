/*  legacy - translates replication for a copy on a worker of release 7317fe0

    That release knows the messages of replica.h only as modes of chunk_push. They cannot say who
    was counted. Pure functions.
*/
#pragma once

#include "actors/protocol/messages/replica.h"

/*  Any message of replica.h. */
typedef struct {
    const record_t *kind;
    union {
        replica_head_t head; /* each one begins with it */
        replica_update_t update;
        replica_state_t state;
        replica_probe_t probe;
        replica_complete_t complete;
        replica_result_t result;
        replica_claim_t claim;
        replica_late_t late; /* has no mode */
    };
} replica_message_t;

/*  The results use the texts of the arguments. kind is NULL if the push is not one of a copy. */
replica_message_t legacy_read (const chunk_push_t *push);
chunk_push_t legacy_write (const replica_message_t *message);
