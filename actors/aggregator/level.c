/*  level - which ranks are summed together */
#include "actors/aggregator/level.h"

#include "runtime/fnv.h"
#include "runtime/key_table.h"
#include "runtime/memory.h"

#include <endian.h>
#include <stdlib.h>

/*  A worker of the job. */
typedef struct {
    const group_host_t *host;
    size_t ranks;
    size_t site;                 /* the first worker of its site */
    size_t numbers[RELAY_KINDS]; /* of its relays as members, during level_list_members */
    /*  Of the first worker of a site: */
    size_t busy;  /* workers of the site that run ranks */
    size_t site_ranks;
    size_t first; /* in level_t.candidates */
    size_t count; /* how many there are */
} host_place_t;

/*  A relay, with the index of its worker. */
typedef struct {
    relay_kind_t kind;
    size_t worker;
} stop_t;

struct level {
    const group_view_t *view;
    host_place_t *workers; /* as view->hosts */
    size_t *places;        /* by rank: its worker; or LEVEL_NONE */
    size_t *shard_places;  /* by part: the worker of the copy in use; or LEVEL_NONE */
    size_t *candidates;    /* workers that can run the relay of their site, by site */
    size_t busy_sites;     /* that run ranks */
};

/*  ---- copies of shards ----------------------------------------------------------------------- */

size_t level_copy_in_use (const group_view_t *view, size_t part)
{
    size_t parts = view->aggregation.shards;
    size_t used = SIZE_MAX;
    for (size_t i = part; i < view->shards.count; i += parts) {
        const group_shard_t *copy = &view->shards.items[i];
        if (copy->ready && !record_key_is_zero (&copy->node) && (used == SIZE_MAX || copy->preferred))
            used = i;
    }
    return used == SIZE_MAX ? part : used;
}

size_t level_other_copy (const group_view_t *view, size_t shard)
{
    size_t parts = view->aggregation.shards;
    size_t other = shard < parts ? shard + parts : shard - parts;
    return other < view->shards.count ? other : shard;
}

/*  ---- where the ranks run -------------------------------------------------------------------- */

/*  Others reach the relay of a worker at its data lane. */
static bool has_lane (const host_place_t *worker)
{
    return worker->host->endpoint && *worker->host->endpoint;
}

static size_t find_site (const level_t *self, size_t worker)
{
    const char *site = self->workers[worker].host->site;
    for (size_t i = 0; i < worker; i++)
        if (self->workers[i].site == i &&
            strcmp (self->workers[i].host->site ? self->workers[i].host->site : "",
                    site ? site : "") == 0)
            return i;
    return worker;
}

static void list_candidates (level_t *self)
{
    size_t count = 0;
    for (size_t site = 0; site < self->view->hosts.count; site++) {
        self->workers[site].first = count;
        for (size_t i = site; self->workers[site].site == site && i < self->view->hosts.count; i++)
            if (self->workers[i].site == site && self->workers[i].ranks &&
                has_lane (&self->workers[i]))
                self->candidates[count++] = i;
        self->workers[site].count = count - self->workers[site].first;
    }
}

static void place_ranks (level_t *self)
{
    key_table_t table = {0};
    for (size_t i = 0; i < self->view->hosts.count; i++)
        if (!key_table_find (&table, &self->workers[i].host->node))
            key_table_add (&table, &self->workers[i].host->node, &self->workers[i]);
    for (size_t rank = 0; rank < self->view->members.count; rank++) {
        const record_key_t *node = &self->view->members.items[rank].node;
        host_place_t *worker = record_key_is_zero (node) ? NULL : key_table_find (&table, node);
        self->places[rank] = worker ? (size_t)(worker - self->workers) : LEVEL_NONE;
        if (worker && !worker->ranks++ && !self->workers[worker->site].busy++)
            self->busy_sites++;
        if (worker)
            self->workers[worker->site].site_ranks++;
    }
    for (size_t part = 0; part < self->view->aggregation.shards; part++) {
        const size_t shard = level_copy_in_use (self->view, part);
        const host_place_t *worker =
            shard < self->view->shards.count
                ? key_table_find (&table, &self->view->shards.items[shard].node)
                : NULL;
        self->shard_places[part] = worker ? (size_t)(worker - self->workers) : LEVEL_NONE;
    }
    key_table_free (&table);
}

level_t *level_new (const group_view_t *view)
{
    level_t *self = memory_new (sizeof (*self));
    self->view = view;
    self->workers = memory_new ((view->hosts.count + 1) * sizeof (*self->workers));
    self->places = memory_new ((view->members.count + 1) * sizeof (*self->places));
    self->shard_places = memory_new ((view->aggregation.shards + 1) * sizeof (*self->shard_places));
    self->candidates = memory_new ((view->hosts.count + 1) * sizeof (*self->candidates));
    for (size_t i = 0; i < view->hosts.count; i++) {
        self->workers[i].host = &view->hosts.items[i];
        self->workers[i].site = find_site (self, i);
    }
    place_ranks (self);
    list_candidates (self);
    return self;
}

void level_destroy (level_t **self_p)
{
    level_t *self = *self_p;
    *self_p = NULL;
    if (!self)
        return;
    free (self->workers);
    free (self->places);
    free (self->shard_places);
    free (self->candidates);
    free (self);
}

/*  ---- relays --------------------------------------------------------------------------------- */

/*  Returns the worker with the relay of this worker's site, or LEVEL_NONE. The parts are shared out
    among the workers. */
static size_t find_site_relay (const level_t *self, size_t part, size_t worker)
{
    const host_place_t *site = &self->workers[self->workers[worker].site];
    if (self->busy_sites < 2 || site->busy < 2 || !site->count)
        return LEVEL_NONE;
    return self->candidates[site->first + part % site->count];
}

/*  Returns the next stop on the way to the shard. */
static stop_t find_above (const level_t *self, size_t part, stop_t from)
{
    const aggregation_t *with = &self->view->aggregation;
    const stop_t shard = {RELAY_NONE, LEVEL_NONE};
    if (from.worker == LEVEL_NONE || with->exact || with->quorum || self->view->min_ranks)
        return shard;
    const host_place_t *worker = &self->workers[from.worker];
    if (from.kind == RELAY_NONE && worker->ranks > 1 && has_lane (worker))
        return (stop_t){RELAY_OF_WORKER, from.worker};
    size_t site =
        from.kind == RELAY_OF_SITE ? LEVEL_NONE : find_site_relay (self, part, from.worker);
    return site == LEVEL_NONE ? shard : (stop_t){RELAY_OF_SITE, site};
}

static stop_t find_collector (const level_t *self, size_t part, size_t worker)
{
    const stop_t none = {RELAY_NONE, LEVEL_NONE};
    if (!self->view->min_ranks || self->view->aggregation.exact || worker == LEVEL_NONE ||
        self->shard_places[part] == LEVEL_NONE)
        return none;
    const host_place_t *shard = &self->workers[self->shard_places[part]];
    const host_place_t *site = &self->workers[self->workers[worker].site];
    if (site->site_ranks < 2 || !site->count || site->site == shard->site)
        return none;
    return (stop_t){RELAY_OF_SITE, self->candidates[site->first + part % site->count]};
}

static stop_t find_stop (const level_t *self, const relay_t *relay)
{
    size_t worker = LEVEL_NONE;
    for (size_t i = 0; relay->kind && i < self->view->hosts.count && worker == LEVEL_NONE; i++)
        if (record_key_equal (&self->workers[i].host->node, &relay->worker))
            worker = i;
    return (stop_t){relay->kind, worker};
}

static relay_t describe (const level_t *self, stop_t stop)
{
    return stop.kind ? (relay_t){stop.kind, self->workers[stop.worker].host->node} : (relay_t){0};
}

bool level_has_relay (const level_t *self, size_t part, const relay_t *relay)
{
    stop_t stop = find_stop (self, relay);
    if (stop.worker == LEVEL_NONE)
        return false;
    relay_kind_t below = stop.kind == RELAY_OF_SITE ? RELAY_OF_WORKER : RELAY_NONE;
    stop_t found = self->view->min_ranks ? find_collector (self, part, stop.worker)
                                         : find_above (self, part, (stop_t){below, stop.worker});
    return found.kind == stop.kind && found.worker == stop.worker;
}

relay_t level_above_rank (const level_t *self, size_t part, size_t rank)
{
    return describe (self, find_above (self, part, (stop_t){RELAY_NONE, self->places[rank]}));
}

relay_t level_above_relay (const level_t *self, size_t part, const relay_t *relay)
{
    return describe (self, find_above (self, part, find_stop (self, relay)));
}

relay_t level_find_collector (const level_t *self, size_t part, size_t rank)
{
    return describe (self, find_collector (self, part, self->places[rank]));
}

/*  ---- members -------------------------------------------------------------------------------- */

/*  Gives the same hash on machines of either byte order. */
static uint64_t mix (uint64_t hash, uint64_t value)
{
    value = htole64 (value);
    return fnv_add (hash, &value, sizeof (value));
}

static void add_rank (const level_t *self, size_t rank, stop_t from, member_t *member)
{
    const group_member_t *added = &self->view->members.items[rank];
    if (!member->exists) {
        member->exists = member->done = true;
        member->relay = from.kind;
        member->node = from.kind ? self->workers[from.worker].host->node : added->node;
        member->key = from.kind ? member->node : added->key;
        member->incarnation = FNV_EMPTY;
    }
    member->done &= added->done;
    member->incarnation = mix (mix (member->incarnation, rank), added->attempt);
}

void level_list_members (const level_t *self, size_t part, const relay_t *relay, member_t *members)
{
    stop_t to = find_stop (self, relay);
    memset (members, 0, self->view->members.count * sizeof (*members));
    for (size_t i = 0; i < self->view->hosts.count; i++)
        for (size_t kind = 0; kind < RELAY_KINDS; kind++)
            self->workers[i].numbers[kind] = LEVEL_NONE;
    for (size_t rank = 0; rank < self->view->members.count; rank++) {
        stop_t from = {RELAY_NONE, self->places[rank]};
        const stop_t collector = find_collector (self, part, from.worker);
        stop_t above = to.kind && collector.kind ? collector : find_above (self, part, from);
        while (above.kind && !(above.kind == to.kind && above.worker == to.worker)) {
            from = above;
            above = find_above (self, part, from);
        }
        members[rank].included_by = LEVEL_NONE;
        if (above.kind != to.kind)
            continue;
        size_t number = rank;
        if (from.kind && self->workers[from.worker].numbers[from.kind] != LEVEL_NONE)
            number = self->workers[from.worker].numbers[from.kind];
        else if (from.kind)
            self->workers[from.worker].numbers[from.kind] = rank;
        members[rank].included_by = number;
        add_rank (self, rank, from, &members[number]);
        if (!to.kind)
            members[number].collector = describe (self, collector).worker;
    }
}
