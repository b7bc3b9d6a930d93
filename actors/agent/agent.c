/*  agent - the actor that represents a worker to the masters */
#include "actors/agent/agent.h"

#include "actors/agent/leaving.h"
#include "actors/agent/rank_progress.h"
#include "actors/agent/standstills.h"
#include "actors/agent/waits.h"
#include "actors/protocol/messages/logs_unsent.h"
#include "actors/protocol/messages/adopted.h"
#include "actors/protocol/messages/api.h"
#include "actors/protocol/messages/assignment_change.h"
#include "actors/protocol/messages/departure.h"
#include "actors/protocol/known_masters.h"
#include "actors/protocol/rules/metric_name.h"
#include "actors/protocol/messages/profile.h"
#include "actors/protocol/rules/release_gap.h"
#include "actors/protocol/messages/restart.h"
#include "actors/protocol/messages/usage_sample.h"
#include "actors/protocol/messages/worker_terms.h"
#include "runtime/array.h"
#include "transport/pace/pacer.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    POINTS_MAX = 4096,       /* metric values that wait for the leader; the oldest are dropped */
    POINTS_SENT_MAX = 1024,  /* in one request */
    METRICS_MS = 10000,      /* timeout of a request with metrics */
    METRICS_AGAIN_MS = 1000, /* pause after a failed request */
    METRICS_BYTES_MAX = 1 << 20,
    PROFILE_MS = 10000,     /* an aggregator that is silent for so long has ended */
    STEPS_MS = 5000,        /* older steps of a rank say nothing about the present */
    EARLY_JOINS_MAX = 1024, /* further tasks ask again */
    ANNOUNCE_MS = 3000,     /* a restart waits so long for the leader to learn of it */
    /*  After a pause, the masters have so long to stop the ranks. They also stop those on other
        workers, which would else fail and use an attempt. */
    DRAIN_MS = 5000,
};

enum { TIMER_HEARTBEAT, TIMER_ANNOUNCE };

/*  A task that has joined its group. */
typedef struct {
    address_t address;
    char job_id[64];
    uint64_t rank, attempt;
    uint64_t pushed, pulled;
    model_transfer_t transfer;
    step_figures_t steps;
    int64_t steps_ns; /* when they came */
    trained_t trained;
    int64_t trained_ns; /* when its progress changed last */
    bool stop_sent;
    bool has_joined;
    bool follows_keys;        /* as in its task_join */
    const message_t *profile; /* its last exchange_profile, retained; or NULL */
    rank_progress_t progress;
    model_size_t model; /* as in its task_join */
    uint64_t release;   /* the same */
} client_t;

typedef struct {
    char job_id[64];
    uint64_t rank;
    char name[64];
    metric_point_t point; /* its name is the text above */
} pending_t;

/*  The last exchange_profile of an aggregator. */
typedef struct {
    const message_t *message; /* retained */
    int64_t received_ns;
} shard_profile_t;

/*  The last report_ack of a master. */
typedef struct {
    record_key_t master;
    report_ack_t ack;
    char seen[64]; /* a copy of ack.seen */
    int64_t received_ns;
} answer_t;

typedef struct {
    const agent_args_t *args;
    known_masters_t masters;
    ARRAY (answer_t) answers; /* at most KNOWN_MASTERS_MAX */
    uint64_t session;
    int64_t interval_ms; /* between heartbeats */
    const message_t *assignment; /* the newest, retained; or NULL */
    const message_t *tasks;      /* the executor's newest task_states, retained; or NULL */
    const message_t *gpus;       /* the newest gpu_states, retained; or NULL */
    const message_t *shards;     /* the aggregator's newest shard_states, retained; or NULL */
    const message_t *addresses;  /* the newest lane_addresses, retained; or NULL */
    const message_t *usage;      /* the newest usage_sample, retained; or NULL */
    ARRAY (client_t) clients;
    ARRAY (message_t *) early_joins; /* of tasks that the executor has not reported yet; retained */
    waits_t waits;
    standstills_t standstills;
    ARRAY (shard_profile_t) profiles;
    pace_traffic_t traffic;
    uint64_t unsent_logs;
    ARRAY (pending_t) points; /* metric values that wait for the leader, oldest first */
    size_t points_sent;       /* number of values in the current request */
    uint64_t metrics_request; /* the current request; 0: none */
    int64_t metrics_again_ns; /* no request before this time */
    bool changed;             /* there is something new to report */
    bool alive;               /* a master has said that the ledger has this worker as alive */
    int64_t removed_ns;       /* when this worker learned that it was removed; 0: it is a member */
    int64_t made_ns;          /* of the last report */
    uint64_t restart_ms;      /* that the reports announce; 0: no restart has begun */
    message_t *pause;         /* its restart_pause, until the leader knows it; or NULL */
    bool is_adopting;         /* the executor waits until this process knows the GPUs */
    int64_t stopped_ns;       /* when leave_cluster came; 0: not yet */
    int64_t led_ns, used_ns;  /* for the times of leaving_facts_t */
    bool is_paused;           /* by its owner */
    int64_t halt_ns;          /* ... and from then on, it stops its ranks itself */
    bool halts;               /* ... which it does now */
    release_text_t refusal;   /* why the release of the leader does not fit; or empty */
} agent_t;

static void retain (const message_t **slot, const message_t *message)
{
    if (*slot)
        message_release ((message_t **)slot);
    *slot = message_retain ((message_t *)message);
}

static void tell_actor (const agent_t *self, context_t *ctx, const char *actor,
                        const record_t *kind, const void *body)
{
    address_t to = address_local (actor, 0);
    if (self->args->tells_paths)
        context_send (ctx, &to, kind, body);
}

static const assignment_t *get_assignment (const agent_t *self)
{
    return self->assignment ? self->assignment->body : NULL;
}

static const group_view_t *find_group (const agent_t *self, const char *job_id)
{
    const assignment_t *assignment = get_assignment (self);
    for (size_t i = 0; assignment && i < assignment->groups.count; i++)
        if (!strcmp (assignment->groups.items[i].job_id, job_id))
            return &assignment->groups.items[i];
    return NULL;
}

static bool is_run (const client_t *client, const char *job_id, uint64_t rank, uint64_t attempt)
{
    return client->rank == rank && client->attempt == attempt && !strcmp (client->job_id, job_id);
}

/*  ---- to the masters -------------------------------------------------------------------- */

static answer_t *find_answer (agent_t *self, const record_key_t *master)
{
    for (size_t i = 0; i < self->answers.count; i++)
        if (record_key_equal (&self->answers.items[i].master, master))
            return &self->answers.items[i];
    return NULL;
}

static void list_tasks (agent_t *self, int64_t now_ns, worker_report_t *out)
{
    const task_states_t *tasks = self->tasks ? self->tasks->body : NULL;
    size_t count = tasks ? tasks->tasks.count : 0;
    out->tasks.items = memory_new ((count + 1) * sizeof (task_state_t));
    for (size_t i = 0; i < count; i++) {
        task_state_t *task = &out->tasks.items[out->tasks.count++];
        *task = tasks->tasks.items[i];
        standstill_facts_t facts = {.assignment = get_assignment (self),
                                    .view = find_group (self, task->job_id),
                                    .usage = self->usage ? self->usage->body : NULL,
                                    .waits = &self->waits};
        for (size_t c = 0; c < self->clients.count; c++) {
            const client_t *client = &self->clients.items[c];
            if (!is_run (client, task->job_id, task->rank, task->attempt))
                continue;
            task->bytes_pushed = client->pushed;
            task->bytes_pulled = client->pulled;
            task->transfer = client->transfer;
            task->trained = client->trained;
            task->trained.step_ms =
                client->trained.progress ? NS_TO_MS (now_ns - client->trained_ns) : 0;
            task->model = client->model;
            task->release = client->release;
            rank_progress_report (&client->progress, now_ns, task);
            facts.progress = &client->progress;
        }
        standstills_report (&self->standstills, &facts, now_ns, task);
    }
}

/*  Returns what this worker offers, without broken GPUs. */
static resources_t find_resources (const agent_t *self)
{
    const gpu_states_t *states = self->gpus ? self->gpus->body : NULL;
    resources_t resources = self->args->resources;
    for (size_t i = 0; states && i < states->gpus.count; i++)
        resources.gpus += !*states->gpus.items[i].fault;
    return resources;
}

static void list_addresses (const agent_t *self, arena_t *arena, worker_report_t *out)
{
    const lane_addresses_t *own = self->addresses ? self->addresses->body : &self->args->addresses;
    out->lane = own->endpoints.count ? own->endpoints.items[0] : "";
    out->address = own->address;
    out->addresses = own->endpoints;
    out->door = self->args->door;
    for (size_t i = 0; i < self->answers.count; i++)
        addresses_add_seen (&out->addresses, self->answers.items[i].seen, own->port, arena);
}

static leaving_facts_t describe_leaving (const agent_t *self, int64_t now_ns)
{
    const task_states_t *tasks = self->tasks ? self->tasks->body : NULL;
    return (leaving_facts_t){.is_closing = tasks && tasks->closing,
                             .stopped_ms =
                                 self->stopped_ns ? NS_TO_MS (now_ns - self->stopped_ns) : -1,
                             .has_news = (tasks && tasks->tasks.count) || self->points.count,
                             .unled_ms = NS_TO_MS (now_ns - self->led_ns),
                             .unused_ms = NS_TO_MS (now_ns - self->used_ns),
                             .idle_timeout_ms = self->args->idle_timeout_ms};
}

/*  Masters of each release place nothing on a worker without resources and without a lane. Those of 0.3.0
    show the gaps in nexus worker show. */
static void refuse_work (const agent_t *self, worker_report_t *out)
{
    const assignment_t *assignment = get_assignment (self);
    out->resources = (resources_t){.cpu = 0};
    out->protection.gaps = self->refusal.text;
    if (!assignment || !assignment->groups.count)
        out->lane = "";
}

/*  Sends every master the same report, except for the timestamp that each master uses to measure
    its round-trip time. Returns true if the tasks need new views. */
static bool send_report (agent_t *self, context_t *ctx)
{
    const shard_states_t *shards = self->shards ? self->shards->body : NULL;
    const agent_args_t *args = self->args;
    const int64_t now_ns = context_now (ctx);
    self->made_ns = now_ns > self->made_ns ? now_ns : self->made_ns + 1;
    const leaving_facts_t leaving = describe_leaving (self, now_ns);
    worker_report_t out = {
        .session = self->session,
        .made_ns = (uint64_t)self->made_ns,
        .interval_ms = (uint64_t)self->interval_ms,
        .assignment = get_assignment (self) ? get_assignment (self)->version : 0,
        .resources = find_resources (self),
        .labels = args->labels,
        .features = WORKER_FEATURES | (args->runs_images ? WORKER_FEATURE_IMAGES : 0U),
        .protection = args->protection,
        .release = RELEASE,
        .unsent_logs = self->unsent_logs,
        .leaving = (int)(args->is_ephemeral ? leaving_stage (&leaving) : LEAVING_NOT),
        .restart_ms = self->restart_ms,
        .load = args->load ? args->load () : 0};
    out.protection.paused = self->is_paused;
    const gpu_states_t *gpus = self->gpus ? self->gpus->body : NULL;
    out.gpus.items = gpus ? gpus->gpus.items : NULL;
    out.gpus.count = gpus ? gpus->gpus.count : 0;
    list_tasks (self, now_ns, &out);
    standstills_send (&self->standstills, ctx);
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    list_addresses (self, &arena, &out);
    bool has_news = waits_update (&self->waits, get_assignment (self), &out, context_now (ctx));
    if (*self->refusal.text)
        refuse_work (self, &out);
    if (leaving.is_closing)
        out.resources = (resources_t){.cpu = 0}; /* so that masters place no new tasks here */
    if (shards) {
        out.shards.items = shards->shards.items;
        out.shards.count = shards->shards.count;
    }
    for (size_t i = 0; i < self->masters.count; i++) {
        const record_key_t *master = &self->masters.items[i].key;
        const answer_t *answer = find_answer (self, master);
        out.stamp = answer ? answer->ack.stamp : 0;
        out.stamp_age_us =
            answer ? (uint64_t)((context_now (ctx) - answer->received_ns) / 1000) : 0;
        address_t to = address_remote (master, "registry", 0);
        context_send (ctx, &to, &worker_report_record, &out);
    }
    free (out.tasks.items);
    arena_reset (&arena);
    self->changed = false;
    return has_news;
}

static bool has_steps (const client_t *client, const context_t *ctx)
{
    return client->steps.counts && context_now (ctx) - client->steps_ns < MS_TO_NS (STEPS_MS);
}

static rank_sample_t add_steps (const agent_t *self, const context_t *ctx, rank_sample_t sample)
{
    for (size_t i = 0; i < self->clients.count; i++) {
        const client_t *client = &self->clients.items[i];
        if (!has_steps (client, ctx) || !client->steps.time_us ||
            !is_run (client, sample.job_id, sample.rank, sample.attempt))
            continue;
        sample.used.steps_per_s = client->steps.recent_steps_per_s;
        sample.used.exchange_percent = client->steps.recent_exchange_percent;
    }
    return sample;
}

static void take_usage (agent_t *self, context_t *ctx, const message_t *message)
{
    usage_sample_t sample = *(const usage_sample_t *)message->body;
    rank_sample_t *ranks = memory_new ((sample.ranks.count + 1) * sizeof (*ranks));
    for (size_t i = 0; i < sample.ranks.count; i++)
        ranks[i] = add_steps (self, ctx, sample.ranks.items[i]);
    sample.ranks.items = ranks;
    retain (&self->usage, message);
    for (size_t i = 0; !self->removed_ns && i < self->masters.count; i++) {
        address_t to = address_remote (&self->masters.items[i].key, "usage", 0);
        context_send (ctx, &to, &usage_sample_record, &sample);
    }
    free (ranks);
}

/*  ---- to the tasks ---------------------------------------------------------------------- */

static const task_order_t *find_order (const agent_t *self, const client_t *client)
{
    const assignment_t *assignment = get_assignment (self);
    for (size_t i = 0; assignment && i < assignment->tasks.count; i++) {
        const task_order_t *order = &assignment->tasks.items[i];
        if (is_run (client, order->job_id, order->rank, order->attempt))
            return order;
    }
    return NULL;
}

/*  Sends a task its group. Sends task_stop once if the task must stop. */
static void update_client (agent_t *self, context_t *ctx, client_t *client)
{
    const group_view_t *view = find_group (self, client->job_id);
    const task_order_t *order = find_order (self, client);
    if (view && client->has_joined) {
        char text[WAITS_TEXT_MAX];
        group_view_t own = rank_view_make (view, &self->args->host, client->follows_keys);
        own.waits_for = waits_explain (&self->waits, view, text);
        own.waits_for = *own.waits_for ? own.waits_for : view->awaited;
        context_send (ctx, &client->address, &group_view_record, &own);
        rank_view_free (&own);
    }
    if ((!order || order->stop || self->halts) && !client->stop_sent) {
        client->stop_sent = true;
        task_stop_t stop = {.grace_ms = order ? order->spec.stop.grace_ms : 0};
        context_send (ctx, &client->address, &task_stop_record, &stop);
    }
}

/*  Returns the running task with this key, or NULL. */
static const task_state_t *find_task (const agent_t *self, const record_key_t *key)
{
    const task_states_t *tasks = self->tasks ? self->tasks->body : NULL;
    for (size_t i = 0; tasks && !record_key_is_zero (key) && i < tasks->tasks.count; i++)
        if (record_key_equal (&tasks->tasks.items[i].key, key))
            return &tasks->tasks.items[i];
    return NULL;
}

/*  Returns true if the executor still reports this run. The report of the run includes its
    traffic. */
static bool run_is_known (const agent_t *self, const client_t *client)
{
    const task_states_t *tasks = self->tasks ? self->tasks->body : NULL;
    for (size_t i = 0; tasks && i < tasks->tasks.count; i++) {
        const task_state_t *task = &tasks->tasks.items[i];
        if (is_run (client, task->job_id, task->rank, task->attempt))
            return true;
    }
    return false;
}

static void remove_ended_clients (agent_t *self)
{
    for (size_t i = 0; i < self->clients.count;) {
        if (run_is_known (self, &self->clients.items[i])) {
            i++;
            continue;
        }
        if (self->args->memory)
            shared_memory_forget (self->args->memory, &self->clients.items[i].address.node);
        if (self->clients.items[i].profile)
            message_release ((message_t **)&self->clients.items[i].profile);
        array_remove_unordered (&self->clients, i);
    }
}

/*  Returns the client for the sender of the message, or NULL if the sender is not a task of this
    worker. */
static client_t *find_or_add_client (agent_t *self, const message_t *message)
{
    const task_state_t *task = find_task (self, &message->from.node);
    if (!task)
        return NULL;
    for (size_t i = 0; i < self->clients.count; i++)
        if (record_key_equal (&self->clients.items[i].address.node, &message->from.node))
            return &self->clients.items[i];
    client_t *client = array_add (&self->clients);
    *client = (client_t){.address = message->from, .rank = task->rank, .attempt = task->attempt};
    snprintf (client->job_id, sizeof (client->job_id), "%s", task->job_id);
    return client;
}

/*  Returns false if the sender is not a task of this worker. */
static bool answer_join (agent_t *self, context_t *ctx, const message_t *message)
{
    client_t *client = find_or_add_client (self, message);
    if (!client)
        return false;
    client->address = message->from;
    client->has_joined = true;
    const task_join_t *join = message->body;
    client->follows_keys = join->follows_keys;
    self->changed |= !record_equal (&model_size_record, &join->model, &client->model);
    client->model = join->model;
    self->changed |= !client->release && join->release < RELEASE; /* newer ranks may wait for it */
    client->release = join->release;
    update_client (self, ctx, client);
    return true;
}

/*  A quick program can ask before the executor has reported its start. It would ask again only
    after a second, so the request is kept. */
static void take_join (agent_t *self, context_t *ctx, const message_t *message)
{
    if (answer_join (self, ctx, message))
        return;
    if (self->early_joins.count < EARLY_JOINS_MAX)
        *array_add (&self->early_joins) = message_retain ((message_t *)message);
}

static void answer_early_joins (agent_t *self, context_t *ctx)
{
    for (size_t i = self->early_joins.count; i > 0; i--)
        if (answer_join (self, ctx, self->early_joins.items[i - 1])) {
            message_release (&self->early_joins.items[i - 1]);
            array_remove_unordered (&self->early_joins, i - 1);
        }
}

static void drop_early_joins (agent_t *self)
{
    while (self->early_joins.count)
        message_release (&self->early_joins.items[--self->early_joins.count]);
}

static void offer_memory (agent_t *self, context_t *ctx, const message_t *message)
{
    const client_t *client = find_or_add_client (self, message);
    memory_offer_t offer;
    nexus_error_t error;
    if (!client)
        context_reply_failure (ctx, message, NEXUS_UNAVAILABLE,
                               "the worker does not know this task yet: ask again");
    else if (!self->args->memory)
        context_reply_failure (ctx, message, NEXUS_NOT_FOUND, "this worker has no shared memory");
    else if (shared_memory_offer (self->args->memory, &message->from.node, client->job_id, &offer,
                                  &error))
        context_reply_failure (ctx, message, error.code, "%s", error.text);
    else
        context_reply (ctx, message, &memory_offer_record, &offer);
}

/*  ---- metric values --------------------------------------------------------------------- */

/*  Removes the oldest values. Some of them may be part of the current request. */
static void drop_points (agent_t *self, size_t count)
{
    self->points.count -= count;
    self->points_sent -= count < self->points_sent ? count : self->points_sent;
    memmove (self->points.items, self->points.items + count,
             self->points.count * sizeof (*self->points.items));
}

static void add_point (agent_t *self, context_t *ctx, const client_t *client,
                       const metric_point_t *point)
{
    pending_t *pending = array_add (&self->points);
    *pending = (pending_t){.point = *point, .rank = client->rank};
    snprintf (pending->job_id, sizeof (pending->job_id), "%s", client->job_id);
    snprintf (pending->name, sizeof (pending->name), "%s", point->name);
    if (!pending->point.time_ms)
        pending->point.time_ms = context_wall_ms (ctx);
}

static void take_metrics (agent_t *self, context_t *ctx, const message_t *message)
{
    const task_metrics_t *metrics = message->body;
    client_t *client = find_or_add_client (self, message);
    if (!client) {
        context_reply_failure (ctx, message, NEXUS_UNAVAILABLE,
                               "the worker does not know this task yet: send the values again");
        return;
    }
    rank_progress_take_metrics (&client->progress, metrics, context_now (ctx));
    client->pushed = metrics->bytes_pushed;
    client->pulled = metrics->bytes_pulled;
    client->transfer = metrics->transfer;
    client->steps = metrics->steps;
    client->steps_ns = context_now (ctx);
    if (metrics->trained.progress != client->trained.progress)
        client->trained_ns = context_now (ctx);
    client->trained = metrics->trained;
    size_t count = self->points.count + metrics->points.count;
    if (count > POINTS_MAX)
        drop_points (self, count - POINTS_MAX);
    for (size_t i = 0; i < metrics->points.count; i++)
        if (metric_name_valid (metrics->points.items[i].name))
            add_point (self, ctx, client, &metrics->points.items[i]);
    context_reply (ctx, message, &done_record, &(done_t){0});
}

/*  Returns the latest answer of a master that leads, or NULL. */
static const answer_t *find_leader (const agent_t *self)
{
    const answer_t *leader = NULL;
    for (size_t i = 0; i < self->answers.count; i++)
        if (self->answers.items[i].ack.leading &&
            (!leader || self->answers.items[i].received_ns > leader->received_ns))
            leader = &self->answers.items[i];
    return leader;
}

/*  Sends metric values, one request at a time. They are not part of the reports, so that reports
    stay small. */
static void send_metrics (agent_t *self, context_t *ctx)
{
    const answer_t *leader = find_leader (self);
    if (!self->points.count || self->metrics_request || !leader ||
        context_now (ctx) < self->metrics_again_ns)
        return;
    self->points_sent = self->points.count < POINTS_SENT_MAX ? self->points.count : POINTS_SENT_MAX;
    worker_metrics_t metrics = {
        .points = {memory_new (self->points_sent * sizeof (metric_report_t)), self->points_sent}};
    for (size_t i = 0; i < self->points_sent; i++) {
        self->points.items[i].point.name = self->points.items[i].name;
        metrics.points.items[i] = (metric_report_t){
            self->points.items[i].job_id, self->points.items[i].point, self->points.items[i].rank};
    }
    address_t to = address_remote (&leader->master, "scheduler", 0);
    self->metrics_request =
        context_request (ctx, &to, &worker_metrics_record, &metrics, METRICS_MS);
    free (metrics.points.items);
}

static void take_metrics_reply (agent_t *self, context_t *ctx, const message_t *reply)
{
    self->metrics_request = 0;
    if (message_body (reply, done))
        drop_points (self, self->points_sent);
    else
        self->metrics_again_ns = context_now (ctx) + MS_TO_NS (METRICS_AGAIN_MS);
    self->points_sent = 0;
}

/*  ---- profiles -------------------------------------------------------------------------- */

static void remove_old_profiles (agent_t *self, const context_t *ctx)
{
    for (size_t i = self->profiles.count; i > 0; i--) {
        shard_profile_t *profile = &self->profiles.items[i - 1];
        if (context_now (ctx) - profile->received_ns < MS_TO_NS (PROFILE_MS))
            continue;
        message_release ((message_t **)&profile->message);
        array_remove_unordered (&self->profiles, i - 1);
    }
}

static void take_shard_profile (agent_t *self, context_t *ctx, const message_t *message)
{
    size_t i = 0;
    remove_old_profiles (self, ctx);
    while (i < self->profiles.count &&
           self->profiles.items[i].message->from.instance != message->from.instance)
        i++;
    array_extend (&self->profiles, i + 1);
    retain (&self->profiles.items[i].message, message);
    self->profiles.items[i].received_ns = context_now (ctx);
}

static void take_task_profile (agent_t *self, context_t *ctx, const message_t *message)
{
    client_t *client = find_or_add_client (self, message);
    if (!client)
        return;
    retain (&client->profile, message);
    const exchange_profile_t *profile = message->body;
    rank_progress_take_profile (&client->progress, profile, context_now (ctx));
    tell_actor (self, ctx, "drill", &exchange_profile_record,
                &(exchange_profile_t){
                    .job_id = client->job_id, .rank = client->rank, .stalled_ms = profile->stalled_ms});
}

static void reply_profiles (agent_t *self, context_t *ctx, const message_t *query)
{
    const char *job_id = ((const profiles_read_t *)query->body)->job_id;
    exchange_profiles_t out = {.files_per_s = self->traffic.files,
                               .logs_per_s = self->traffic.logs};
    remove_old_profiles (self, ctx);
    out.profiles.items = memory_new ((self->clients.count + self->profiles.count + 1) *
                                     sizeof (*out.profiles.items));
    for (size_t i = 0; i < self->clients.count; i++) {
        const client_t *client = &self->clients.items[i];
        if (!client->profile || strcmp (client->job_id, job_id) != 0)
            continue;
        exchange_profile_t *profile = &out.profiles.items[out.profiles.count++];
        *profile = *(const exchange_profile_t *)client->profile->body;
        profile->job_id = client->job_id; /* a task can send anything */
        profile->rank = client->rank;
        profile->aggregator = false;
    }
    for (size_t i = 0; i < self->profiles.count; i++) {
        const exchange_profile_t *profile = self->profiles.items[i].message->body;
        if (strcmp (profile->job_id, job_id) == 0)
            out.profiles.items[out.profiles.count++] = *profile;
    }
    out.steps.items = memory_new ((self->clients.count + 1) * sizeof (*out.steps.items));
    for (size_t i = 0; i < self->clients.count; i++) {
        const client_t *client = &self->clients.items[i];
        if (has_steps (client, ctx) && strcmp (client->job_id, job_id) == 0)
            out.steps.items[out.steps.count++] =
                (rank_steps_t){client->rank, client->attempt, client->steps};
    }
    context_reply (ctx, query, &exchange_profiles_record, &out);
    free (out.steps.items);
    free (out.profiles.items);
}

/*  ---- the assignment -------------------------------------------------------------------- */

static void send_orders (agent_t *self, context_t *ctx)
{
    const assignment_t *assignment = get_assignment (self);
    const size_t count = assignment->tasks.count;
    address_t executor = address_local ("executor", 0);
    address_t aggregator = address_local ("aggregator", 0);
    task_orders_t tasks = {.tasks = {memory_new ((count + 1) * sizeof (task_order_t)), count},
                           .capacity = find_resources (self),
                           .one_user = self->args->protection.one_user};
    for (size_t i = 0; i < count; i++) {
        task_order_t *order = &tasks.tasks.items[i];
        *order = assignment->tasks.items[i];
        order->hold |= self->is_paused; /* the masters may not know that yet */
        if (self->halts && !order->stop && !order->finishing)
            order->stop = order->restarts = true;
    }
    shard_orders_t shards = {.shards = {assignment->shards.items, assignment->shards.count},
                             .groups = {assignment->groups.items, assignment->groups.count}};
    context_send (ctx, &executor, &task_orders_record, &tasks);
    context_send (ctx, &aggregator, &shard_orders_record, &shards);
    free (tasks.tasks.items);
    for (size_t i = 0; i < self->clients.count; i++)
        update_client (self, ctx, &self->clients.items[i]);
}

static void follow_pause (agent_t *self, context_t *ctx, int64_t patience_ms)
{
    const bool is_paused = self->args->is_paused && self->args->is_paused (self->args->pause_file);
    const bool has_halted = self->halts, was_paused = self->is_paused;
    if (is_paused != self->is_paused) {
        self->halt_ns = context_now (ctx) + MS_TO_NS (patience_ms);
        log_info (context_log (ctx),
                  is_paused ? "this worker is paused: it runs no ranks until nexus worker resume"
                            : "this worker is no longer paused");
    }
    self->is_paused = is_paused;
    self->halts = is_paused && context_now (ctx) >= self->halt_ns;
    if (((self->halts && !has_halted) || (was_paused && !is_paused)) && self->assignment &&
        !self->removed_ns)
        send_orders (self, ctx);
}

static void take_assignment (agent_t *self, context_t *ctx, const message_t *message)
{
    const assignment_t *assignment = message->body;
    self->changed = true; /* also for a repeated one, because this master has no report about it */
    if (self->removed_ns ||
        (get_assignment (self) && assignment->version <= get_assignment (self)->version))
        return;
    follow_pause (self, ctx, DRAIN_MS);
    retain (&self->assignment, message);
    tell_actor (self, ctx, "paths", &assignment_record,
                &(assignment_t){.groups = {assignment->groups.items, assignment->groups.count}});
    tell_actor (self, ctx, "drill", &assignment_record,
                &(assignment_t){.groups = {assignment->groups.items, assignment->groups.count}});
    address_t torchrun = address_local ("torchrun", 0), meter = address_local ("meter", 0);
    if (self->args->tells_paths) {
        context_send (ctx, &torchrun, &assignment_record, assignment);
        context_send (
            ctx, &meter, &assignment_record,
            &(assignment_t){.groups = {assignment->groups.items, assignment->groups.count}});
    }
    send_orders (self, ctx);
}

/*  If it does not fit, the leader learns that from the next report, and sends a complete assignment. */
static void take_change (agent_t *self, context_t *ctx, const message_t *message)
{
    arena_t arena = {0};
    assignment_t whole;
    self->changed = true;
    if (get_assignment (self) &&
        assignment_change_apply (message->body, get_assignment (self), &arena, &whole)) {
        message_t *complete =
            message_new (&assignment_record, &whole, NULL, &message->to, &message->from);
        take_assignment (self, ctx, complete);
        message_release (&complete);
    }
    arena_reset (&arena);
}

/*  ---- the masters ----------------------------------------------------------------------- */

static void take_masters (agent_t *self, context_t *ctx, const master_list_t *masters)
{
    address_t file = address_local ("masters_file", 0), auditor = address_local ("auditor", 0);
    if (!known_masters_take (&self->masters, ctx, masters->index, masters->masters.items,
                             masters->masters.count))
        return;
    log_info (context_log (ctx), "received a new list of masters",
              LOG_UINT ("count", self->masters.count), LOG_UINT ("index", self->masters.index));
    context_send (ctx, &file, &master_list_record, masters);
    context_send (ctx, &auditor, &master_list_record, masters);
    tell_actor (self, ctx, "paths", &master_list_record, masters);
}

/*  ---- the end of a removed worker ------------------------------------------------------- */

/*  Stops the tasks as their jobs specify. The masters have already placed them on other workers. */
static void retire (agent_t *self, context_t *ctx)
{
    if (!self->args->is_ephemeral)
        log_error (context_log (ctx),
                   "this worker was removed from the cluster: it stops its tasks and ends. To join "
                   "again, it needs an empty directory and a new join token");
    self->removed_ns = context_now (ctx);
    for (size_t i = 0; i < self->clients.count; i++) {
        const task_order_t *order = find_order (self, &self->clients.items[i]);
        task_stop_t stop = {.grace_ms = order ? order->spec.stop.grace_ms : 0};
        context_send (ctx, &self->clients.items[i].address, &task_stop_record, &stop);
    }
    address_t executor = address_local ("executor", 0);
    address_t aggregator = address_local ("aggregator", 0);
    task_orders_t tasks = {.capacity = self->args->resources};
    context_send (ctx, &executor, &task_orders_record, &tasks);
    context_send (ctx, &aggregator, &shard_orders_record, &(shard_orders_t){.shards = {NULL, 0}});
}

/*  Ends this worker when its last task has ended. It waits for one interval first, so that the
    executor has reported all tasks. */
static void end_if_idle (const agent_t *self, context_t *ctx)
{
    const task_states_t *tasks = self->tasks ? self->tasks->body : NULL;
    if ((tasks && tasks->tasks.count) ||
        context_now (ctx) - self->removed_ns < MS_TO_NS (self->args->heartbeat_ms))
        return;
    nexus_error_t error;
    nexus_error_set (
        &error, NEXUS_REMOVED, "%s",
        !self->args->is_ephemeral
            ? "this worker was removed from the cluster. To join again, it needs an empty "
              "directory and a new join token"
        : self->stopped_ns ? "this worker has left the cluster"
                           : "this worker ends, because the masters have removed it: it was idle "
                             "or lost, or an operator did that");
    context_fail (ctx, &error);
}

static void end_if_forsaken (agent_t *self, context_t *ctx)
{
    const assignment_t *assignment = get_assignment (self);
    const task_states_t *tasks = self->tasks ? self->tasks->body : NULL;
    if ((tasks && tasks->tasks.count) || (assignment && assignment->shards.count))
        self->used_ns = context_now (ctx);
    const leaving_facts_t facts = describe_leaving (self, context_now (ctx));
    if (!leaving_gives_up (&facts))
        return;
    nexus_error_t error;
    nexus_error_set (&error, NEXUS_REMOVED,
                     "this worker ends without an answer of the masters. They remove it later");
    context_fail (ctx, &error);
}

static void take_leave (agent_t *self, context_t *ctx)
{
    self->stopped_ns = context_now (ctx);
    self->changed = true;
    if (get_assignment (self) && get_assignment (self)->shards.count)
        log_info (context_log (ctx), "this worker waits until its aggregators have moved to other "
                                     "workers. A second signal ends it at once");
}

static void end_announcement (agent_t *self, context_t *ctx)
{
    if (self->pause)
        context_reply (ctx, self->pause, &done_record, &(done_t){0});
    message_release (&self->pause);
}

static void judge_leader (agent_t *self, context_t *ctx, const char *name, uint64_t release)
{
    const release_text_t refusal =
        release_explain ("master", name ? name : "", release_or_early (release));
    if (strcmp (refusal.text, self->refusal.text) == 0)
        return;
    self->refusal = refusal;
    if (*refusal.text)
        log_error (context_log (ctx), "this worker takes no new work from its masters",
                   LOG_TEXT ("reason", refusal.text));
    else
        log_info (context_log (ctx), "the masters fit now: this worker takes work again");
}

static void take_ack (agent_t *self, context_t *ctx, const message_t *message)
{
    const record_key_t *master = &message->from.node;
    answer_t *answer = find_answer (self, master);
    if (!known_masters_find (&self->masters, master))
        return;
    if (!answer) { /* replace the answer of a former master, if there is one */
        for (size_t i = 0; i < self->answers.count && !answer; i++)
            if (!known_masters_find (&self->masters, &self->answers.items[i].master))
                answer = &self->answers.items[i];
        if (!answer)
            answer = array_add (&self->answers);
    }
    const report_ack_t *ack = message->body;
    const char *seen = ack->seen ? ack->seen : "";
    self->changed |= strcmp (answer->seen, seen) != 0;
    *answer = (answer_t){.master = *master, .ack = *ack, .received_ns = context_now (ctx)};
    snprintf (answer->seen, sizeof (answer->seen), "%s", seen);
    if (answer->ack.leading) {
        waits_take_leader (&self->waits, context_now (ctx));
        judge_leader (self, ctx, known_masters_find (&self->masters, master)->name, ack->release);
    }
    if (answer->ack.leading && answer->ack.ephemeral)
        self->led_ns = context_now (ctx);
    if (answer->ack.leading && answer->ack.restarting)
        end_announcement (self, ctx);
    if (answer->ack.removed && !self->removed_ns)
        retire (self, ctx);
    if (answer->ack.alive && !self->alive)
        log_info (context_log (ctx), "this worker is ready for work");
    self->alive |= answer->ack.alive;
}

/*  ---- a restart of the worker ----------------------------------------------------------- */

static void announce_restart (agent_t *self, context_t *ctx, const message_t *message)
{
    const uint64_t bytes = self->args->used_memory ? self->args->used_memory () : 0;
    self->restart_ms = RESTART_MIN_MS + bytes / RESTART_BYTES_PER_MS;
    self->changed = true;
    self->pause = message_retain ((message_t *)message);
    context_after (ctx, MS_TO_NS (ANNOUNCE_MS), TIMER_ANNOUNCE);
}

static void leave_state (agent_t *self)
{
    adoption_t *adoption = self->args->adoption;
    adoption_put (adoption, &adopted_agent_record, &(adopted_agent_t){self->session});
    if (self->assignment && !self->removed_ns)
        adoption_put (adoption, &assignment_record, self->assignment->body);
    if (self->gpus)
        adoption_put (adoption, &gpu_states_record, self->gpus->body);
    for (size_t i = 0; i < self->clients.count; i++) {
        const client_t *client = &self->clients.items[i];
        adoption_put (adoption, &adopted_client_record,
                      &(adopted_client_t){client->address.node, adopted_text (client->address.actor),
                                          client->job_id, client->rank, client->attempt,
                                          client->pushed, client->pulled, client->has_joined,
                                          client->follows_keys, client->release});
    }
    for (size_t i = 0; i < self->points.count; i++) {
        const pending_t *pending = &self->points.items[i];
        metric_report_t report = {pending->job_id, pending->point, pending->rank};
        report.point.name = pending->name;
        adoption_put (adoption, &worker_metrics_record, &(worker_metrics_t){{&report, 1}});
    }
}

static void adopt_client (agent_t *self, const adopted_client_t *former)
{
    client_t *client = array_add (&self->clients);
    *client = (client_t){.address = address_remote (&former->key, former->actor, 0),
                         .rank = former->rank,
                         .attempt = former->attempt,
                         .pushed = former->pushed,
                         .pulled = former->pulled,
                         .has_joined = former->has_joined,
                         .follows_keys = former->follows_keys,
                         .release = former->release};
    snprintf (client->job_id, sizeof (client->job_id), "%s", former->job_id);
}

static void adopt_points (agent_t *self, context_t *ctx, const worker_metrics_t *metrics)
{
    for (size_t i = 0; i < metrics->points.count; i++) {
        client_t client = {.rank = metrics->points.items[i].rank};
        snprintf (client.job_id, sizeof (client.job_id), "%s", metrics->points.items[i].job_id);
        add_point (self, ctx, &client, &metrics->points.items[i].point);
    }
}

static void resume (context_t *ctx, const char *actor)
{
    address_t to = address_local (actor, 0);
    context_send (ctx, &to, &restart_pause_record, &(restart_pause_t){.on = false});
}

static void adopt_state (agent_t *self, context_t *ctx)
{
    const adoption_t *adoption = self->args->adoption;
    self->is_adopting = true;
    ADOPTION_EACH (item, adoption, adopted_agent, 0)
        self->session = ((const adopted_agent_t *)item->body)->session;
    ADOPTION_EACH (item, adoption, gpu_states, 0)
        retain (&self->gpus, item);
    ADOPTION_EACH (item, adoption, adopted_client, 0)
        adopt_client (self, item->body);
    ADOPTION_EACH (item, adoption, worker_metrics, 0)
        adopt_points (self, ctx, item->body);
    ADOPTION_EACH (item, adoption, assignment, 0)
        take_assignment (self, ctx, item);
    resume (ctx, "logs");
}

/*  ---- the actor ------------------------------------------------------------------------- */

/*  Sends the metrics of this worker. Masters pass them on to Prometheus, which may not reach
    workers. */
static void reply_metrics (context_t *ctx, const message_t *message)
{
    buffer_t text = {.limit = METRICS_BYTES_MAX};
    metrics_render (context_metrics (ctx), ((const metrics_request_t *)message->body)->openmetrics,
                    &text);
    if (text.failed)
        context_reply_failure (ctx, message, NEXUS_EXHAUSTED, "the metrics exceed %d bytes",
                               METRICS_BYTES_MAX);
    else
        context_reply (ctx, message, &metrics_text_record,
                       &(metrics_text_t){{text.data, text.size}});
    buffer_free (&text);
}

static void agent_receive (void *state, context_t *ctx, const message_t *message)
{
    agent_t *self = state;
    if (message->flags & MESSAGE_REPLY) {
        if (message->correlation == self->metrics_request)
            take_metrics_reply (self, ctx, message);
    } else if (message->role == ROLE_MASTER) {
        if (message_body (message, assignment))
            take_assignment (self, ctx, message);
        else if (message_body (message, assignment_change))
            take_change (self, ctx, message);
        else if (message_body (message, report_ack))
            take_ack (self, ctx, message);
        else if (message_body (message, master_list))
            take_masters (self, ctx, message->body);
        else if (message_body (message, profiles_read))
            reply_profiles (self, ctx, message);
        else if (message_body (message, metrics_request))
            reply_metrics (ctx, message);
    } else if (message->role == ROLE_TASK) {
        if (message_body (message, task_join))
            take_join (self, ctx, message);
        else if (message_body (message, task_metrics))
            take_metrics (self, ctx, message);
        else if (message_body (message, exchange_profile))
            take_task_profile (self, ctx, message);
        else if (message_body (message, memory_ask))
            offer_memory (self, ctx, message);
    } else if (message->role == ROLE_LOCAL) {
        if (message_body (message, task_states)) {
            retain (&self->tasks, message);
            tell_actor (self, ctx, "paths", &task_states_record, message->body);
            remove_ended_clients (self);
            answer_early_joins (self, ctx);
            self->changed = true;
        } else if (message_body (message, gpu_states)) {
            retain (&self->gpus, message);
            self->changed = true;
            if (self->is_adopting)
                resume (ctx, "executor");
            self->is_adopting = false;
        } else if (message_body (message, usage_sample)) {
            take_usage (self, ctx, message);
        } else if (message_body (message, restart_pause)) {
            announce_restart (self, ctx, message);
        } else if (message_body (message, leave_cluster)) {
            take_leave (self, ctx);
        } else if (message_body (message, lane_addresses)) {
            retain (&self->addresses, message);
            self->changed = true;
        } else if (message_body (message, shard_states)) {
            retain (&self->shards, message);
            self->changed = true;
        } else if (message_body (message, logs_unsent)) {
            const uint64_t count = ((const logs_unsent_t *)message->body)->count;
            self->changed |= count && !self->unsent_logs; /* a drain must learn it at once */
            self->unsent_logs = count;
        } else if (message_body (message, awaited_ranks)) {
            retain (&self->standstills.results, message);
        } else if (message_body (message, pace_traffic)) {
            self->traffic = *(const pace_traffic_t *)message->body;
        } else if (message_body (message, exchange_profile)) {
            take_shard_profile (self, ctx, message);
        } else if (message_body (message, path_list) || message_body (message, torchrun_faults)) {
            waits_take_paths (&self->waits, message, context_now (ctx));
        }
    }
}

static void agent_end_turn (void *state, context_t *ctx)
{
    agent_t *self = state;
    if (self->removed_ns)
        return;
    if (self->changed && send_report (self, ctx))
        for (size_t i = 0; i < self->clients.count; i++)
            update_client (self, ctx, &self->clients.items[i]);
    send_metrics (self, ctx);
}

static int64_t find_interval_ms (const agent_t *self)
{
    const answer_t *leader = self->removed_ns ? NULL : find_leader (self);
    int64_t wanted_ms = leader ? (int64_t)leader->ack.interval_ms : 0;
    return wanted_ms > self->args->heartbeat_ms ? wanted_ms : self->args->heartbeat_ms;
}

/*  A wait whose cause the cluster knows is not a lack of progress. */
static void excuse_waits (agent_t *self, int64_t now_ns)
{
    char text[WAITS_TEXT_MAX];
    for (size_t i = 0; i < self->clients.count; i++) {
        const group_view_t *view = find_group (self, self->clients.items[i].job_id);
        if (view && *waits_explain (&self->waits, view, text))
            rank_progress_excuse (&self->clients.items[i].progress, now_ns);
    }
}

static void agent_timer (void *state, context_t *ctx, uint64_t id, uint64_t data)
{
    agent_t *self = state;
    (void)id;
    if (data == TIMER_ANNOUNCE) {
        end_announcement (self, ctx);
        return;
    }
    if (self->removed_ns)
        end_if_idle (self, ctx);
    else if (self->args->is_ephemeral)
        end_if_forsaken (self, ctx);
    drop_early_joins (self);
    follow_pause (self, ctx, DRAIN_MS);
    excuse_waits (self, context_now (ctx));
    self->changed = true;
    /*  The interval changes only here, so that a report announces it before it begins. */
    self->interval_ms = find_interval_ms (self);
    context_after (ctx, MS_TO_NS (self->interval_ms), TIMER_HEARTBEAT);
}

static int agent_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    agent_t *self = state;
    self->args = args;
    self->interval_ms = self->args->heartbeat_ms;
    self->led_ns = self->used_ns = context_now (ctx);
    /*  Not 0, and below 2^63, because some JSON readers support only signed numbers. */
    self->session = (context_random (ctx) >> 1) | 1;
    (void)error;
    known_masters_init (&self->masters, self->args->masters_index, self->args->masters,
                        self->args->master_count);
    follow_pause (self, ctx, 0);
    if (adoption_is_loaded (self->args->adoption))
        adopt_state (self, ctx);
    context_after (ctx, 0, TIMER_HEARTBEAT);
    return 0;
}

static void agent_stop (void *state, context_t *ctx)
{
    agent_t *self = state;
    (void)ctx;
    if (adoption_has_begun (self->args->adoption))
        leave_state (self);
    message_release (&self->pause);
    const message_t **retained[] = {&self->assignment, &self->tasks, &self->shards, &self->gpus,
                                    &self->addresses, &self->usage};
    for (size_t i = 0; i < sizeof (retained) / sizeof (retained[0]); i++)
        if (*retained[i])
            message_release ((message_t **)retained[i]);
    known_masters_clear (&self->masters);
    for (size_t i = 0; i < self->clients.count; i++)
        if (self->clients.items[i].profile)
            message_release ((message_t **)&self->clients.items[i].profile);
    for (size_t i = 0; i < self->profiles.count; i++)
        message_release ((message_t **)&self->profiles.items[i].message);
    drop_early_joins (self);
    array_free (&self->early_joins);
    array_free (&self->profiles);
    array_free (&self->answers);
    array_free (&self->clients);
    array_free (&self->points);
    waits_free (&self->waits);
    standstills_free (&self->standstills);
}

const behaviour_t agent_behaviour = {
    .name = "agent",
    .state_size = sizeof (agent_t),
    .start = agent_start,
    .receive = agent_receive,
    .timer = agent_timer,
    .end_turn = agent_end_turn,
    .stop = agent_stop,
};
