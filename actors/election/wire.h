/*  wire - converts Raft's messages to records and back */
#pragma once

#include "actors/election/raft/types.h"
#include "actors/protocol/messages/consensus.h"

/*  Calls send with the record, which points into message and is valid only during the call. */
void election_encode (const raft_message_t *message,
                      void (*send) (void *context, const consensus_t *record), void *context);

/*  Fills *message from a peer's record. The caller frees its entries with raft_entries_free. */
void election_decode (const consensus_t *record, uint64_t from, uint64_t to,
                      raft_message_t *message);
