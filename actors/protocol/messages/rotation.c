/*  rotation - the records of a rotation, and when one is due */
#include "actors/protocol/messages/rotation.h"

#include <string.h>

/* clang-format off */
#define RECORD_SELF key_order_t
RECORD_DEFINE (key_order, 670, 0, "Tells a worker to replace its key.", KEY_ORDER)
#undef RECORD_SELF
#define RECORD_SELF key_state_t
RECORD_DEFINE (key_state, 671, 0, "Which key a worker uses, and which one it offers.", KEY_STATE)
#undef RECORD_SELF
#define RECORD_SELF ask_rotation_t
RECORD_DEFINE (ask_rotation, 675, 0, "Ask workers for new keys.", ASK_ROTATION)
#undef RECORD_SELF
#define RECORD_SELF offer_key_t
RECORD_DEFINE (offer_key, 676, 0, "Accept a second key of a worker.", OFFER_KEY)
#undef RECORD_SELF
#define RECORD_SELF retire_key_t
RECORD_DEFINE (retire_key, 677, 0, "Refuse the former key of a worker.", RETIRE_KEY)
#undef RECORD_SELF
#define RECORD_SELF explain_rotation_t
RECORD_DEFINE (explain_rotation, 678, 0, "Say why a rotation waits.", EXPLAIN_ROTATION)
#undef RECORD_SELF
#define RECORD_SELF rotation_request_t
RECORD_DEFINE (rotation_request, 0, 0, "Asks for a new key of a worker.", ROTATION_REQUEST)
#undef RECORD_SELF
#define RECORD_SELF rotation_list_t
RECORD_DEFINE (rotation_list, 0, 0, "Workers that were asked for new keys.", ROTATION_LIST)
#undef RECORD_SELF
/* clang-format on */

const record_key_t *rotation_credential (const worker_t *worker)
{
    return record_key_is_zero (&worker->credential) ? &worker->key : &worker->credential;
}

bool rotation_is_pending (const worker_t *worker)
{
    return worker->rotations_wanted > worker->rotations;
}

int64_t rotation_key_since_ms (const worker_t *worker)
{
    return worker->rotated_ms ? worker->rotated_ms : worker->joined_ms;
}

bool rotation_is_due (const worker_t *worker, int64_t lifetime_ms, int64_t wall_ms)
{
    const uint8_t *bytes = rotation_credential (worker)->bytes;
    int64_t early_ms = lifetime_ms / 10 * (bytes[0] << 8 | bytes[1]) / 65536;
    int64_t age_ms = wall_ms - rotation_key_since_ms (worker);
    /*  A date far in the future came from a wrong clock, and must not keep the key for years. */
    return lifetime_ms && (age_ms >= lifetime_ms - early_ms || age_ms < -lifetime_ms);
}

bool rotation_covers (const record_strings_t *sites, const worker_t *worker)
{
    return !sites->count || record_strings_has (sites, worker->site);
}
