/*  sessions - the operations that open a session with a rank (actors/protocol/messages/session.h) */
#pragma once

#include "actors/gateway/api/call.h"
#include "actors/protocol/messages/session.h"

int api_exec_job (call_t *call);
int api_forward_job (call_t *call);
