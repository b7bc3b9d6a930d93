/*  preview - says where a job would run, and why the other sites lose */
#include "actors/scheduler/preview.h"

#include "actors/protocol/rules/gpu_range.h"
#include "actors/scheduler/gang_limits.h"
#include "actors/scheduler/queue.h"
#include "actors/scheduler/rank_sites.h"
#include "runtime/record/units.h"

#include <math.h>

enum { WARNINGS_MAX = 4 };

typedef struct {
    const cluster_state_t *cluster;
    const cluster_job_t *job;
    const rank_sites_t *choice; /* NULL: the job has not come so far */
    planned_site_t *sites;      /* by site */
    planned_worker_t *workers;  /* by worker */
    size_t used_sites;          /* that get ranks */
    arena_t *arena;
    job_plan_t *plan;
} preview_t;

static const char *plural (uint64_t count)
{
    return count == 1 ? "" : "s";
}

/*  ---- what the job gets ----------------------------------------------------------------- */

static const cluster_worker_t *find_worker (const preview_t *self, const place_t *place)
{
    return cluster_find_worker (self->cluster, &place->worker);
}

static void count_ranks (preview_t *self, const place_job_t *places)
{
    const cluster_state_t *cluster = self->cluster;
    self->plan->ranks = places->tasks.count;
    for (size_t i = 0; i < places->tasks.count; i++) {
        const cluster_worker_t *worker = find_worker (self, &places->tasks.items[i]);
        const resources_t used = job_rank_resources (&self->job->job.spec, places->tasks.items[i].gpus);
        const double cost = site_map_find (&cluster->map, worker->worker.site)->price_hour *
                            site_share (&used, &worker->worker.resources);
        self->workers[worker - cluster->workers].ranks++;
        self->workers[worker - cluster->workers].gpus += used.gpus;
        self->used_sites += self->sites[worker->site].ranks++ == 0;
        self->sites[worker->site].cost_hour += cost;
        self->plan->cost_hour += cost;
    }
}

static void warn (preview_t *self, const char *text)
{
    self->plan->warnings.items[self->plan->warnings.count++] = text;
}

static void count_aggregators (preview_t *self, const place_job_t *places)
{
    const aggregation_t *aggregation = &self->job->job.spec.aggregation;
    const size_t parts = (size_t)aggregation->shards;
    size_t *first_sites = arena_alloc (self->arena, (parts + 1) * sizeof (*first_sites));
    size_t copies = 0, far_copies = 0, far_parts = 0;
    /*  All first copies are placed before the second ones. */
    for (size_t i = 0; first_sites && i < places->shards.count; i++) {
        const cluster_worker_t *worker = find_worker (self, &places->shards.items[i]);
        planned_worker_t *planned = &self->workers[worker - self->cluster->workers];
        const size_t index = (size_t)places->shards.items[i].number;
        if (index < parts) {
            planned->aggregators++;
            first_sites[index] = worker->site;
            far_parts += !self->sites[worker->site].ranks;
        } else {
            planned->copies++;
            copies++;
            far_copies += worker->site != first_sites[index - parts];
        }
    }
    if (far_parts)
        warn (self, self->used_sites > 1
                        ? "aggregators run at a site without ranks, because its link makes an "
                          "exchange faster, or the ranks' workers have no lane or would need tunnels"
                        : "aggregators run at a site without ranks, because the ranks' workers "
                          "have no lane or would need tunnels: all gradients travel there");
    if (far_copies)
        warn (self, "second copies of aggregators are at another site, so each update of the "
                    "parameters travels there: add a worker to the site of the first copies");
    else if (copies < parts && aggregation->replicas > 1)
        warn (self, "the aggregators get no second copy, because only one worker can host them: "
                    "add a worker, or the loss of that one costs the optimizer's state");
}

static void list_workers (preview_t *self)
{
    const cluster_state_t *cluster = self->cluster;
    job_plan_t *plan = self->plan;
    for (size_t site = 0; site < cluster->site_count; site++)
        for (size_t i = 0; i < cluster->sites[site].worker_count; i++) {
            const size_t index = cluster->sites[site].workers[i];
            planned_worker_t worker = self->workers[index];
            worker.name = cluster->workers[index].worker.name;
            worker.site = cluster->sites[site].name;
            if (worker.ranks || worker.aggregators || worker.copies)
                plan->workers.items[plan->workers.count++] = worker;
        }
}

/*  ---- why a site loses ------------------------------------------------------------------ */

static const char *show_value (const preview_t *self, site_rule_t rule, size_t site)
{
    const double value = self->choice->values[rule][site];
    const size_t room = self->choice->offers[site].room;
    if (rule == SITE_BY_LOAD)
        return arena_printf (self->arena, "%zu rank%s", room, plural (room));
    if (rule == SITE_BY_COST && !self->sites[site].priced)
        return "no price";
    if (rule == SITE_BY_COST)
        return arena_strdup (
            self->arena,
            figure_price (value * (double)(self->used_sites == 1 ? self->plan->ranks : 1)).text);
    const uint64_t uplink = site_map_find (&self->cluster->map, self->cluster->sites[site].name)->uplink;
    if (rule == SITE_BY_UPLINK && uplink)
        return arena_printf (self->arena, "%s/s", figure_bytes (uplink).text);
    if (rule == SITE_BY_UPLINK || isinf (value))
        return "not measured";
    return arena_printf (self->arena, "%.1f ms", fmax (value / 1000, 0.1));
}

static void explain_rule (const preview_t *self, size_t site)
{
    const job_spec_t *spec = &self->job->job.spec;
    const site_rule_t rule = self->choice->offers[site].lost_by;
    const size_t winner = self->choice->last;
    const char *name = self->cluster->sites[winner].name;
    const char *const texts[SITE_RULES][2] = {
        [SITE_BY_NEAR] = {"Near", arena_printf (self->arena, "farther from %s", spec->near)},
        [SITE_BY_UPLINK] = {"Uplink", "much slower uplink"},
        [SITE_BY_DISTANCE] = {"Distance", "farther from the job's other sites"},
        [SITE_BY_INSIDE] = {"Inside", "longer round trip between its workers"},
        [SITE_BY_MASTER] = {"Master", "farther from a master"},
        [SITE_BY_COST] = {"Cost", self->used_sites == 1 ? "costs more an hour"
                                                        : "each rank costs more an hour"},
        [SITE_BY_LOAD] = {"Load", spec->placement == PLACE_PACK ? "as good, but has more room"
                                                                : "as good, but has less room"},
        [SITE_BY_NAME] = {"Name"},
    };
    planned_site_t *planned = &self->sites[site];
    planned->reason = texts[rule][0];
    if (rule == SITE_BY_NAME)
        planned->message =
            arena_printf (self->arena, "as good as %s, whose name comes first", name);
    else if (rule == SITE_BY_NEAR && strcmp (name, spec->near) == 0)
        planned->message = arena_printf (self->arena, "%s itself has room", name);
    else
        planned->message =
            arena_printf (self->arena, "%s: %s, against %s at %s", texts[rule][1],
                          show_value (self, rule, site), show_value (self, rule, winner), name);
}

static void explain_room (const preview_t *self, size_t site, size_t wanted)
{
    planned_site_t *planned = &self->sites[site];
    const size_t most = gang_limits_count_at (self->cluster, self->job, site, false, wanted);
    const size_t room = (size_t)planned->room;
    const bool adds_site = self->used_sites > 1 && room;
    const bool is_busy = most > room && (most == wanted || self->used_sites > 1);
    planned->reason = is_busy ? "Busy" : "TooSmall";
    planned->message = arena_printf (self->arena, "%s %zu of %zu rank%s%s",
                                     is_busy ? "other jobs leave room for" : "its workers can hold",
                                     is_busy ? room : most, wanted, plural (wanted),
                                     adds_site ? ", so the job would need one more site" : "");
}

static bool has_active_worker (const cluster_state_t *cluster, size_t site)
{
    for (size_t i = 0; i < cluster->sites[site].worker_count; i++)
        if (cluster->workers[cluster->sites[site].workers[i]].worker.state == WORKER_ACTIVE)
            return true;
    return false;
}

static void explain_site (const preview_t *self, size_t site)
{
    const job_spec_t *spec = &self->job->job.spec;
    const size_t wanted = self->plan->starts ? (size_t)self->plan->ranks : self->job->needed;
    const site_offer_t *offer = self->choice ? &self->choice->offers[site] : NULL;
    planned_site_t *planned = &self->sites[site];
    if (offer)
        planned->cost_hour = offer->cost * (double)(offer->room < wanted ? offer->room : wanted);
    if (!job_matches (spec, planned->name, &spec->resources)) {
        planned->reason = "NotAllowed";
        planned->message = "the job's sites do not include it";
    } else if (!has_active_worker (self->cluster, site)) {
        planned->reason = "NoWorker";
        planned->message = "none of its workers is active";
    } else if (self->plan->starts && offer && offer->lost_by > SITE_BY_HOME)
        explain_rule (self, site);
    else if (planned->room < wanted)
        explain_room (self, site, wanted);
}

static void describe_site (const preview_t *self, size_t site)
{
    const site_map_t *map = &self->cluster->map;
    const char *name = self->cluster->sites[site].name, *near = self->job->job.spec.near;
    planned_site_t *planned = &self->sites[site];
    planned->name = name;
    planned->priced = site_map_find (map, name)->priced;
    planned->room = self->choice
                        ? self->choice->offers[site].room
                        : gang_limits_count_at (self->cluster, self->job, site, true, UINT32_MAX);
    planned->inside_ms = (double)site_map_path (map, name, name).round_trip_us / 1000;
    planned->master_ms = (double)site_map_nearest_master (map, name)->round_trip_us / 1000;
    if (*near && strcmp (name, near) != 0)
        planned->near_ms = (double)site_map_path (map, name, near).round_trip_us / 1000;
}

static void list_sites (preview_t *self, bool with_ranks)
{
    job_plan_t *plan = self->plan;
    for (size_t site = 0; site < self->cluster->site_count; site++) {
        if ((self->sites[site].ranks > 0) != with_ranks || plan->sites.count == JOB_PLAN_SITES_MAX)
            continue;
        if (!with_ranks)
            explain_site (self, site);
        plan->sites.items[plan->sites.count++] = self->sites[site];
    }
}

/*  ---- the whole ------------------------------------------------------------------------- */

static void check_prices (preview_t *self)
{
    const char *unpriced = NULL;
    for (size_t site = 0; !unpriced && site < self->cluster->site_count; site++)
        if (self->sites[site].ranks && !self->sites[site].priced)
            unpriced = self->sites[site].name;
    if (unpriced && self->job->job.spec.prefer == PREFER_CHEAP)
        warn (self, arena_printf (self->arena,
                                  "site %s has no price, so it counts as the cheapest: run nexus "
                                  "site set %s --price-hour PRICE",
                                  unpriced, unpriced));
}

static void describe (preview_t *self, const queue_decision_t *decision)
{
    self->plan->starts = decision->placed;
    for (size_t site = 0; site < self->cluster->site_count; site++)
        describe_site (self, site);
    if (decision->placed) {
        count_ranks (self, &decision->places);
        check_prices (self);
        if (self->used_sites > 1 && job_ranks_are_coupled (&self->job->job.spec))
            warn (self, arena_printf (self->arena,
                                      "the ranks run at %zu sites, so each round travels between "
                                      "them; the cost does not include these bytes",
                                      self->used_sites));
        count_aggregators (self, &decision->places);
        list_workers (self);
    } else {
        self->plan->reason = wait_reason_name (decision->reason);
        self->plan->message = decision->message;
    }
    list_sites (self, true);
    list_sites (self, false);
}

int preview_job (cluster_state_t *cluster, const reservation_t *reservation, int64_t clock_ms,
                 const job_spec_t *spec, arena_t *arena, job_plan_t *ret_plan)
{
    const size_t sites_size = (cluster->site_count + 1) * sizeof (planned_site_t);
    const size_t workers_size = (cluster->worker_count + 1) * sizeof (planned_worker_t);
    cluster_job_t *job = cluster_make_job (spec, arena);
    job_plan_t plan = {.sites.items = arena_alloc (arena, sites_size),
                       .workers.items = arena_alloc (arena, workers_size),
                       .warnings.items = arena_alloc (arena, WARNINGS_MAX * sizeof (char *))};
    preview_t self = {.cluster = cluster,
                      .job = job,
                      .sites = arena_alloc (arena, sites_size),
                      .workers = arena_alloc (arena, workers_size),
                      .arena = arena,
                      .plan = &plan};
    if (!job || !plan.sites.items || !plan.workers.items || !plan.warnings.items || !self.sites ||
        !self.workers)
        return -1;
    job->job.owner = cluster->asker;
    job->choice = &self.choice;
    const queue_decision_t decision = queue_preview (cluster, reservation, clock_ms, job, arena);
    job->choice = NULL;
    describe (&self, &decision);
    if (arena->failed)
        return -1;
    *ret_plan = plan;
    return 0;
}
