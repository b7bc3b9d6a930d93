/*  queues - many queues, each found by its key in constant time */
#include "actors/collective/queues.h"

#include "actors/collective/terms.h"
#include "runtime/memory.h"

#include <stdlib.h>
#include <string.h>

static queues_link_t **find_ring (const queues_t *self, const queues_key_t *key)
{
    const uint64_t hash =
        terms_digest (terms_digest (terms_digest (0, key->kind), key->rank), key->number);
    return &self->rings[hash % self->ring_count];
}

static void append (const queues_t *self, queues_link_t *link)
{
    queues_link_t **ring = find_ring (self, &link->key);
    if (!*ring)
        *ring = link->previous = link;
    link->next = *ring;
    link->previous = (*ring)->previous;
    link->previous->next = link->next->previous = link;
}

static void grow (queues_t *self)
{
    const queues_t old = *self;
    self->ring_count = 4 * old.ring_count + 31;
    self->rings = memory_new (self->ring_count * sizeof (queues_link_t *));
    for (size_t i = 0; i < old.ring_count; i++) {
        if (old.rings[i])
            old.rings[i]->previous->next = NULL;
        for (queues_link_t *link = old.rings[i], *next; link; link = next) {
            next = link->next;
            append (self, link);
        }
    }
    free (old.rings);
}

void queues_add (queues_t *self, queues_link_t *link, queues_key_t key, void *item)
{
    if (self->count++ == self->ring_count)
        grow (self);
    *link = (queues_link_t){.key = key, .item = item};
    append (self, link);
}

void queues_remove (queues_t *self, queues_link_t *link)
{
    if (!link->next)
        return;
    queues_link_t **ring = find_ring (self, &link->key);
    if (*ring == link)
        *ring = link->next == link ? NULL : link->next;
    link->previous->next = link->next;
    link->next->previous = link->previous;
    link->next = NULL;
    self->count--;
}

void *queues_first (const queues_t *self, queues_key_t key)
{
    const queues_link_t *first = self->count ? *find_ring (self, &key) : NULL;
    for (const queues_link_t *link = first; link; link = link->next == first ? NULL : link->next)
        if (memcmp (&link->key, &key, sizeof (key)) == 0)
            return link->item;
    return NULL;
}

void queues_free (queues_t *self)
{
    free (self->rings);
    *self = (queues_t){0};
}
