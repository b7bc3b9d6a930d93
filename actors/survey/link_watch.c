/*  link_watch - finds from the traffic of jobs that the uplink of a site may have changed since its test */
#include "actors/survey/link_watch.h"

#include "runtime/behaviour.h"

#include <math.h>
#include <string.h>

#define RATE_MAX 1e15 /* a worker may report anything */

void link_watch_take (link_watch_t *self, const site_traffic_t *traffic, int64_t now_ns)
{
    double waited_ns = 0;
    for (size_t i = 0; i < traffic->rows.count; i++) {
        const traffic_row_t *row = &traffic->rows.items[i];
        if (strcmp (row->site, traffic->site) == 0)
            continue;
        self->bytes += (double)row->counts.sent;
        if (row->limited_peers)
            waited_ns =
                fmax (waited_ns, 1e3 * (double)row->counts.limited_us / (double)row->limited_peers);
    }
    /*  The workers of a site wait at the same time, so all their reports together count one period at most. */
    if (self->counted_ns < now_ns - MS_TO_NS (TRAFFIC_PERIOD_MS))
        self->counted_ns = now_ns - MS_TO_NS (TRAFFIC_PERIOD_MS);
    waited_ns = fmin (waited_ns, (double)(now_ns - self->counted_ns));
    self->counted_ns += (int64_t)waited_ns;
    self->waited_ns += waited_ns;
    if (self->waited_ns < (double)MS_TO_NS (LINK_WATCH_WAIT_MS))
        return;
    self->earlier_rate = self->rate;
    self->rate = (uint64_t)fmin (1 + 1e9 * self->bytes / self->waited_ns, RATE_MAX);
    self->bytes = self->waited_ns = 0;
}

bool link_watch_is_due (const link_watch_t *self, uint64_t uplink, int64_t now_ns)
{
    const bool is_low =
        self->earlier_rate && self->earlier_rate < uplink / 3 && self->rate < uplink / 3;
    return now_ns >= self->pause_end_ns && (self->former_uplink || is_low);
}

uint64_t link_watch_end_check (link_watch_t *self, uint64_t uplink, uint64_t found, int64_t now_ns)
{
    const uint64_t reached = found > self->rate ? found : self->rate;
    const bool has_changed = found && (reached < uplink / 2 || found / 2 > uplink);
    if (has_changed) {
        const uint64_t former = self->former_uplink ? self->former_uplink : uplink;
        self->former_uplink = reached < former / 2 ? former : 0;
        self->checks = 0;
    }
    self->pause_end_ns = now_ns + (MS_TO_NS (LINK_WATCH_PAUSE_MS) << self->checks);
    self->checks += self->checks < LINK_WATCH_DOUBLINGS_MAX;
    self->rate = self->earlier_rate = 0;
    return has_changed ? reached : uplink;
}
