/*  replica - defines the messages between the two copies of a part */
#include "actors/protocol/messages/replica.h"

/* clang-format off */
#define RECORD_SELF replica_head_t
RECORD_DEFINE (replica_head, 0, 0, "For which copy a message is.", REPLICA_HEAD)
#undef RECORD_SELF
#define RECORD_SELF replica_update_t
RECORD_DEFINE (replica_update, 400, RECORD_DATA_PLANE, "The mean gradient of an update, for the second copy.", REPLICA_UPDATE)
#undef RECORD_SELF
#define RECORD_SELF replica_state_t
RECORD_DEFINE (replica_state, 401, RECORD_DATA_PLANE, "Parameters, optimizer state and residual of a chunk, for the second copy.", REPLICA_STATE)
#undef RECORD_SELF
#define RECORD_SELF replica_probe_t
RECORD_DEFINE (replica_probe, 402, RECORD_DATA_PLANE, "Asks whether the second copy has a version of a chunk.", REPLICA_PROBE)
#undef RECORD_SELF
#define RECORD_SELF replica_complete_t
RECORD_DEFINE (replica_complete, 403, RECORD_DATA_PLANE, "The second copy has the whole state.", REPLICA_COMPLETE)
#undef RECORD_SELF
#define RECORD_SELF replica_result_t
RECORD_DEFINE (replica_result, 404, RECORD_DATA_PLANE, "A result that the copy which was in use has computed.", REPLICA_RESULT)
#undef RECORD_SELF
#define RECORD_SELF replica_claim_t
RECORD_DEFINE (replica_claim, 405, RECORD_DATA_PLANE, "Asks whether the sender's saved state is newer than the receiver's.", REPLICA_CLAIM)
#undef RECORD_SELF
#define RECORD_SELF replica_late_t
RECORD_DEFINE (replica_late, 423, RECORD_DATA_PLANE, "A gradient that has missed its update, for the second copy.", REPLICA_LATE)
#undef RECORD_SELF
#define RECORD_SELF merge_tally_t
RECORD_DEFINE (merge_tally, 0, 0, "The last contribution of a rank to a chunk.", MERGE_TALLY)
#undef RECORD_SELF
#define RECORD_SELF merge_step_t
RECORD_DEFINE (merge_step, 0, 0, "A change of a merged chunk.", MERGE_STEP)
#undef RECORD_SELF
#define RECORD_SELF merge_state_t
RECORD_DEFINE (merge_state, 0, 0, "All that a shard keeps of a merged chunk.", MERGE_STATE)
#undef RECORD_SELF
#define RECORD_SELF merge_head_t
RECORD_DEFINE (merge_head, 0, 0, "For which copy and which merged chunk a message is.", MERGE_HEAD)
#undef RECORD_SELF
#define RECORD_SELF replica_merge_step_t
RECORD_DEFINE (replica_merge_step, 420, RECORD_DATA_PLANE, "A closed round or late contributions, for the second copy.", REPLICA_MERGE_STEP)
#undef RECORD_SELF
#define RECORD_SELF replica_merge_state_t
RECORD_DEFINE (replica_merge_state, 421, RECORD_DATA_PLANE, "The state of a merged chunk, for the second copy.", REPLICA_MERGE_STATE)
#undef RECORD_SELF
#define RECORD_SELF replica_merge_probe_t
RECORD_DEFINE (replica_merge_probe, 422, RECORD_DATA_PLANE, "Asks whether the second copy has a state of a merged chunk.", REPLICA_MERGE_PROBE)
#undef RECORD_SELF
/* clang-format on */
