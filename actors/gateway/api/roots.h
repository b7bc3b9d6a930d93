/*  roots - the operations that show, replace and retire the cluster's root keys */
#pragma once

#include "actors/gateway/api/call.h"
#include "actors/protocol/tables/root.h"

int api_get_roots (call_t *call);
int api_rotate_root (call_t *call);
int api_retire_root (call_t *call);

/*  These return a root with its secret, or NULL with call->error if this master lacks it. */

/*  The one that the ledger names as current. */
const cluster_root_t *call_current_root (call_t *call);
/*  The oldest one that is not retired. Its authority signs the certificate of the API. */
const cluster_root_t *call_oldest_root (call_t *call);
/*  The one with this public key; for a key of zeros, the current one. */
const cluster_root_t *call_find_root (call_t *call, const record_key_t *key);
