/*  pace_socket - measures a TCP socket that belongs to someone else, and limits its rate */
#include "transport/pace/pace_socket.h"

#include "transport/origin.h"
#include "transport/pace/pace_limit.h"

#include <linux/tcp.h> /* the C library's struct tcp_info lacks the minimum of round trips */
#include <netinet/in.h>
#include <stdio.h>
#include <sys/socket.h>

enum {
    BREAK_MS = 1000, /* no measurement counts for so long after a break */
    QUEUE_MS = 1000, /* a probe tells of the queue for so long */
    TURN_MS = 3000   /* the host of a tunnel reads again within this time */
};

uint64_t pace_socket_id (int fd)
{
    uint64_t cookie = 0;
    socklen_t size = sizeof cookie;
    return getsockopt (fd, SOL_SOCKET, SO_COOKIE, &cookie, &size) == 0 ? cookie : 0;
}

bool pace_socket_use_bbr (int fd)
{
    struct tcp_info info = {0};
    socklen_t size = sizeof info;
    if (getsockopt (fd, IPPROTO_TCP, TCP_INFO, &info, &size) || info.tcpi_min_rtt < PACE_FAR_US)
        return false;
    setsockopt (fd, IPPROTO_TCP, TCP_CONGESTION, "bbr", 3); /* if refused, the default stays */
    return true;
}

typedef union {
    struct sockaddr any;
    struct sockaddr_in v4;
    struct sockaddr_in6 v6;
} inet_address_t;

/*  A connection to any address of this machine has that address at both ends. */
static bool is_loopback (int fd)
{
    inet_address_t own = {0}, peer = {0};
    socklen_t own_size = sizeof own, peer_size = sizeof peer;
    if (getsockname (fd, &own.any, &own_size) || getpeername (fd, &peer.any, &peer_size))
        return true;
    if (peer.any.sa_family == AF_INET)
        return ntohl (peer.v4.sin_addr.s_addr) >> 24 == IN_LOOPBACKNET ||
               peer.v4.sin_addr.s_addr == own.v4.sin_addr.s_addr;
    const struct in6_addr *address = &peer.v6.sin6_addr;
    return peer.any.sa_family != AF_INET6 || IN6_ARE_ADDR_EQUAL (address, &own.v6.sin6_addr) ||
           (IN6_IS_ADDR_V4MAPPED (address) && address->s6_addr[12] == IN_LOOPBACKNET);
}

pace_socket_t pace_socket_make (const pace_watch_t *watch, int64_t now_ms)
{
    pace_socket_t self = {.fd = (int)watch->fd,
                          .sample = {.id = watch->cookie,
                                     .peer = watch->peer,
                                     .kind = watch->kind,
                                     .loopback = is_loopback ((int)watch->fd)},
                          .broken_ms = now_ms - BREAK_MS};
    origin_t origin;
    snprintf (self.hosted_job, sizeof self.hosted_job, "%s",
              watch->hosted_job ? watch->hosted_job : "");
    if (origin_of (self.fd, &origin))
        self.sample.address = origin_hash (&origin);
    pace_socket_measure (&self, now_ms); /* where the counters begin */
    return self;
}

/*  Bytes after a lost packet count when they arrive, not when the gap is closed. */
static uint64_t count_arrived (pace_socket_t *self, const struct tcp_info *info, int64_t now_ms)
{
    uint64_t arrived = info->tcpi_bytes_acked + (uint64_t)info->tcpi_sacked * info->tcpi_snd_mss;
    uint64_t bytes = arrived > self->arrived && self->measured_ms ? arrived - self->arrived : 0;
    int64_t time_ms = now_ms - self->measured_ms;
    self->arrived = arrived > self->arrived ? arrived : self->arrived;
    self->measured_ms = now_ms;
    self->moved_ms = bytes ? now_ms : self->moved_ms;
    return bytes * 1000 / (uint64_t)(time_ms > 0 ? time_ms : 1);
}

static uint64_t count_sending (pace_socket_t *self, const struct tcp_info *info, int64_t now_ms)
{
    int64_t time_ms = now_ms - self->measured_ms;
    uint64_t us = info->tcpi_busy_time - self->sending_us;
    uint64_t percent = us / 10 / (uint64_t)(time_ms > 0 ? time_ms : 1);
    self->sending_us = info->tcpi_busy_time;
    return percent < 100 ? percent : 100;
}

void pace_socket_note_queue (pace_socket_t *self, int64_t queue_us, int64_t now_ms)
{
    self->queue_us = (uint64_t)queue_us;
    self->queue_until_ms = now_ms + QUEUE_MS;
}

/*  To send more slowly does not shorten a queue on the way back. */
static uint64_t find_round_trip (const pace_socket_t *self, const struct tcp_info *info,
                                 int64_t now_ms)
{
    const uint64_t own_us = info->tcpi_min_rtt + self->queue_us;
    return now_ms < self->queue_until_ms && own_us < info->tcpi_rtt ? own_us : info->tcpi_rtt;
}

/*  A router with a deep queue takes all that a flow may have on its way. Then nothing waits in the
    socket. */
static bool waits_for_network (const struct tcp_info *info, const pace_sample_t *sample)
{
    const bool has_queue = sample->round_trip_us > 2 * sample->base_us + PACE_QUEUE_US_MAX / 2;
    return (sample->full && !info->tcpi_delivery_rate_app_limited) || (sample->busy && has_queue);
}

bool pace_socket_measure (pace_socket_t *self, int64_t now_ms)
{
    pace_sample_t *sample = &self->sample;
    struct tcp_info info = {0};
    socklen_t size = sizeof info;
    if (pace_socket_id (self->fd) != sample->id)
        return false;
    *sample = (pace_sample_t){.id = sample->id,
                              .peer = sample->peer,
                              .kind = sample->kind,
                              .loopback = sample->loopback,
                              .address = sample->address};
    if (sample->loopback || getsockopt (self->fd, IPPROTO_TCP, TCP_INFO, &info, &size) == -1 ||
        info.tcpi_min_rtt == UINT32_MAX)
        return true;
    if (!self->far && info.tcpi_min_rtt >= PACE_FAR_US && sample->kind != PACE_CONTROL)
        self->far = pace_socket_use_bbr (self->fd);
    bool held = info.tcpi_rwnd_limited != self->receiver_us;
    self->receiver_us = info.tcpi_rwnd_limited;
    self->sent =
        info.tcpi_bytes_sent ? info.tcpi_bytes_sent : info.tcpi_bytes_acked; /* Linux < 4.19 */
    sample->base_us = info.tcpi_min_rtt;
    sample->sending_percent = count_sending (self, &info, now_ms);
    sample->bytes_per_s = count_arrived (self, &info, now_ms);
    /*  After a break the kernel's figures tell of the break. TCP begins slowly by itself. */
    if (info.tcpi_ca_state == TCP_CA_Loss)
        self->broken_ms = now_ms;
    if (now_ms - self->broken_ms < BREAK_MS)
        return true;
    sample->round_trip_us = sample->bytes_per_s ? find_round_trip (self, &info, now_ms) : 0;
    /*  A receiver that reads nothing leaves data in the socket, but needs no bandwidth. */
    sample->full = info.tcpi_notsent_bytes && (info.tcpi_unacked || sample->bytes_per_s);
    sample->busy =
        sample->full || (uint64_t)info.tcpi_unacked * info.tcpi_snd_mss >= PACE_BUSY_BYTES;
    /*  The receiver of a tunnel is its host, which reads as fast as the rest of the path allows.
        Its window opens in large portions, so the time between them counts, too. */
    bool behind_host = held && sample->kind == PACE_TUNNEL;
    sample->delivery_rate = behind_host ? sample->bytes_per_s : info.tcpi_delivery_rate;
    sample->limited = behind_host ? info.tcpi_notsent_bytes && now_ms - self->moved_ms < TURN_MS
                                  : !held && waits_for_network (&info, sample);
    return true;
}

void pace_socket_limit (pace_socket_t *self, uint64_t limit)
{
    uint64_t value = limit ? limit : UINT64_MAX;
    if (limit != self->limit && pace_socket_id (self->fd) == self->sample.id)
        setsockopt (self->fd, SOL_SOCKET, SO_MAX_PACING_RATE, &value, sizeof value);
    self->limit = limit;
}
