/*  known_masters - the masters of the cluster, as this node knows them

    Masters send the list of masters to each other and to their workers. The number of a list is the
    log index of its configuration, and the highest number is valid. So a node finds the current
    masters after an absence or with an old configuration file, and rejects removed masters. The
    list in the configuration file has the number 0.

    Opens links to new masters and closes links to removed ones. Use it from one thread.
*/
#pragma once

#include "actors/protocol/messages/cluster.h"
#include "runtime/behaviour.h"
#include "transport/link.h"

enum { KNOWN_MASTERS_MAX = 96 };

typedef struct {
    arena_t arena; /* owns the texts of the list */
    uint64_t index;
    master_t items[KNOWN_MASTERS_MAX];
    size_t count;
} known_masters_t;

/*  Stores the first list: from the configuration file, or the last one that the node knew. The
    links to these masters must exist already. */
void known_masters_init (known_masters_t *self, uint64_t index, const master_t *masters,
                         size_t count);
void known_masters_clear (known_masters_t *self);

/*  Copies another list and updates the links. Returns false and changes nothing if the list is
    empty, older than ours, or equal to it. */
bool known_masters_take (known_masters_t *self, context_t *ctx, uint64_t index,
                         const master_t *masters, size_t count);

/*  Checks the addresses of a master. Returns -1 and "endpoint: expected ..." or "api: expected ..."
    if other nodes can't connect to them. api may be NULL or empty. */
int known_masters_check_addresses (const char *endpoint, const char *api, nexus_error_t *error);

/*  Returns the request that connects to a master: at its endpoint, and at the door of its API. It
    borrows the texts of master, and the array endpoints. */
link_dial_t known_masters_dial (const master_t *master, const char *endpoints[2]);

/*  Returns the master with this key, or NULL. */
const master_t *known_masters_find (const known_masters_t *self, const record_key_t *key);
