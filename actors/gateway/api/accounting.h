/*  accounting - the operation that sums the hours and the cost of a period for each user */
#pragma once

#include "actors/gateway/api/call.h"
#include "actors/protocol/messages/accounting.h"

call_step_t api_get_accounting;
