/*  link_watch - finds from the traffic of jobs that the uplink of a site may have changed since its test

    While data waits for the network, the bytes that leave a site show what its uplink carries, or what its peers
    take. Only a test can tell which. So two low rates in a row ask for a *check*: a test beside the job. The first
    rate may include bytes from before the change. A link that a check has found slow is checked again until it has
    recovered. The pause between checks doubles.

    Pure. Rates are in bytes a second.
*/
#pragma once

#include "actors/protocol/messages/traffic.h"

enum {
    LINK_WATCH_WAIT_MS = 5000,   /* for which data must have waited to show a rate */
    LINK_WATCH_PAUSE_MS = 60000, /* after the first check */
    LINK_WATCH_DOUBLINGS_MAX = 4
};

/*  All zero: nothing is known. */
typedef struct {
    double bytes, waited_ns; /* since the last rate */
    int64_t counted_ns;      /* waits before this time are counted */
    uint64_t rate;           /* the last one; 0: none since the last check */
    uint64_t earlier_rate;   /* the one before; 0: none */
    uint64_t former_uplink;  /* before a check has lowered it; 0: none has, or it has recovered */
    unsigned checks;         /* since the last one that has changed the uplink */
    int64_t pause_end_ns;
} link_watch_t;

/*  Takes the report of any worker of the site. */
void link_watch_take (link_watch_t *self, const site_traffic_t *traffic, int64_t now_ns);
/*  Returns true if the site needs a check now. uplink is its tested rate. */
bool link_watch_is_due (const link_watch_t *self, uint64_t uplink, int64_t now_ns);
/*  Takes the rate that a check has found; 0: it has failed. Returns the uplink that counts from now on. A check shares
    the link with the job, so only a change by a factor of 2 counts. */
uint64_t link_watch_end_check (link_watch_t *self, uint64_t uplink, uint64_t found, int64_t now_ns);
