/*  sites - the operations that list sites and set their prices, and the cost of a job */
#pragma once

#include "actors/gateway/api/call.h"
#include "actors/protocol/tables/api_sites.h"

call_step_t api_list_sites, api_set_site;

/*  Reads what a job has cost until now. Returns -1 with call->error if the ledger is damaged. */
int api_read_cost (call_t *call, const char *job_id, cost_info_t *ret_cost);
