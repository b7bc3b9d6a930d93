/*  scaling - the operation that says what waits and which workers are idle */
#pragma once

#include "actors/gateway/api/call.h"

int api_get_scaling (call_t *call);
