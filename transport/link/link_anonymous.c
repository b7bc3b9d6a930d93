#include "transport/link/link_anonymous.h"

#include "runtime/array.h"
#include "transport/origin.h"

#include <stdbool.h>
#include <stdlib.h>

/*  Addresses that share a place share its limit. */
#define PLACES 4096

/*  In the order in which they came. */
typedef struct {
    bool counted;
    int older, newer; /* descriptors; -1: none */
    uint32_t place;   /* of its address */
    int64_t since_ms;
} anonymous_t;

struct link_strangers {
    ARRAY (anonymous_t) by_fd;
    int oldest, newest;
    unsigned count;
    uint16_t counts[PLACES]; /* by address */
};

link_anonymous_t *link_anonymous_new (void)
{
    link_anonymous_t *self = memory_new (sizeof *self);
    self->oldest = self->newest = -1;
    return self;
}

void link_anonymous_destroy (link_anonymous_t **self_p)
{
    link_anonymous_t *self = *self_p;
    *self_p = NULL;
    if (self)
        array_free (&self->by_fd);
    free (self);
}

static uint32_t place_of (int fd)
{
    origin_t origin = {.wire = -1};
    origin_of (fd, &origin);
    return origin_hash (&origin) % PLACES;
}

static int oldest_of (const link_anonymous_t *self, uint32_t place)
{
    int fd = self->oldest;
    while (self->by_fd.items[fd].place != place)
        fd = self->by_fd.items[fd].newer;
    return fd;
}

int link_anonymous_add (link_anonymous_t *self, int fd, int64_t now_ms)
{
    if (fd < 0)
        return fd;
    array_extend (&self->by_fd, (size_t)fd + 1);
    link_anonymous_remove (self, fd);
    uint32_t place = place_of (fd);
    self->by_fd.items[fd] = (anonymous_t){true, self->newest, -1, place, now_ms};
    if (self->newest != -1)
        self->by_fd.items[self->newest].newer = fd;
    else
        self->oldest = fd;
    self->newest = fd;
    self->count++;
    self->counts[place]++;
    int goes = self->counts[place] > ANONYMOUS_ADDRESS_MAX ? oldest_of (self, place)
               : self->count > ANONYMOUS_MAX               ? self->oldest
                                                           : -1;
    if (goes != -1 && now_ms - self->by_fd.items[goes].since_ms < ANONYMOUS_PATIENCE_MS)
        goes = fd;
    link_anonymous_remove (self, goes);
    return goes;
}

void link_anonymous_remove (link_anonymous_t *self, int fd)
{
    if (fd < 0 || (size_t)fd >= self->by_fd.count || !self->by_fd.items[fd].counted)
        return;
    anonymous_t *item = &self->by_fd.items[fd];
    if (item->older != -1)
        self->by_fd.items[item->older].newer = item->newer;
    else
        self->oldest = item->newer;
    if (item->newer != -1)
        self->by_fd.items[item->newer].older = item->older;
    else
        self->newest = item->older;
    self->count--;
    self->counts[item->place]--;
    *item = (anonymous_t){0};
}
