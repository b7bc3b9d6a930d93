/*  transfers - turns what workers have sent into rates of routes, and charges for jobs */
#include "actors/survey/transfers.h"

#include <math.h>
#include <stdio.h>

/*  Shorter transfers say more about the round trip than about the rate. */
enum { LIMITED_US_MIN = 200000, BURST_BYTES_MIN = 1 << 20 };

#define BYTES_MAX 1e15 /* in one report, and in a second: a worker may report anything */

/*  ---- rates ---------------------------------------------------------------------------------- */

static double divide (uint64_t bytes, uint64_t us)
{
    return us ? (double)bytes * 1e6 / (double)us : 0;
}

/*  The peers at one site share the path. Those whose data has not waited have used it too, so the rate
    is at least the mean of the whole report. */
static double find_limited_rate (const traffic_row_t *row)
{
    const byte_counts_t *counts = &row->counts;
    double peers = (double)row->limited_peers;
    double seconds = fmax (TRAFFIC_PERIOD_MS / 1e3, (double)counts->burst_us / 1e6 / peers);
    return fmax (divide (counts->limited_bytes, counts->limited_us) * peers,
                 traffic_charged (counts) / seconds);
}

/*  While data waits for the network, the path shows its rate. Any other transfer only shows that the
    path is not slower. */
static void note_rate (const char *from, const traffic_row_t *row, const survey_nodes_t *nodes,
                       routes_t *routes)
{
    const byte_counts_t *counts = &row->counts;
    bool limited = counts->limited_us >= LIMITED_US_MIN && row->limited_peers;
    if ((!limited && counts->burst_bytes < BURST_BYTES_MIN) ||
        !survey_nodes_find_site (nodes, from) || !survey_nodes_find_site (nodes, row->site))
        return;
    const site_path_t *stored = site_map_find_path (&nodes->map, from, row->site);
    route_t *route = routes_upsert (routes, from, row->site);
    if (!route)
        return;
    double known =
        (double)(route->bytes_per_s || !stored ? route->bytes_per_s : stored->bytes_per_s);
    double rate = fmax (known, divide (counts->burst_bytes, counts->burst_us));
    if (limited) {
        rate = find_limited_rate (row);
        rate = known > 0 ? (known + rate) / 2 : rate;
    }
    route->bytes_per_s = (uint64_t)fmin (rate, BYTES_MAX);
}

/*  ---- charges -------------------------------------------------------------------------------- */

static void add_charge (charges_t *charges, const char *job_id, const char *site, uint64_t bytes)
{
    size_t i = 0;
    while (i < charges->count && (strcmp (charges->items[i].job_id, job_id) != 0 ||
                                  strcmp (charges->items[i].site, site) != 0))
        i++;
    if (i == TRANSFERS_WAITING_MAX)
        return;
    array_extend (charges, i + 1);
    charge_t *charge = &charges->items[i];
    snprintf (charge->job_id, sizeof (charge->job_id), "%s", job_id);
    snprintf (charge->site, sizeof (charge->site), "%s", site);
    charge->bytes += bytes;
}

void transfers_take (transfers_t *self, const site_traffic_t *traffic, const survey_nodes_t *nodes,
                     routes_t *routes)
{
    for (size_t i = 0; i < traffic->rows.count; i++) {
        const traffic_row_t *row = &traffic->rows.items[i];
        uint64_t bytes = (uint64_t)fmin (traffic_charged (&row->counts), BYTES_MAX);
        note_rate (traffic->site, row, nodes, routes);
        if (bytes && *row->job_id && *row->site && strcmp (row->site, traffic->site) != 0)
            add_charge (&self->waiting, row->job_id, traffic->site, bytes);
    }
}

static void take_waiting (transfers_t *self, context_t *ctx, uint64_t applied)
{
    const charges_t empty = self->sent;
    self->sent = self->waiting;
    self->waiting = empty;
    for (size_t i = TRANSFERS_CHARGES_MAX; i < self->sent.count; i++)
        *array_add (&self->waiting) = self->sent.items[i];
    self->sent.count -= self->waiting.count;
    if (!self->once.client)
        self->once.client = context_random (ctx) | 1;
    self->once.sequence++;
    self->once.after = applied;
}

void transfers_charge (transfers_t *self, context_t *ctx, uint64_t applied)
{
    if (self->proposal || context_now (ctx) < self->due_ns ||
        (!self->sent.count && !self->waiting.count))
        return;
    if (!self->sent.count)
        take_waiting (self, ctx, applied);
    traffic_charge_t *charges = memory_new (self->sent.count * sizeof (*charges));
    for (size_t i = 0; i < self->sent.count; i++) {
        const charge_t *charge = &self->sent.items[i];
        charges[i] = (traffic_charge_t){charge->job_id, charge->site, charge->bytes};
    }
    charge_traffic_t command = {{charges, self->sent.count}};
    self->proposal = command_propose_once (ctx, &charge_traffic_record, &command, &self->once);
    if (self->sent.count < TRANSFERS_CHARGES_MAX || !self->waiting.count)
        self->due_ns = context_now (ctx) + MS_TO_NS (TRANSFERS_PERIOD_MS);
    free (charges);
}

bool transfers_take_reply (transfers_t *self, const message_t *reply)
{
    enum {
        TRIES_MAX = 20
    }; /* the ledger answers NEXUS_DEADLINE for ever if a request is too old */
    const failure_t *failure = message_body (reply, failure);
    if (reply->correlation != self->proposal)
        return false;
    self->proposal = 0;
    if (failure && (failure->code == NEXUS_UNAVAILABLE ||
                    (failure->code == NEXUS_DEADLINE && ++self->tries < TRIES_MAX)))
        return true;
    self->sent.count = 0;
    self->tries = 0;
    return true;
}

void transfers_clear (transfers_t *self)
{
    array_free (&self->waiting);
    array_free (&self->sent);
}
