/*  replication - the transfers to the other copy, and the messages that they are sent as

    The uplink repeats a transfer until it has an answer. Each time, its message is made from what
    the store has then.
*/
#pragma once

#include "actors/aggregator/shard/part.h"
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
        replica_late_t late;
    };
} replica_message_t;

/*  The values of transfer_t.kind. */
typedef enum {
    REPLICATION_UPDATE,
    REPLICATION_STATE,
    REPLICATION_RESULT,
    REPLICATION_COMPLETE,
    REPLICATION_CLAIM,
    REPLICATION_LATE,
    REPLICATION_MERGE_STEP, /* these two belong to merge_copy.h */
    REPLICATION_MERGE_STATE
} replication_kind_t;

/*  Returns whether the other copy has a worker. */
bool replication_has_peer (const part_t *self);
/*  Returns the codec of the mean that the other copy gets. Both copies apply what it decodes to. */
data_codec_t replication_choose_codec (part_t *self, const round_terms_t *terms, bool wants_int2);
/*  Starts a transfer of one of the first three kinds. */
void replication_start_chunk (part_t *self, context_t *ctx, replication_kind_t kind,
                              const place_t *place);
void replication_start_complete (part_t *self, context_t *ctx);
void replication_start_claim (part_t *self, context_t *ctx, uint64_t progress);
void replication_start_late (part_t *self, context_t *ctx, series_t *series, size_t local,
                             late_t *late);
/*  Returns the gradient of such a transfer, and sets its series and chunk in the place. */
late_t *replication_find_late (const part_t *self, const transfer_t *transfer, place_t *ret_place);
/*  Finds the chunk of a transfer. Returns false if it has none, or if that is gone. */
bool replication_find_place (part_t *self, const transfer_t *transfer, place_t *ret_place);
/*  Returns whether the state of the optimizer belongs to a newer version than this one. */
bool replication_is_old (const place_t *place);

/*  Sends the message of a transfer: see uplink_t.send. */
void replication_send (part_t *self, context_t *ctx, const address_t *to,
                       const transfer_t *transfer, push_mode_t mode);
/*  Returns whether this is a message of replica.h, and reads it. */
bool replication_read (const message_t *message, replica_message_t *ret_body);
/*  Returns whether that message comes from the other copy, and is for this one. */
bool replication_is_genuine (const part_t *self, const message_t *message,
                             const replica_head_t *head);
