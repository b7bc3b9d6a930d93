/*  tunnel_shares - shares the bandwidth of a host of tunnels between jobs

    Each job has a token bucket: the allowance of its bridges (bridge.h). The bandwidth is divided
    equally between the buckets that are not full, so what one job does not use goes to the others.
    Sessions together count as a quarter of a job. A bucket holds 100 ms of the whole bandwidth.

    No I/O. For one thread.
*/
#pragma once

#include "runtime/array.h"

#include <stdbool.h>
#include <stdint.h>

typedef struct {
    char job_id[64];
    size_t tunnels;
    bool gives_way;     /* it is that of sessions; the host sets this */
    int64_t allowance;  /* bytes */
    uint64_t bytes;     /* forwarded since the last tunnel_shares_measure; the host adds to it */
    double bytes_per_s; /* a moving average */
    int64_t empty_ns;   /* for how long the bucket was empty, since the last measurement */
    int64_t limited_until_ns;
} tunnel_share_t;

typedef struct {
    uint64_t bytes_per_s; /* 0: no limit */
    ARRAY (tunnel_share_t *) jobs;
    double credit; /* bytes that no bucket has got yet */
    int64_t filled_ns, measured_ns;
} tunnel_shares_t;

/*  Counts a tunnel of a job, and returns the job's share. It is valid until its last tunnel leaves. */
tunnel_share_t *tunnel_shares_join (tunnel_shares_t *self, const char *job_id);
void tunnel_shares_leave (tunnel_shares_t *self, tunnel_share_t *share);

/*  Fills the buckets for the time since the last call. Returns whether one of them is not full. */
bool tunnel_shares_fill (tunnel_shares_t *self, int64_t now_ns);
/*  Updates the rates. Call it about once a second. */
void tunnel_shares_measure (tunnel_shares_t *self, int64_t now_ns);
/*  Returns whether the job has waited for bandwidth for a tenth of one of the last ten seconds. */
bool tunnel_share_is_limited (const tunnel_share_t *self, int64_t now_ns);
