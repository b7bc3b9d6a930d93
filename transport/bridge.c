#include "transport/bridge.h"

#include "runtime/memory.h"

#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/queue.h>
#include <sys/socket.h>
#include <sys/timerfd.h>
#include <unistd.h>

enum { PIECE_BYTES = 64 << 10, TURN_BYTES = 8 << 10, EVENTS_MAX = 64, DEAD_S = 25 };

/*  A socket, and the bytes that have come from it. */
typedef struct {
    bridge_t *bridge;
    int fd;
    uint32_t watched; /* EPOLLIN ... */
    bool deaf;        /* the other socket takes no more */
    uint64_t bytes;
    uint8_t *held; /* what the other socket has not taken yet; or NULL */
    size_t held_at, held_end;
} side_t;

struct bridge {
    TAILQ_ENTRY (bridge) in_set;
    bridges_t *set;
    void *data;
    side_t sides[2];
    side_t timer; /* while sides[1] listens: its deadline; else fd is -1 */
    origin_alias_t alias;
    int64_t *allowance;
    int next_side; /* the one that gets the allowance first after a pause */
    bool paused, closed;
};

TAILQ_HEAD (bridge_list, bridge);

struct bridges {
    int epoll_fd;
    int pipe[2];               /* empty between calls */
    struct bridge_list open;   /* those that have waited longest for an allowance are first */
    struct bridge_list closed; /* events may point to them until bridges_serve returns */
    bool serving;
    bridge_ended_fn *ended;
    void *owner;
};

static side_t *other_side (const side_t *side)
{
    return &side->bridge->sides[side == side->bridge->sides];
}

/*  ---- events ----------------------------------------------------------------- */

/*  A socket without wanted events leaves the set, because epoll always reports errors. */
static bool watch (side_t *side, uint32_t events)
{
    struct epoll_event event = {.events = events, .data.ptr = side};
    int operation = !side->watched ? EPOLL_CTL_ADD : events ? EPOLL_CTL_MOD : EPOLL_CTL_DEL;
    if (events == side->watched)
        return true;
    side->watched = events;
    return epoll_ctl (side->bridge->set->epoll_fd, operation, side->fd, &event) == 0;
}

static bool watch_both (bridge_t *self)
{
    bool done = true;
    if (self->timer.fd != -1)
        return watch (&self->sides[1], EPOLLIN) && watch (&self->timer, EPOLLIN);
    for (int i = 0; i < 2; i++) {
        side_t *side = &self->sides[self->next_side ^ i]; /* epoll reports them in this order */
        bool reads = !side->held && !side->deaf && !self->paused;
        done &= watch (side, (reads ? EPOLLIN : 0u) | (other_side (side)->held ? EPOLLOUT : 0u));
    }
    return done;
}

/*  ---- bytes ------------------------------------------------------------------ */

static bool must_wait (void)
{
    return errno == EAGAIN || errno == EINTR;
}

static void drop_held (side_t *from)
{
    free (from->held);
    from->held = NULL;
}

/*  If the receiver has ended, the bridge stays for the bytes that it sent before. */
static void send_held (side_t *from)
{
    ssize_t sent = send (other_side (from)->fd, from->held + from->held_at,
                         from->held_end - from->held_at, MSG_NOSIGNAL);
    if (sent > 0)
        from->held_at += (size_t)sent;
    from->deaf = sent == -1 && !must_wait ();
    if (from->deaf || from->held_at == from->held_end)
        drop_held (from);
}

/*  Hundreds of flows may share a scarce allowance. Short turns keep each from looking stalled. */
static int64_t size_of_turn (int64_t allowance)
{
    return allowance <= TURN_BYTES ? allowance : TURN_BYTES + (allowance - TURN_BYTES) / 8;
}

/*  Passes one piece on. Returns false if the socket has ended. */
static bool pass_on (side_t *from)
{
    bridge_t *self = from->bridge;
    const int *ends = self->set->pipe;
    int64_t wanted = self->allowance ? size_of_turn (*self->allowance) : PIECE_BYTES;
    self->paused = wanted <= 0;
    if (self->paused)
        return true;
    ssize_t size = splice (from->fd, NULL, ends[1], NULL,
                           wanted < PIECE_BYTES ? (size_t)wanted : PIECE_BYTES, SPLICE_F_NONBLOCK);
    if (size <= 0)
        return size == -1 && must_wait ();
    from->bytes += (uint64_t)size;
    if (self->allowance) {
        *self->allowance -= size;
        self->next_side = from == self->sides;
        TAILQ_REMOVE (&self->set->open, self, in_set);
        TAILQ_INSERT_TAIL (&self->set->open, self, in_set);
    }
    ssize_t sent =
        splice (ends[0], NULL, other_side (from)->fd, NULL, (size_t)size, SPLICE_F_NONBLOCK);
    if (sent == size)
        return true;
    from->held_at = 0;
    from->held_end = (size_t)(size - (sent > 0 ? sent : 0));
    from->held = memory_new (from->held_end);
    return read (ends[0], from->held, from->held_end) == (ssize_t)from->held_end;
}

/*  ---- sockets ---------------------------------------------------------------- */

void bridge_tune (int fd)
{
    static const struct {
        int level, name, value;
    } options[] = {{IPPROTO_TCP, TCP_NODELAY, 1},
                   {SOL_SOCKET, SO_KEEPALIVE, 1},
                   {IPPROTO_TCP, TCP_KEEPIDLE, 10},
                   {IPPROTO_TCP, TCP_KEEPINTVL, 5},
                   {IPPROTO_TCP, TCP_USER_TIMEOUT, DEAD_S * 1000}};
    fcntl (fd, F_SETFL, O_NONBLOCK);
    for (size_t i = 0; i < sizeof options / sizeof options[0]; i++)
        setsockopt (fd, options[i].level, options[i].name, &options[i].value, sizeof (int));
}

/*  Another process may have a copy of the descriptor for a moment, between fork and exec. Then
    closing alone would leave it in the set. */
static void close_side (side_t *side)
{
    if (side->fd == -1)
        return;
    watch (side, 0);
    close (side->fd);
    side->fd = -1;
}

static bool accept_other (bridge_t *self)
{
    int fd = accept4 (self->sides[1].fd, NULL, NULL, SOCK_CLOEXEC);
    if (fd == -1)
        return must_wait ();
    close_side (&self->timer);
    close_side (&self->sides[1]);
    self->sides[1].fd = fd;
    bridge_tune (fd);
    return true;
}

/*  Returns false if the bridge has ended. */
static bool serve (side_t *side)
{
    bridge_t *self = side->bridge;
    if (side == &self->timer)
        return side->fd == -1;
    if (self->timer.fd != -1)
        return accept_other (self) && watch_both (self);
    if (other_side (side)->held)
        send_held (other_side (side));
    if (!side->held && !side->deaf && !pass_on (side))
        return false;
    return !(self->sides[0].deaf && self->sides[1].deaf) && watch_both (self);
}

/*  ---- one bridge --------------------------------------------------------------- */

static bridge_t *open_bridge (bridge_t model, int a, int b, bool listens)
{
    bridge_t *self = memory_new (sizeof *self);
    const struct itimerspec deadline = {.it_value.tv_sec = DEAD_S};
    int reason = errno;
    *self = model;
    self->sides[0] = (side_t){.bridge = self, .fd = a};
    self->sides[1] = (side_t){.bridge = self, .fd = b};
    self->timer = (side_t){.bridge = self, .fd = -1};
    TAILQ_INSERT_HEAD (&self->set->open, self, in_set);
    if (b != -1) {
        bridge_tune (a);
        bridge_tune (b);
        if (listens)
            self->timer.fd = timerfd_create (CLOCK_MONOTONIC, TFD_CLOEXEC);
        if ((!listens || timerfd_settime (self->timer.fd, 0, &deadline, NULL) == 0) &&
            watch_both (self))
            return self;
        reason = errno;
    }
    bridge_close (&self);
    errno = reason;
    return NULL;
}

bridge_t *bridge_join (bridges_t *set, int a, int b, void *data)
{
    return open_bridge ((bridge_t){.set = set, .data = data}, a, b, false);
}

bridge_t *bridge_inward (bridges_t *set, int fd, const origin_t *origin, uint16_t port, void *data)
{
    bridge_t model = {.set = set, .data = data, .alias = origin_add (origin)};
    return open_bridge (model, fd, origin_connect (model.alias, port), false);
}

bridge_t *bridge_outward (bridges_t *set, int fd, const origin_t *origin,
                          char ret_endpoint[ORIGIN_TEXT_MAX], void *data)
{
    bridge_t model = {.set = set, .data = data, .alias = origin_add (origin)};
    return open_bridge (model, fd, origin_listen (model.alias, ret_endpoint), true);
}

static void free_closed (bridges_t *self)
{
    for (bridge_t *bridge = TAILQ_FIRST (&self->closed), *next; bridge; bridge = next) {
        next = TAILQ_NEXT (bridge, in_set);
        free (bridge);
    }
    TAILQ_INIT (&self->closed);
}

void bridge_close (bridge_t **self_p)
{
    bridge_t *self = *self_p;
    *self_p = NULL;
    if (!self || self->closed)
        return;
    bridges_t *set = self->set;
    self->closed = true;
    origin_remove (self->alias);
    close_side (&self->timer);
    for (side_t *side = self->sides; side < self->sides + 2; side++) {
        /*  With unread bytes, closing would reset the connection and drop what is not sent yet. */
        char unread[4096];
        if (side->fd != -1)
            recv (side->fd, unread, sizeof unread, MSG_DONTWAIT);
        close_side (side);
        drop_held (side);
    }
    TAILQ_REMOVE (&set->open, self, in_set);
    TAILQ_INSERT_TAIL (&set->closed, self, in_set);
    if (!set->serving)
        free_closed (set);
}

void *bridge_data (const bridge_t *self)
{
    return self->data;
}

int bridge_socket (const bridge_t *self, int side)
{
    return self->sides[side].fd;
}

uint64_t bridge_bytes (const bridge_t *self, int side)
{
    return self->sides[side].bytes;
}

void bridge_limit (bridge_t *self, int64_t *allowance)
{
    self->allowance = allowance;
}

bool bridge_is_paused (const bridge_t *self)
{
    return self->paused;
}

/*  ---- the set ------------------------------------------------------------------ */

bridges_t *bridges_new (bridge_ended_fn *ended, void *owner, nexus_error_t *error)
{
    bridges_t *self = memory_new (sizeof *self);
    *self = (bridges_t){.epoll_fd = epoll_create1 (EPOLL_CLOEXEC), .ended = ended, .owner = owner};
    TAILQ_INIT (&self->open);
    TAILQ_INIT (&self->closed);
    if (self->epoll_fd == -1 || pipe2 (self->pipe, O_CLOEXEC | O_NONBLOCK) == -1) {
        nexus_error_set (error, NEXUS_EXHAUSTED, "cannot open a descriptor: %s", strerror (errno));
        if (self->epoll_fd != -1)
            close (self->epoll_fd);
        free (self);
        return NULL;
    }
    sigset_t signals; /* splice has no MSG_NOSIGNAL */
    sigemptyset (&signals);
    sigaddset (&signals, SIGPIPE);
    pthread_sigmask (SIG_BLOCK, &signals, NULL);
    return self;
}

void bridges_destroy (bridges_t **self_p)
{
    bridges_t *self = *self_p;
    *self_p = NULL;
    if (!self)
        return;
    self->serving = true;
    for (bridge_t *bridge; (bridge = TAILQ_FIRST (&self->open));)
        bridge_close (&bridge);
    free_closed (self);
    close (self->epoll_fd);
    close (self->pipe[0]);
    close (self->pipe[1]);
    free (self);
}

int bridges_fd (const bridges_t *self)
{
    return self->epoll_fd;
}

void bridges_serve (bridges_t *self)
{
    struct epoll_event events[EVENTS_MAX];
    int count = epoll_wait (self->epoll_fd, events, EVENTS_MAX, 0);
    self->serving = true;
    for (int i = 0; i < count; i++) {
        side_t *side = events[i].data.ptr;
        bridge_t *bridge = side->bridge;
        if (bridge->closed || serve (side))
            continue;
        if (self->ended)
            self->ended (self->owner, bridge);
        bridge_close (&bridge);
    }
    self->serving = false;
    free_closed (self);
}

void bridges_resume (bridges_t *self)
{
    for (bridge_t *bridge = TAILQ_FIRST (&self->open); bridge; bridge = TAILQ_NEXT (bridge, in_set))
        if (bridge->paused && (!bridge->allowance || *bridge->allowance > 0)) {
            bridge->paused = false;
            watch_both (bridge);
        }
}
