/*  drills - the operations that start a drill and read its report */
#pragma once

#include "actors/gateway/api/call.h"
#include "actors/protocol/tables/drill.h"

int api_start_drill (call_t *call);
int api_get_drill (call_t *call);
int api_list_drills (call_t *call);
