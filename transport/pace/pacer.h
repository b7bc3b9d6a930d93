/*  pacer - the actor that limits what a worker sends over slow links

    It measures all connections that leave the machine, and sets their rates (pace.h). A rank has
    connections of its own, so its pacer sends the measurements to that of its worker, and sets the
    rates that come back. If none come, it decides by itself.

    Where the kernel allows BBR, a connection over a distance uses it: it keeps its speed when
    packets are lost.

    It also counts what each socket has sent, and passes that to the worker's "meter", together with
    what links have counted (tally.h).

    The lane starts the pacer, and links tell it about their connections, also about bridged ones.
    An actor that opens the end of a tunnel tells it about the outer socket:

        pacer_watch (ctx, outer_fd, &peer_key, PACE_TUNNEL);
*/
#pragma once

#include "runtime/behaviour.h"
#include "transport/pace/tally.h"

/*  The arguments of pacer_behaviour. */
typedef struct {
    address_t lane;      /* gets a link_load every 2 s */
    record_key_t worker; /* in a rank: the key of its worker; else zero */
} pacer_args_t;

extern const behaviour_t pacer_behaviour; /* "pacer" */

enum {
    PACE_FAR_US = 2000,        /* no round trip within a site takes that long */
    PACE_BUSY_BYTES = 32 << 10 /* on their way: more than small messages */
};

/*  What a connection carries. */
#define PACE_KINDS(E)                                                              \
    E (PACE_TENSORS, "tensors")                                                    \
    E (PACE_TUNNEL, "tunnel") /* tensors, which another socket or process reads */ \
    E (PACE_FILES, "files")   /* checkpoints and outputs */                        \
    E (PACE_LOGS, "logs")                                                          \
    E (PACE_CONTROL, "control") /* is measured, but never limited */
RECORD_ENUM (pace_kind, PACE_KINDS)

/*  Paces a connected TCP socket until it is closed. The caller keeps the descriptor, and may close
    it at any time. peer is the node at the far end of the path, not the host of a tunnel. A socket
    may be named more than once. Call it only in a process that has a lane: not on a master. */
void pacer_watch (context_t *ctx, int fd, const record_key_t *peer, pace_kind_t kind);
/*  Does the same for an end of a tunnel that this worker hosts for a job. */
void pacer_watch_hosted (context_t *ctx, int fd, const record_key_t *peer, const char *job_id);
/*  Says how long a packet has just waited on its way to the peer. For a second, the pacer takes the
    rest of a longer round trip for a queue on the way back. */
void pacer_note_queue (context_t *ctx, const record_key_t *peer, int64_t queue_us);
/*  Sends the rows of a link's tally to the pacer, and clears it. */
void pacer_take_tally (context_t *ctx, tally_t *tally);

/* clang-format off */

/*  What pacer_watch sends to the local "pacer". */
#define PACE_WATCH(F) \
    F (UINT, fd, _, .doc = "The descriptor.") \
    F (UINT, cookie, _, .doc = "The kernel's number of its socket.") \
    F (KEY, peer, _, .doc = "The node at the far end.") \
    F (ENUM, kind, pace_kind, .doc = "What it carries.") \
    F (STRING, hosted_job, _, .since = 2, .max = 63, .doc = "The job for which this worker hosts the tunnel; empty: it is no such socket.")
RECORD_DECLARE (pace_watch, PACE_WATCH)

/*  What the kernel measured on a socket in one step. */
#define PACE_SAMPLE(F) \
    F (UINT, id, _, .doc = "The kernel's number of the socket.") \
    F (KEY, peer, _, .doc = "The node at the far end.") \
    F (ENUM, kind, pace_kind, .doc = "What it carries.") \
    F (BOOL, loopback, _, .doc = "It ends on this machine, perhaps at a tunnel. Nothing was measured.") \
    F (UINT, round_trip_us, _, .max = 4294967295, .unit = "us", .doc = "Smoothed; 0: no data has arrived.") \
    F (UINT, base_us, _, .max = 4294967295, .unit = "us", .doc = "The shortest round trip.") \
    F (UINT, bytes_per_s, _, .max = 1e12, .unit = "bytes", .doc = "What has arrived, each second.") \
    F (UINT, delivery_rate, _, .max = 1e12, .unit = "bytes", .doc = "The same in the last round trip.") \
    F (BOOL, busy, _, .doc = "Much data waits, or is on its way.") \
    F (BOOL, full, _, .doc = "Data waits in the socket.") \
    F (BOOL, limited, _, .doc = "It waits for the network, not for the receiver.") \
    F (UINT, sending_percent, _, .max = 100, .doc = "The part of the time in which data waited or was on its way.") \
    F (UINT, address, _, .since = 2, .doc = "A hash of the address at its other end; 0: not known.")
RECORD_DECLARE (pace_sample, PACE_SAMPLE)

/*  From the pacer of a rank to that of its worker: in each step while data moves, else every 2 s. */
#define PACE_REPORT(F) \
    F (RECORDS, samples, pace_sample, .max = 4096, .doc = "Of its sockets.") \
    F (RECORDS, rows, tally_row, .since = 2, .max = 4096, .doc = "What it has sent since its last report.")
RECORD_DECLARE (pace_report, PACE_REPORT)

/*  The answer. */
#define PACE_RATE(F) \
    F (UINT, id, _, .doc = "The socket.") \
    F (UINT, bytes_per_s, _, .unit = "bytes", .doc = "Its limit; 0: none.")
RECORD_DECLARE (pace_rate, PACE_RATE)
#define PACE_RATES(F) \
    F (RECORDS, rates, pace_rate, .max = 4096, .doc = "In the order of the report.") \
    F (UINT, carries, _, .unit = "bytes", .doc = "What the worker's slow connections can carry each second; 0: the rank uses none.") \
    F (UINT, sent, _, .unit = "bytes", .doc = "What they have carried, each second.")
RECORD_DECLARE (pace_rates, PACE_RATES)

/*  From the pacer of a worker to its "agent" and its "logs", every 2 s if something has changed. */
#define PACE_TRAFFIC(F) \
    F (UINT, files, _, .unit = "bytes", .doc = "Checkpoints and outputs that went to the masters, each second.") \
    F (UINT, logs, _, .unit = "bytes", .doc = "The same for logs.") \
    F (UINT, limit, _, .unit = "bytes", .doc = "The rate on which both together can count; 0: no limit is known.")
RECORD_DECLARE (pace_traffic, PACE_TRAFFIC)

/* clang-format on */
