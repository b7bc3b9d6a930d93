/*  tunnel_shares - shares the bandwidth of a host of tunnels between jobs */
#include "transport/door/tunnel_shares.h"

#include <stdio.h>

#define SECOND_NS  INT64_C (1000000000)
#define BUCKET_NS  (SECOND_NS / 10)
#define LIMITED_NS (10 * SECOND_NS) /* longer than the pause between most rounds of a training */

tunnel_share_t *tunnel_shares_join (tunnel_shares_t *self, const char *job_id)
{
    size_t i = 0;
    while (i < self->jobs.count && strcmp (self->jobs.items[i]->job_id, job_id) != 0)
        i++;
    if (i == self->jobs.count) {
        tunnel_share_t *share = memory_new (sizeof *share);
        snprintf (share->job_id, sizeof share->job_id, "%s", job_id);
        *array_add (&self->jobs) = share;
    }
    self->jobs.items[i]->tunnels++;
    return self->jobs.items[i];
}

void tunnel_shares_leave (tunnel_shares_t *self, tunnel_share_t *share)
{
    if (--share->tunnels)
        return;
    size_t i = 0;
    while (self->jobs.items[i] != share)
        i++;
    array_remove (&self->jobs, i);
    free (share);
    if (!self->jobs.count)
        array_free (&self->jobs);
}

static int64_t bucket_size (const tunnel_shares_t *self)
{
    return (int64_t)self->bytes_per_s / (SECOND_NS / BUCKET_NS) + 1;
}

static size_t weigh (const tunnel_share_t *share)
{
    return share->gives_way ? 1 : 4;
}

static size_t count_unfilled (const tunnel_shares_t *self)
{
    size_t count = 0;
    for (size_t i = 0; i < self->jobs.count; i++)
        if (self->jobs.items[i]->allowance < bucket_size (self))
            count += weigh (self->jobs.items[i]);
    return count;
}

static void give_each (tunnel_shares_t *self, int64_t bytes)
{
    for (size_t i = 0; i < self->jobs.count; i++) {
        tunnel_share_t *share = self->jobs.items[i];
        int64_t room = bucket_size (self) - share->allowance;
        int64_t due = bytes * (int64_t)weigh (share), given = room < due ? room : due;
        share->allowance += given;
        self->credit -= (double)given;
    }
}

bool tunnel_shares_fill (tunnel_shares_t *self, int64_t now_ns)
{
    int64_t passed_ns = now_ns - self->filled_ns < BUCKET_NS ? now_ns - self->filled_ns : BUCKET_NS;
    self->filled_ns = now_ns;
    self->credit += (double)self->bytes_per_s * (double)passed_ns / (double)SECOND_NS;
    for (size_t i = 0; i < self->jobs.count; i++)
        if (self->jobs.items[i]->allowance <= 0)
            self->jobs.items[i]->empty_ns += passed_ns;
    size_t unfilled;
    while ((unfilled = count_unfilled (self)) && self->credit >= (double)unfilled)
        give_each (self, (int64_t)(self->credit / (double)unfilled));
    if (!unfilled)
        self->credit = 0;
    return unfilled != 0;
}

void tunnel_shares_measure (tunnel_shares_t *self, int64_t now_ns)
{
    int64_t passed_ns = now_ns - self->measured_ns;
    self->measured_ns = now_ns;
    for (size_t i = 0; i < self->jobs.count && passed_ns > 0; i++) {
        tunnel_share_t *share = self->jobs.items[i];
        double rate = (double)share->bytes * (double)SECOND_NS / (double)passed_ns;
        share->bytes_per_s += (rate - share->bytes_per_s) / (share->bytes_per_s > 0 ? 4 : 1);
        if (share->empty_ns > passed_ns / 10)
            share->limited_until_ns = now_ns + LIMITED_NS;
        share->bytes = 0;
        share->empty_ns = 0;
    }
}

bool tunnel_share_is_limited (const tunnel_share_t *self, int64_t now_ns)
{
    return now_ns < self->limited_until_ns;
}
