#include "transport/link/link_budget.h"

#include "runtime/array.h"

#include <linux/tcp.h>
#include <netinet/in.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <time.h>

/*  Receiving and decrypting a gigabyte takes a second of a core at least: in this much of it,
    5 MB. */
#define CHECK_CPU_NS 5000000
/*  A check makes a system call for each connection. With this much more for each, checks take a few
    percent of the time, and 8,192 connections can together exceed their budgets by 250 MB. */
#define CHECK_CPU_NS_EACH 30000

typedef struct {
    uint64_t bytes_max;     /* 0: not watched */
    const uint64_t *rounds; /* of its socket */
    uint64_t round;         /* as it was at the last check */
    uint64_t received;      /* by the kernel, as it was at the last check */
    uint64_t taken;
    bool caught_up; /* a message was taken that had not come yet at the last check */
    bool shares;    /* it counts for first, and has no budget of its own */
    bool has_flows; /* others count for it */
    int first;
    uint64_t flows_excess; /* of these others, during a check */
} entry_t;

struct link_budget {
    ARRAY (entry_t) by_fd;
    int64_t checked_cpu_ns;
    int64_t watched; /* connections at the last check */
};

link_budget_t *link_budget_new (void)
{
    return memory_new (sizeof (link_budget_t));
}

void link_budget_destroy (link_budget_t **self_p)
{
    link_budget_t *self = *self_p;
    *self_p = NULL;
    if (self)
        array_free (&self->by_fd);
    free (self);
}

/*  False if the kernel doesn't count here: no TCP, or closed by now. */
static bool received (int fd, uint64_t *ret_bytes)
{
    struct tcp_info info;
    socklen_t size = sizeof info;
    if (getsockopt (fd, IPPROTO_TCP, TCP_INFO, &info, &size) == -1 ||
        size < offsetof (struct tcp_info, tcpi_bytes_received) + sizeof info.tcpi_bytes_received)
        return false;
    *ret_bytes = info.tcpi_bytes_received;
    return true;
}

static entry_t *find (const link_budget_t *self, int fd)
{
    bool watched = fd >= 0 && (size_t)fd < self->by_fd.count && self->by_fd.items[fd].bytes_max;
    return watched ? &self->by_fd.items[fd] : NULL;
}

bool link_budget_watch (link_budget_t *self, int fd, const uint64_t *rounds, uint64_t bytes_max)
{
    if (fd < 0)
        return false;
    array_extend (&self->by_fd, (size_t)fd + 1);
    link_budget_forget (self, fd);
    self->by_fd.items[fd] = (entry_t){.bytes_max = bytes_max, .rounds = rounds, .round = *rounds};
    return true;
}

void link_budget_allow (link_budget_t *self, int fd, uint64_t bytes_max)
{
    entry_t *entry = find (self, fd);
    if (entry)
        entry->bytes_max = bytes_max;
}

void link_budget_share (link_budget_t *self, int fd, int first)
{
    entry_t *entry = find (self, fd), *owner = find (self, first);
    if (!entry || !owner || entry->has_flows || owner->shares || entry == owner)
        return;
    entry->shares = owner->has_flows = true;
    entry->first = first;
    entry->bytes_max = owner->bytes_max; /* for the time between the end of first and its own */
}

void link_budget_forget (link_budget_t *self, int fd)
{
    entry_t *entry = find (self, fd);
    if (!entry)
        return;
    for (size_t i = 0; entry->has_flows && i < self->by_fd.count; i++)
        self->by_fd.items[i].shares &= self->by_fd.items[i].first != fd;
    *entry = (entry_t){0};
}

void link_budget_forget_socket (link_budget_t *self, int fd, const uint64_t *rounds)
{
    const entry_t *entry = find (self, fd);
    if (entry && entry->rounds == rounds)
        link_budget_forget (self, fd);
}

void link_budget_forget_all (link_budget_t *self, const uint64_t *rounds)
{
    for (size_t fd = 0; fd < self->by_fd.count; fd++)
        link_budget_forget_socket (self, (int)fd, rounds);
}

/*  A part is a MESSAGE command of CurveZMQ: its name (8 bytes), a nonce (8), the box's
    authentication (16), flags (1), the data. Its frame's header has 2 bytes, or 9 (RFC 23, 26). */
size_t link_budget_wire_size (size_t part)
{
    size_t body = 33 + part;
    return body + (body > 255 ? 9 : 2);
}

void link_budget_taken (link_budget_t *self, int fd, size_t wire_size)
{
    entry_t *entry = find (self, fd);
    if (!entry)
        return;
    entry->taken += wire_size;
    entry->caught_up |= *entry->rounds != entry->round;
}

/*  How much came on the connection and was not taken out. */
static uint64_t excess (entry_t *entry, int fd)
{
    uint64_t now;
    if (!received (fd, &now))
        return 0;
    if (entry->caught_up && entry->taken < entry->received)
        entry->taken = entry->received;
    if (entry->taken > now)
        entry->taken = now;
    entry->received = now;
    entry->round = *entry->rounds;
    entry->caught_up = false;
    return now - entry->taken;
}

static int64_t cpu_ns (void)
{
    struct timespec ts;
    clock_gettime (CLOCK_PROCESS_CPUTIME_ID, &ts);
    return (int64_t)ts.tv_sec * 1000000000 + ts.tv_nsec;
}

bool link_budget_check (link_budget_t *self,
                        void (*exceeded) (void *context, int fd, uint64_t bytes), void *context)
{
    int64_t now = cpu_ns ();
    if (now - self->checked_cpu_ns < CHECK_CPU_NS + self->watched * CHECK_CPU_NS_EACH)
        return false;
    self->checked_cpu_ns = now;
    self->watched = 0;
    bool half = false;
    for (int fd = 0; (size_t)fd < self->by_fd.count; fd++) {
        entry_t *entry = find (self, fd);
        self->watched += entry != NULL;
        if (entry && entry->shares)
            self->by_fd.items[entry->first].flows_excess += excess (entry, fd);
    }
    for (int fd = 0; (size_t)fd < self->by_fd.count; fd++) {
        entry_t *entry = find (self, fd);
        if (!entry || entry->shares)
            continue;
        uint64_t bytes = excess (entry, fd) + entry->flows_excess;
        entry->flows_excess = 0;
        half |= bytes > entry->bytes_max / 2;
        if (bytes > entry->bytes_max) {
            link_budget_forget (self, fd); /* once is enough */
            exceeded (context, fd, bytes);
        }
    }
    return half;
}
