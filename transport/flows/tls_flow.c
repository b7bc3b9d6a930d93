#include "transport/flows/tls_flow.h"

#include "runtime/array.h"
#include "runtime/bulk_copy.h"
#include "runtime/clock.h"
#include "transport/connect/tls_psk.h"
#include "transport/loan.h"
#include "transport/pace/pace_socket.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <strings.h>
#include <sys/auxv.h>
#include <sys/eventfd.h>
#include <sys/socket.h>
#include <unistd.h>

enum {
    RECORD_BYTES = 16384,
    READ_BYTES = 128 << 10, /* GnuTLS would make two system calls for each record */
    TURN_BYTES = 512 << 10, /* in one direction of a flow, before the others are served */
    NEWS_BYTES = 1 << 20,   /* a busy thread wakes the owner after so many */
    OPENING_S = 30,
    OPENING_POLL_MS = 2
};

typedef struct {
    ARRAY (tls_transfer_t) transfers;
    size_t complete; /* how many of the first ones; sent ones are removed instead */
    size_t offset;   /* in the next one; only for the thread */
} direction_t;

typedef struct {
    tls_pool_t *pool;
    pthread_t id;
    size_t untold; /* bytes that it has moved since the first received transfer without news */
    int wake;                   /* an eventfd; -1: the thread has not started */
    pthread_mutex_t lock;       /* for the following, and for the directions of its flows */
    ARRAY (tls_flow_t *) flows; /* new ones */
    bool stops;
} thread_t;

struct tls_pool {
    int news;
    size_t count, next;
    thread_t threads[];
};

struct tls_flow {
    thread_t *thread;
    int fd;
    _Atomic tls_flow_state_t state;
    atomic_bool is_destroyed;
    direction_t out, in;

    /*  Only for the thread. */
    int zmq_fd; /* -1: libzmq has closed it */
    bool is_caller, has_more, is_blocked;
    int64_t deadline_ns;
    gnutls_session_t tls;
    size_t read_at, read_end;
    uint8_t read[READ_BYTES];
};

bool tls_flows_are_turned_off (void)
{
    static const char *const on[] = {"", "1", "on", "true", "yes"};
    const char *setting = getenv (TLS_FLOWS_VARIABLE);
    for (size_t i = 0; setting && i < sizeof on / sizeof *on; i++)
        if (!strcasecmp (setting, on[i]))
            return false;
    return setting != NULL;
}

bool tls_flows_are_enabled (void)
{
    if (tls_flows_are_turned_off ())
        return false;
#if defined __x86_64__
    return __builtin_cpu_supports ("aes") && __builtin_cpu_supports ("pclmul");
#elif defined __aarch64__
    return getauxval (AT_HWCAP) & HWCAP_AES && getauxval (AT_HWCAP) & HWCAP_PMULL;
#else
    return false;
#endif
}

void tls_transfer_release (tls_transfer_t *self)
{
    payload_release (&self->owner);
    payload_release (&self->label);
}

/*  ---- a flow, in its thread ---------------------------------------------------- */

static ssize_t push (void *state, const void *data, size_t size)
{
    tls_flow_t *self = state;
    const ssize_t sent =
        send (self->fd, data, size, MSG_DONTWAIT | MSG_NOSIGNAL | (self->has_more ? MSG_MORE : 0));
    self->is_blocked = sent < 0;
    return sent;
}

static ssize_t pull (void *state, void *data, size_t size)
{
    tls_flow_t *self = state;
    if (self->read_at == self->read_end) {
        const ssize_t got = recv (self->fd, self->read, sizeof self->read, MSG_DONTWAIT);
        self->is_blocked = got < 0;
        if (got <= 0)
            return got;
        self->read_at = 0;
        self->read_end = (size_t)got;
    }
    size = size < self->read_end - self->read_at ? size : self->read_end - self->read_at;
    bulk_copy (data, self->read + self->read_at, size);
    self->read_at += size;
    return (ssize_t)size;
}

static void set_state (tls_flow_t *self, tls_flow_state_t state)
{
    self->state = state;
    eventfd_write (self->thread->pool->news, 1);
}

static void try_to_open (tls_flow_t *self)
{
    static const uint8_t too_large[] = {2, 0, 0, 0, 0, 0x7f, 0, 0, 0}; /* RFC 23: a long frame */
    if (self->zmq_fd >= 0 && pace_socket_id (self->zmq_fd) != pace_socket_id (self->fd)) {
        self->zmq_fd = -1;
        if (self->is_caller)
            push (self, too_large, sizeof too_large);
    }
    const int result = self->zmq_fd < 0 ? gnutls_handshake (self->tls) : GNUTLS_E_AGAIN;
    if (result != GNUTLS_E_AGAIN || clock_now_ns () > self->deadline_ns)
        set_state (self, result ? TLS_FLOW_ENDED : TLS_FLOW_OPEN);
}

static void skip_empty (direction_t *in)
{
    while (in->complete < in->transfers.count && !in->transfers.items[in->complete].size)
        in->complete++;
}

static void complete (tls_flow_t *self, direction_t *way, tls_transfer_t *transfer)
{
    way->offset = 0;
    pthread_mutex_lock (&self->thread->lock);
    if (way == &self->out)
        array_remove (&way->transfers, 0);
    else {
        way->complete++;
        skip_empty (way);
    }
    pthread_mutex_unlock (&self->thread->lock);
    if (way == &self->out)
        tls_transfer_release (transfer);
    if (way == &self->in || self->thread->untold)
        self->thread->untold += transfer->size;
}

static ssize_t send_record (const tls_flow_t *self, const tls_transfer_t *transfer, size_t offset)
{
    const uint8_t *data = loan_lock (transfer->owner, transfer->data);
    const ssize_t sent = gnutls_record_send (self->tls, data + offset, transfer->size - offset);
    loan_unlock (transfer->owner);
    return sent;
}

/*  Works on the next transfer. Returns false if there is none. is_blocked says whether it must wait. */
static bool advance (tls_flow_t *self, direction_t *way)
{
    tls_transfer_t next = {.size = 0};
    pthread_mutex_lock (&self->thread->lock);
    if (way->complete < way->transfers.count)
        next = way->transfers.items[way->complete];
    pthread_mutex_unlock (&self->thread->lock);
    self->is_blocked = false;
    for (int i = 0; i < TURN_BYTES / RECORD_BYTES && way->offset < next.size; i++) {
        const size_t left = next.size - way->offset;
        self->has_more = way == &self->out && left > RECORD_BYTES;
        const ssize_t done = way == &self->out
                                 ? send_record (self, &next, way->offset)
                                 : gnutls_record_recv (self->tls, next.data + way->offset, left);
        if (done <= 0 && done != GNUTLS_E_AGAIN) /* which also follows a new key */
            set_state (self, TLS_FLOW_ENDED);
        if (done <= 0)
            return true;
        way->offset += (size_t)done;
    }
    if (next.size && way->offset == next.size)
        complete (self, way, &next);
    return next.size > 0;
}

/*  Returns what to wait for, and lowers *timeout_ms. */
static struct pollfd serve (tls_flow_t *self, int *timeout_ms)
{
    struct pollfd wait = {self->fd, POLLRDHUP, 0};
    if (self->state == TLS_FLOW_OPENING)
        try_to_open (self);
    if (self->state == TLS_FLOW_OPENING && *timeout_ms)
        *timeout_ms = OPENING_POLL_MS;
    for (int i = 0; i < 2 && self->state == TLS_FLOW_OPEN; i++) {
        if (!advance (self, i ? &self->out : &self->in))
            continue;
        wait.events |= i ? POLLOUT : POLLIN;
        *timeout_ms = self->is_blocked ? *timeout_ms : 0;
    }
    wait.fd = self->state == TLS_FLOW_ENDED ? -1 : wait.fd;
    return wait;
}

static void free_flow (tls_flow_t *self)
{
    for (int i = 0; i < 2; i++) {
        direction_t *way = i ? &self->out : &self->in;
        for (size_t k = 0; k < way->transfers.count; k++)
            tls_transfer_release (&way->transfers.items[k]);
        array_free (&way->transfers);
    }
    tls_psk_destroy (&self->tls);
    if (self->fd >= 0)
        close (self->fd);
    free (self);
}

/*  ---- a thread ----------------------------------------------------------------- */

static void *run_thread (void *argument)
{
    thread_t *self = argument;
    ARRAY (tls_flow_t *) flows = {0};
    ARRAY (struct pollfd) waits = {0};
    pthread_setname_np (pthread_self (), "nexus/tls");
    for (bool stops = false; !stops;) {
        pthread_mutex_lock (&self->lock);
        stops = self->stops;
        while (self->flows.count)
            *array_add (&flows) = self->flows.items[--self->flows.count];
        pthread_mutex_unlock (&self->lock);
        for (size_t i = flows.count; i-- > 0;)
            if (flows.items[i]->is_destroyed) {
                free_flow (flows.items[i]);
                array_remove_unordered (&flows, i);
            }
        int timeout_ms = stops ? 0 : -1;
        waits.count = 0;
        for (size_t i = 0; i < flows.count; i++)
            *array_add (&waits) = serve (flows.items[i], &timeout_ms);
        *array_add (&waits) = (struct pollfd){self->wake, POLLIN, 0};
        if (self->untold >= (timeout_ms ? 1 : NEWS_BYTES)) {
            self->untold = 0;
            eventfd_write (self->pool->news, 1);
        }
        (void)poll (waits.items, waits.count, timeout_ms);
        for (size_t i = 0; i < flows.count; i++)
            if (waits.items[i].revents & (POLLRDHUP | POLLHUP | POLLERR))
                set_state (flows.items[i], TLS_FLOW_ENDED);
        if (waits.items[flows.count].revents)
            eventfd_read (self->wake, &(eventfd_t){0});
    }
    assert (!flows.count);
    array_free (&flows);
    array_free (&waits);
    return NULL;
}

/*  The thread takes no signals: they are for the program's own threads. */
static bool start_thread (thread_t *self)
{
    sigset_t all, own;
    self->wake = eventfd (0, EFD_NONBLOCK | EFD_CLOEXEC);
    sigfillset (&all);
    pthread_sigmask (SIG_SETMASK, &all, &own);
    if (self->wake >= 0 && pthread_create (&self->id, NULL, run_thread, self)) {
        close (self->wake);
        self->wake = -1;
    }
    pthread_sigmask (SIG_SETMASK, &own, NULL);
    return self->wake >= 0;
}

tls_pool_t *tls_pool_new (size_t threads)
{
    const int news = eventfd (0, EFD_NONBLOCK | EFD_CLOEXEC);
    if (news < 0)
        return NULL;
    tls_pool_t *self = memory_new (sizeof *self + threads * sizeof (thread_t));
    self->news = news;
    self->count = threads;
    for (size_t i = 0; i < threads; i++)
        self->threads[i] = (thread_t){.pool = self, .wake = -1, .lock = PTHREAD_MUTEX_INITIALIZER};
    return self;
}

void tls_pool_destroy (tls_pool_t **self_p)
{
    tls_pool_t *self = *self_p;
    *self_p = NULL;
    if (!self)
        return;
    for (thread_t *thread = self->threads; thread < self->threads + self->count; thread++) {
        if (thread->wake < 0)
            continue;
        pthread_mutex_lock (&thread->lock);
        thread->stops = true;
        pthread_mutex_unlock (&thread->lock);
        eventfd_write (thread->wake, 1);
        pthread_join (thread->id, NULL);
        close (thread->wake);
        array_free (&thread->flows);
    }
    close (self->news);
    free (self);
}

int tls_pool_fd (const tls_pool_t *self)
{
    return self->news;
}

/*  ---- a flow, for its owner ---------------------------------------------------- */

tls_flow_t *tls_flow_new (tls_pool_t *pool, int zmq_fd, const record_key_t *key, bool is_caller)
{
    thread_t *thread = &pool->threads[pool->next++ % pool->count];
    tls_flow_t *self = memory_new (sizeof *self);
    self->thread = thread;
    self->fd = fcntl (zmq_fd, F_DUPFD_CLOEXEC, 0);
    self->zmq_fd = zmq_fd;
    self->is_caller = is_caller;
    self->deadline_ns = clock_now_ns () + OPENING_S * INT64_C (1000000000);
    self->tls = tls_psk_new (key, is_caller, NULL);
    if (!pace_socket_id (self->fd) || !self->tls || (thread->wake < 0 && !start_thread (thread))) {
        free_flow (self);
        return NULL;
    }
    gnutls_transport_set_ptr (self->tls, self);
    gnutls_transport_set_push_function (self->tls, push);
    gnutls_transport_set_pull_function (self->tls, pull);
    gnutls_handshake_set_timeout (self->tls, 0);
    pthread_mutex_lock (&thread->lock);
    *array_add (&thread->flows) = self;
    pthread_mutex_unlock (&thread->lock);
    eventfd_write (thread->wake, 1);
    return self;
}

void tls_flow_destroy (tls_flow_t **self_p)
{
    tls_flow_t *self = *self_p;
    *self_p = NULL;
    if (!self)
        return;
    const int wake = self->thread->wake;
    shutdown (self->fd, SHUT_RDWR); /* libzmq or a forked child may have it, too */
    self->is_destroyed = true;
    eventfd_write (wake, 1);
}

int tls_flow_fd (const tls_flow_t *self)
{
    return self->fd;
}

tls_flow_state_t tls_flow_state (const tls_flow_t *self)
{
    return self->state;
}

static void add_transfer (tls_flow_t *self, direction_t *way, tls_transfer_t transfer)
{
    pthread_mutex_lock (&self->thread->lock);
    const bool was_idle = way->complete == way->transfers.count;
    *array_add (&way->transfers) = transfer;
    skip_empty (way);
    pthread_mutex_unlock (&self->thread->lock);
    if (was_idle && transfer.size)
        eventfd_write (self->thread->wake, 1);
}

void tls_flow_send (tls_flow_t *self, tls_transfer_t transfer)
{
    assert (transfer.size);
    add_transfer (self, &self->out, transfer);
}

void tls_flow_expect (tls_flow_t *self, tls_transfer_t transfer)
{
    add_transfer (self, &self->in, transfer);
}

bool tls_flow_take (tls_flow_t *self, tls_transfer_t *ret_transfer)
{
    pthread_mutex_lock (&self->thread->lock);
    const bool has_one = self->in.complete > 0;
    if (has_one) {
        *ret_transfer = self->in.transfers.items[0];
        array_remove (&self->in.transfers, 0);
        self->in.complete--;
    }
    pthread_mutex_unlock (&self->thread->lock);
    return has_one;
}
