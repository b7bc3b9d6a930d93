/*  merge_intake - takes a push whose terms have a timeline (actors/protocol/messages/data.h) */
#pragma once

#include "actors/aggregator/shard/merges.h"

void merge_intake_push (merges_t *self, context_t *ctx, const message_t *message,
                        const chunk_push_t *push);
