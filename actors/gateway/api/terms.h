/*  terms - the operation that shows what a worker's owner permits, and the check of the users that it accepts */
#pragma once

#include "actors/gateway/api/call.h"
#include "actors/protocol/messages/worker_terms.h"

call_step_t api_get_worker_terms;

/*  Answers a users_check. */
void terms_check_users (context_t *ctx, tables_t *tables, const message_t *message);
