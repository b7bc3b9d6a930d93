/*  transfer - sends or gets many chunks of files at once

    Several threads, each with a client of its own, because one request takes at least a round trip.
    A window limits the bytes that are under way. It shrinks if requests take long, because the link
    is slow. Otherwise they would fill the queue of the router, and workers behind the same router
    would lose their connections. A request outlasts a broken connection and a master that restarts.

    One thread creates the transfer, adds items while the first ones travel, and ends it.
*/
#pragma once

#include "cli/client/client.h"

typedef struct transfer transfer_t;

typedef struct {
    void *subject; /* with index: what the function needs to find the chunk */
    size_t index;
    size_t size; /* bytes */
} transfer_item_t;

/*  Sends or gets some items, which fit into one batch (actors/protocol/messages/chunk_batch.h). room has space
    for a chunk. Runs in any of the threads. After an error no other item is started. */
typedef int transfer_fn (void *owner, client_t *client, const transfer_item_t *items, size_t count,
                         void *room, nexus_error_t *error);

/*  Creates a transfer with the cluster of a client, which has had an answer from it. */
transfer_t *transfer_new (const client_t *client, transfer_fn *run, void *owner);
/*  Adds an item. Returns -1 with its error if an earlier one has failed. */
int transfer_add (transfer_t *self, transfer_item_t item, nexus_error_t *error);
/*  Returns -1 with its error if an item has failed. */
int transfer_check (transfer_t *self, nexus_error_t *error);
/*  Waits for all items. Returns -1 with the first error. */
int transfer_wait (transfer_t *self, nexus_error_t *error);
/*  Abandons the items that are not done. */
void transfer_destroy (transfer_t **self_p);

/*  Returns the next window, in bytes, after a request of this size has ended. */
size_t transfer_adapt (size_t window, size_t size, int64_t duration_ms, int64_t round_trip_ms);

/*  Returns the path of a chunk in the API; valid until the client's next request. */
const char *transfer_path (client_t *client, const record_key_t *chunk);
/*  Adds to the error of a connection that the same command continues the transfer. */
void transfer_explain (nexus_error_t *error);
