/*  queues - many queues, each found by its key in constant time

    An item is in a queue through a link that it contains. All zero is an empty set of queues, and a
    link that is in none.
*/
#pragma once

#include <stddef.h>
#include <stdint.h>

typedef struct {
    uint64_t kind, rank, number;
} queues_key_t;

typedef struct queues_link queues_link_t;
struct queues_link {
    queues_link_t *next, *previous; /* a ring of the keys with one hash, oldest first */
    queues_key_t key;
    void *item;
};

typedef struct {
    queues_link_t **rings;
    size_t ring_count, count;
} queues_t;

/*  Adds an item at the end of a queue. */
void queues_add (queues_t *self, queues_link_t *link, queues_key_t key, void *item);
/*  Does nothing if the link is in no queue. */
void queues_remove (queues_t *self, queues_link_t *link);
/*  Returns the oldest item of a queue, or NULL. */
void *queues_first (const queues_t *self, queues_key_t key);
/*  Does not free the items. */
void queues_free (queues_t *self);
