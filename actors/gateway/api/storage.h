/*  storage - shows who uses the space of the masters, and purges jobs (purge.c) */
#pragma once

#include "actors/gateway/api/call.h"
#include "actors/protocol/tables/purge.h"

int api_get_storage (call_t *call);
int api_purge_jobs (call_t *call);

typedef enum { STORE_FILES, STORE_CHECKPOINTS, STORES } store_t;

/*  Asks both stores of this master which jobs use them. */
int api_ask_usage (call_t *call, int64_t timeout_ms, call_step_t *next);
/*  Returns the answer of a store in the step after that, or NULL if it has given none in time. */
const store_usage_t *api_find_usage (const call_t *call, store_t store);
/*  Returns the entry of a job in a list of a store_usage. */
uint64_t api_job_bytes (const record_ints_t *bytes, uint64_t number);

/*  Returns which purge has deleted a bundle that the masters lack, or NULL. */
const char *api_find_purge (call_t *call, const record_key_t *bundle);
