/*  first_chunk - a chunk of the first model on its way to another worker */
#pragma once

#include "actors/protocol/messages/data.h"

/*  If the push gives such a chunk, and 16 bits hold each of its numbers, replaces the payload by
    these and sets the codec of the push. The payload may be NULL. */
void first_chunk_shrink (chunk_push_t *push, payload_t **payload_p);
