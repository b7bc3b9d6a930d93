/*  memory_client - the task's side of shared memory */
#include "transport/memory_knock.h"
#include "transport/shared_memory.h"

#include "runtime/clock.h"
#include "runtime/ranges.h"
#include "transport/memory_constants.h"

#include <arpa/inet.h>
#include <errno.h>
#include <netinet/in.h>
#include <poll.h>
#include <pthread.h>
#include <sodium.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    DEADLINE_MS = 2000,
    REPEAT_MS = 20,  /* a datagram can be lost if the worker is busy */
    ALIGNMENT = 8,   /* of places */
    HEADER = 64,     /* before each allocation: its size */
    PAGE_MAX = 65536 /* no system has larger pages */
};

struct memory_client {
    pthread_mutex_t lock;
    ranges_t ranges;
    uint64_t used; /* end of what was ever in use: pages after it are new */
    uint8_t *data;
    size_t size;
    const uint8_t *results;
    size_t results_size;
};

/*  ---- getting the descriptors ------------------------------------------------------------- */

typedef struct {
    memory_knock_t knock;
    struct sockaddr_in worker;
    int port_fd; /* to the worker's port */
    int fd;      /* gets the worker's answers */
    int64_t deadline_ns;
} exchange_t;

static int open_sockets (exchange_t *self)
{
    struct sockaddr_un address;
    randombytes_buf (self->knock.name, sizeof (self->knock.name));
    socklen_t size = memory_knock_address (&self->knock, &address);
    self->port_fd = socket (AF_INET, SOCK_DGRAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    self->fd = socket (AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    return self->port_fd < 0 || self->fd < 0 ||
                   bind (self->fd, (struct sockaddr *)&address, size) ||
                   connect (self->port_fd, (struct sockaddr *)&self->worker, sizeof (self->worker))
               ? -1
               : 0;
}

/*  Receives one datagram. Returns the number of descriptors in it, or -1 if it does not come from
    the worker. Only the worker knows the ticket. */
static int receive_ticket (const exchange_t *self, int ret_fds[2])
{
    union {
        struct cmsghdr header;
        char space[CMSG_SPACE (2 * sizeof (int))];
    } control;
    uint8_t ticket[sizeof (self->knock.ticket)] = {0};
    struct iovec data = {ticket, sizeof (ticket)};
    struct msghdr message = {.msg_iov = &data,
                             .msg_iovlen = 1,
                             .msg_control = &control,
                             .msg_controllen = sizeof (control)};
    if (recvmsg (self->fd, &message, MSG_DONTWAIT | MSG_CMSG_CLOEXEC) < 0)
        return -1;
    int count = 0, fds[2] = {-1, -1};
    const struct cmsghdr *header = CMSG_FIRSTHDR (&message);
    if (header && header->cmsg_level == SOL_SOCKET && header->cmsg_type == SCM_RIGHTS) {
        count = (int)((header->cmsg_len - CMSG_LEN (0)) / sizeof (int));
        memcpy (fds, CMSG_DATA (header), (size_t)count * sizeof (int));
    }
    if (!sodium_memcmp (ticket, self->knock.ticket, sizeof (ticket))) {
        memcpy (ret_fds, fds, sizeof (fds));
        return count;
    }
    for (int i = 0; i < count; i++)
        close (fds[i]);
    return -1;
}

/*  Sends the ticket until the worker answers with so many descriptors. */
static int ask (exchange_t *self, bool mapped, int wanted, int ret_fds[2], nexus_error_t *error)
{
    self->knock.mapped = mapped;
    int64_t repeat_ns = 0;
    for (;;) {
        int64_t now = clock_now_ns ();
        if (now >= self->deadline_ns)
            return nexus_error_set (error, NEXUS_DEADLINE,
                                    "shared memory: the worker did not answer in %d ms",
                                    DEADLINE_MS);
        if (now >= repeat_ns) {
            (void)send (self->port_fd, &self->knock, sizeof (self->knock), MSG_NOSIGNAL);
            repeat_ns = now + MS_TO_NS (REPEAT_MS);
        }
        struct pollfd ready = {self->fd, POLLIN, 0};
        if (poll (&ready, 1, REPEAT_MS) > 0 && receive_ticket (self, ret_fds) == wanted)
            return 0;
    }
}

/*  ---- mapping ----------------------------------------------------------------------------- */

static void *map (int fd, int protection, size_t *ret_size, nexus_error_t *error)
{
    struct stat status;
    void *data = fstat (fd, &status) ? MAP_FAILED
                                     : mmap (NULL, (size_t)status.st_size, protection,
                                             MAP_SHARED | MAP_NORESERVE, fd, 0);
    if (data == MAP_FAILED) {
        nexus_error_set (error, NEXUS_IO, "shared memory: cannot map it: %s", strerror (errno));
        return NULL;
    }
    *ret_size = (size_t)status.st_size;
    madvise (data, *ret_size, MADV_DONTDUMP); /* core files stay small */
    return data;
}

static int open_client (memory_client_t *self, exchange_t *exchange, nexus_error_t *error)
{
    int fds[2] = {-1, -1}, none[2];
    if (open_sockets (exchange))
        return nexus_error_set (error, NEXUS_IO, "shared memory: cannot open a socket: %s",
                                strerror (errno));
    if (ask (exchange, false, 2, fds, error))
        return -1;
    self->data = map (fds[0], PROT_READ | PROT_WRITE, &self->size, error);
    self->results = self->data ? map (fds[1], PROT_READ, &self->results_size, error) : NULL;
    close (fds[0]);
    close (fds[1]);
    return self->results ? ask (exchange, true, 0, none, error) : -1;
}

memory_client_t *memory_client_new (const memory_offer_t *offer, nexus_error_t *error)
{
    exchange_t exchange = {.worker = {.sin_family = AF_INET,
                                      .sin_port = htons ((uint16_t)offer->port),
                                      .sin_addr = {htonl (INADDR_LOOPBACK)}},
                           .port_fd = -1,
                           .fd = -1,
                           .deadline_ns = clock_now_ns () + MS_TO_NS (DEADLINE_MS)};
    memory_client_t *self = memory_new (sizeof (*self));
    pthread_mutex_init (&self->lock, NULL);
    memcpy (exchange.knock.ticket, offer->ticket.bytes, sizeof (exchange.knock.ticket));
    if (open_client (self, &exchange, error))
        memory_client_destroy (&self);
    else
        ranges_init (&self->ranges, HEADER, self->size);
    if (exchange.port_fd >= 0)
        close (exchange.port_fd);
    if (exchange.fd >= 0)
        close (exchange.fd);
    return self;
}

void memory_client_destroy (memory_client_t **self_p)
{
    memory_client_t *self = *self_p;
    *self_p = NULL;
    if (!self)
        return;
    /*  If the program still has an allocation, the memory stays until the process ends. */
    if (self->data && ranges_used_end (&self->ranges) <= HEADER)
        munmap (self->data, self->size);
    if (self->results)
        munmap ((void *)(uintptr_t)self->results, self->results_size);
    ranges_clear (&self->ranges);
    pthread_mutex_destroy (&self->lock);
    free (self);
}

/*  ---- memory ------------------------------------------------------------------------------ */

/*  Makes pages for an allocation. This is twice as fast as one page fault for each, and without it
    the task would get SIGBUS if there is no memory. */
static int prepare (const memory_client_t *self, uint64_t begin, uint64_t end)
{
    begin -= begin % PAGE_MAX;
    return madvise (self->data + begin, end - begin, MADV_POPULATE_WRITE);
}

void *memory_client_alloc (memory_client_t *self, size_t size)
{
    if (!size || size > self->size - HEADER)
        return NULL;
    pthread_mutex_lock (&self->lock);
    uint64_t begin = ranges_alloc (&self->ranges, size + HEADER), end = begin + HEADER + size;
    bool is_new = begin && end > self->used;
    if (is_new)
        self->used = end;
    pthread_mutex_unlock (&self->lock);
    if (!begin)
        return NULL;
    if (is_new && prepare (self, begin, end)) {
        pthread_mutex_lock (&self->lock);
        ranges_free (&self->ranges, begin, size + HEADER);
        pthread_mutex_unlock (&self->lock);
        return NULL;
    }
    memcpy (self->data + begin, &size, sizeof (size));
    return self->data + begin + HEADER;
}

void memory_client_free (memory_client_t *self, void *data)
{
    if (!data)
        return;
    size_t size;
    const uint8_t *header = (const uint8_t *)data - HEADER;
    memcpy (&size, header, sizeof (size));
    pthread_mutex_lock (&self->lock);
    ranges_free (&self->ranges, (uint64_t)(header - self->data), size + HEADER);
    pthread_mutex_unlock (&self->lock);
}

uint64_t memory_client_place (const memory_client_t *self, const void *data, size_t size)
{
    uint64_t place = (uintptr_t)data - (uintptr_t)self->data;
    return place < self->size && size <= self->size - place && place % ALIGNMENT == 0 ? place : 0;
}

const void *memory_client_result (const memory_client_t *self, uint64_t place, size_t size)
{
    return place && place < self->results_size && size <= self->results_size - place
               ? self->results + place
               : NULL;
}

payload_t *memory_client_results (const memory_client_t *self)
{
    return payload_new (self->results, self->results_size, NULL, NULL);
}

typedef struct {
    memory_client_t *client;
    void *data;
} allocation_t;

static void free_allocation (void *context)
{
    allocation_t *allocation = context;
    memory_client_free (allocation->client, allocation->data);
    free (allocation);
}

payload_t *memory_client_new_payload (memory_client_t *self, size_t size)
{
    void *data = memory_client_alloc (self, size);
    if (!data)
        return NULL;
    allocation_t *allocation = memory_new (sizeof (*allocation));
    *allocation = (allocation_t){self, data};
    return payload_new (data, size, free_allocation, allocation);
}
