/*  liveness - how long a worker may send nothing before it is lost */
#include "actors/registry/liveness.h"

#define MS INT64_C (1000000)

enum {
    WORKERS_FEW = 1000,
    HEARTBEATS_PER_S = 2000, /* of all workers: what so few send by default */
    INTERVAL_MS_MAX = 4000   /* two of them stay below the times of stalls.c */
};

static int64_t larger (int64_t a, int64_t b)
{
    return a > b ? a : b;
}

static int64_t smaller (int64_t a, int64_t b)
{
    return a < b ? a : b;
}

int64_t liveness_interval_ms (size_t workers, const liveness_bounds_t *bounds)
{
    int64_t most_ms = smaller (INTERVAL_MS_MAX, bounds->max_ms / 2 / LIVENESS_INTERVALS);
    return workers > WORKERS_FEW ? smaller ((int64_t)workers * 1000 / HEARTBEATS_PER_S, most_ms)
                                 : 0;
}

int64_t liveness_limit_ns (const liveness_t *self, const liveness_bounds_t *bounds)
{
    int64_t wanted = LIVENESS_INTERVALS * self->interval_ns + LIVENESS_DELAYS * self->delay_ns;
    return larger (smaller (wanted, bounds->max_ms * MS), bounds->min_ms * MS);
}

void liveness_record_report (liveness_t *self, int64_t now_ns, int64_t interval_ns, int64_t trip_ns,
                             const liveness_bounds_t *bounds)
{
    /*  An outage longer than the limit says nothing about the link's usual delays. */
    int64_t most = liveness_limit_ns (self, bounds);
    int64_t late = self->last_contact_ns && !self->pause_ns
                       ? now_ns - self->last_contact_ns - self->interval_ns
                       : 0;
    int64_t delay = smaller (larger (late, trip_ns), most);
    self->delay_ns = larger (delay, self->delay_ns - self->delay_ns / LIVENESS_FADE);
    self->interval_ns = smaller (interval_ns, bounds->max_ms * MS);
    if (trip_ns > 0)
        self->trip_ns = trip_ns;
    self->last_contact_ns = now_ns;
    self->broken_ns = self->pause_ns = 0;
}

void liveness_record_pause (liveness_t *self, int64_t pause_ns)
{
    self->pause_ns = pause_ns;
}

void liveness_record_restart (liveness_t *self)
{
    self->last_contact_ns = 0;
}

void liveness_record_connection (liveness_t *self, int64_t now_ns, bool up)
{
    self->broken_ns = up ? 0 : now_ns;
}

/*  Returns the shorter limit of a worker whose connection broke: the time that it needs to
    reconnect. */
static int64_t broken_limit_ns (const liveness_t *self, int64_t limit)
{
    int64_t redial = LIVENESS_REDIAL_MS * MS + LIVENESS_REDIAL_TRIPS * self->trip_ns;
    return smaller (larger (limit / 3, redial), limit);
}

bool liveness_is_lost (const liveness_t *self, int64_t now_ns, int64_t since_ns,
                       const liveness_bounds_t *bounds)
{
    int64_t limit = liveness_limit_ns (self, bounds);
    int64_t silence = now_ns - larger (self->last_contact_ns, since_ns);
    int64_t broken = broken_limit_ns (self, limit);
    if (silence < self->pause_ns)
        return false;
    return silence > limit ||
           (self->broken_ns && silence > broken && now_ns - self->broken_ns > broken);
}

bool liveness_is_late (const liveness_t *self, int64_t now_ns, int64_t since_ns,
                       const liveness_bounds_t *bounds)
{
    int64_t silence = now_ns - larger (self->last_contact_ns, since_ns);
    if (silence < self->pause_ns)
        return false;
    return self->broken_ns || silence > larger (2 * self->interval_ns, bounds->min_ms * MS / 2);
}
