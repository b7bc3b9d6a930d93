/*  users - the operations that list users and set their shares and quotas */
#pragma once

#include "actors/gateway/api/call.h"
#include "actors/protocol/tables/api_sites.h"
#include "actors/protocol/tables/user.h"

call_step_t api_list_users, api_set_user;

/*  Sets what no rank claims of an active worker; of other workers, nothing is free. Returns -1 if a row is
    damaged. */
int api_find_free (call_t *call, const worker_t *worker, site_resources_t *ret_free);
/*  Adds an active worker to two sums. */
int api_add_resources (call_t *call, const worker_t *worker, site_resources_t *offered,
                       site_resources_t *free);
