/*  reporter - makes the reports of a worker, and sends them to all masters */
#include "actors/agent/reporter.h"

#include "actors/agent/newest.h"
#include "actors/protocol/messages/logs_unsent.h"

#include <stdlib.h>
#include <string.h>

bool reporter_take (reporter_t *self, const message_t *message)
{
    const logs_unsent_t *logs = message_body (message, logs_unsent);
    if (logs) {
        const bool is_first = logs->count && !self->unsent_logs; /* a drain must learn it at once */
        self->unsent_logs = logs->count;
        return is_first;
    }
    const struct {
        const record_t *kind;
        message_t **slot;
        bool is_urgent;
    } kept[] = {{&gpu_states_record, &self->gpus, true},
                {&shard_states_record, &self->shards, true},
                {&lane_addresses_record, &self->addresses, true},
                {&usage_sample_record, &self->usage, false},
                {&awaited_ranks_record, &self->standstills.results, false}};
    for (size_t i = 0; i < sizeof (kept) / sizeof (kept[0]); i++)
        if (message->kind == kept[i].kind) {
            newest_keep (kept[i].slot, message);
            return kept[i].is_urgent;
        }
    return false;
}

resources_t reporter_resources (const reporter_t *self)
{
    const gpu_states_t *states = newest_body (self->gpus);
    resources_t resources = self->args->resources;
    for (size_t i = 0; states && i < states->gpus.count; i++)
        resources.gpus += !*states->gpus.items[i].fault;
    return resources;
}

/*  The caller frees out->tasks.items. */
static void list_tasks (reporter_t *self, int64_t now_ns, worker_report_t *out)
{
    const task_states_t *tasks = local_ranks_tasks (self->ranks);
    out->tasks.items = memory_new ((tasks->tasks.count + 1) * sizeof (task_state_t));
    for (size_t i = 0; i < tasks->tasks.count; i++) {
        task_state_t *task = &out->tasks.items[out->tasks.count++];
        *task = tasks->tasks.items[i];
        const local_rank_t *local =
            local_ranks_find (self->ranks, task->job_id, task->rank, task->attempt);
        if (local)
            local_rank_report (local, now_ns, task);
        const standstill_facts_t facts = {.assignment = orders_assignment (self->orders),
                                          .view = orders_find_group (self->orders, task->job_id),
                                          .usage = newest_body (self->usage),
                                          .progress = local ? &local->progress : NULL,
                                          .waits = self->waits};
        standstills_report (&self->standstills, &facts, now_ns, task);
    }
}

static void list_gpus_and_shards (const reporter_t *self, worker_report_t *out)
{
    const gpu_states_t *gpus = newest_body (self->gpus);
    if (gpus) {
        out->gpus.items = gpus->gpus.items;
        out->gpus.count = gpus->gpus.count;
    }
    const shard_states_t *shards = newest_body (self->shards);
    if (shards) {
        out->shards.items = shards->shards.items;
        out->shards.count = shards->shards.count;
    }
}

static void list_addresses (const reporter_t *self, arena_t *arena, worker_report_t *out)
{
    const lane_addresses_t *own = self->addresses ? self->addresses->body : &self->args->addresses;
    out->lane = own->endpoints.count ? own->endpoints.items[0] : "";
    out->address = own->address;
    out->addresses = own->endpoints;
    out->door = self->args->door;
    for (size_t i = 0; i < self->acks->answers.count; i++)
        addresses_add_seen (&out->addresses, self->acks->answers.items[i].seen, own->port, arena);
}

/*  Masters of each release place nothing on a worker without resources and without a lane.
    They show the gaps in nexus worker show. */
static void refuse_work (const reporter_t *self, worker_report_t *out)
{
    const assignment_t *assignment = orders_assignment (self->orders);
    out->resources = (resources_t){.cpu = 0};
    out->protection.gaps = self->acks->refusal.text;
    if (!assignment || !assignment->groups.count)
        out->lane = "";
}

static rank_activity_t describe_rank (const reporter_t *self, const task_state_t *task, int64_t now_ns, arena_t *arena)
{
    const assignment_t *assignment = orders_assignment (self->orders);
    const group_view_t *view = orders_find_group (self->orders, task->job_id);
    const local_rank_t *local = local_ranks_find (self->ranks, task->job_id, task->rank, task->attempt);
    char text[WAITS_TEXT_MAX];
    rank_activity_t rank = {.state = *task,
                            .waits_for = view ? arena_strdup (arena, waits_explain (self->waits, view, text)) : "",
                            .has_loss = local && local->has_loss,
                            .loss = local ? local->loss : 0};
    if (local && local_rank_has_steps (local, now_ns))
        rank.steps = local->steps;
    for (size_t i = 0; assignment && !rank.owner && i < assignment->tasks.count; i++)
        if (strcmp (assignment->tasks.items[i].job_id, task->job_id) == 0)
            rank.owner = assignment->tasks.items[i].owner;
    return rank;
}

static void show_activity (const reporter_t *self, const worker_report_t *report, int64_t now_ns, arena_t *arena)
{
    const master_ack_t *leader = master_acks_find_leader (self->acks);
    rank_activity_t *ranks = memory_new ((report->tasks.count + 1) * sizeof (*ranks));
    for (size_t i = 0; i < report->tasks.count; i++)
        ranks[i] = describe_rank (self, &report->tasks.items[i], now_ns, arena);
    const activity_t activity = {.now_ns = now_ns,
                                 .answered_ns = leader ? leader->received_ns : 0,
                                 .interval_ms = self->interval_ms,
                                 .is_accepted = leader && leader->ack.alive,
                                 .is_closing = local_ranks_tasks (self->ranks)->closing,
                                 .knows_gpus = self->gpus != NULL,
                                 .refusal = self->acks->refusal.text,
                                 .offer = report->resources,
                                 .protection = report->protection,
                                 .gpus = report->gpus.items,
                                 .gpu_count = report->gpus.count,
                                 .ranks = ranks,
                                 .rank_count = report->tasks.count,
                                 .aggregator_count = report->shards.count};
    self->args->watcher.see (self->args->watcher.context, &activity);
    free (ranks);
}

bool reporter_send (reporter_t *self, context_t *ctx, leaving_t leaving)
{
    const agent_args_t *args = self->args;
    const assignment_t *assignment = orders_assignment (self->orders);
    const int64_t now_ns = context_now (ctx);
    self->made_ns = now_ns > self->made_ns ? now_ns : self->made_ns + 1;
    worker_report_t out = {
        .session = self->session,
        .made_ns = (uint64_t)self->made_ns,
        .interval_ms = (uint64_t)self->interval_ms,
        .assignment = assignment ? assignment->version : 0,
        .resources = reporter_resources (self),
        .labels = args->labels,
        .features = WORKER_FEATURES | (args->runs_images ? WORKER_FEATURE_IMAGES : 0U),
        .protection = args->protection,
        .release = RELEASE,
        .unsent_logs = self->unsent_logs,
        .leaving = (int)leaving,
        .stops = local_ranks_tasks (self->ranks)->closing,
        .restart_ms = self->restart_ms,
        .load = args->load ? args->load () : 0};
    out.protection.paused = self->orders->pause != OWNER_PAUSE_NONE;
    arena_t arena = {0};
    list_addresses (self, &arena, &out);
    list_gpus_and_shards (self, &out);
    list_tasks (self, now_ns, &out);
    standstills_send (&self->standstills, ctx);
    const bool has_news = waits_update (self->waits, assignment, &out, now_ns);
    if (args->watcher.see)
        show_activity (self, &out, now_ns, &arena);
    if (*self->acks->refusal.text)
        refuse_work (self, &out);
    if (local_ranks_tasks (self->ranks)->closing)
        out.resources = (resources_t){.cpu = 0}; /* so that masters place no new tasks here */
    master_acks_send_report (self->acks, ctx, &out);
    free (out.tasks.items);
    arena_reset (&arena);
    return has_news;
}

static rank_sample_t add_steps (const reporter_t *self, int64_t now_ns, rank_sample_t sample)
{
    const local_rank_t *local =
        local_ranks_find (self->ranks, sample.job_id, sample.rank, sample.attempt);
    if (local && local_rank_has_steps (local, now_ns) && local->steps.time_us) {
        sample.used.steps_per_s = local->steps.recent_steps_per_s;
        sample.used.exchange_percent = local->steps.recent_exchange_percent;
    }
    return sample;
}

void reporter_send_usage (const reporter_t *self, context_t *ctx, const usage_sample_t *measured)
{
    usage_sample_t sample = *measured;
    rank_sample_t *ranks = memory_new ((sample.ranks.count + 1) * sizeof (*ranks));
    for (size_t i = 0; i < sample.ranks.count; i++)
        ranks[i] = add_steps (self, context_now (ctx), sample.ranks.items[i]);
    sample.ranks.items = ranks;
    for (size_t i = 0; i < self->acks->masters.count; i++) {
        address_t to = address_remote (&self->acks->masters.items[i].key, "usage", 0);
        context_send (ctx, &to, &usage_sample_record, &sample);
    }
    free (ranks);
}

void reporter_free (reporter_t *self)
{
    message_release (&self->gpus);
    message_release (&self->shards);
    message_release (&self->addresses);
    message_release (&self->usage);
    standstills_free (&self->standstills);
}
