/*  spilling - moves the arrays that a merge needs once in a cycle to a file (storage/spill.h)

    Such an array is a payload, which may be spilled. So its data is read only through these functions.
    A small shard keeps all arrays in memory, and so does one whose disk has no room.

    If the disk loses an array, the functions give zeros and set part_t.fault. From then on the shard
    sends and saves nothing, and it fails at the end of its step. The other copy takes over.
*/
#pragma once

#include "actors/aggregator/shard/part.h"

/*  Returns a new array with a copy of these bytes; NULL if size is 0. */
payload_t *spilling_new (const void *data, size_t size);
/*  The same for so many floats. Moves the pointer behind them. */
payload_t *spilling_take (const uint8_t **data, size_t count);
/*  Moves an array to the file, if the shard is large. *array may be NULL, or spilled. */
void spilling_put (part_t *self, payload_t **array);
/*  Brings an array into memory, and returns its elements, which may be changed. Replaces it by zeros
    if it is NULL or has another size. */
float *spilling_open (part_t *self, payload_t **array, size_t count);

/*  Returns a reference to an array in memory. Accepts NULL. */
payload_t *spilling_load (part_t *self, payload_t *array);
/*  Returns one or more arrays as one payload in memory; NULL if all of them are NULL. */
payload_t *spilling_join (part_t *self, payload_t *const *arrays, size_t count);
/*  Returns freed memory to the system while a large shard makes new versions. malloc would keep it: the
    queues to a new copy, or all parameters after they have moved to the memory of a new rank. */
void spilling_give_back (part_t *self);

/*  Counts the arrays of a chunk's slot, and puts them if they belong to a merge. Call it after each
    change of them. */
void spilling_put_slot (part_t *self, const place_t *place);
/*  Puts what only a rank that is behind needs after this round of a merge: its encoded change, and the
    version before it. */
void spilling_put_results (part_t *self, const place_t *place);
