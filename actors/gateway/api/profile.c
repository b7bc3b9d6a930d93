/*  profile - the operation that says where the time of a training goes

    Asks the workers of the job for the measurements of their ranks and aggregators. A worker that
    does not answer is left out. Then it asks the masters whether they slow down its tunnels. */
#include "actors/gateway/api/diagnosis.h"
#include "actors/gateway/api/handlers.h"
#include "actors/gateway/api/membership.h"
#include "actors/gateway/api/throughput.h"
#include "transport/door/tunnel_host.h"

#include <math.h>
#include <stdlib.h>
#include <string.h>

enum { ANSWER_MS = 1500, MASTER_MS = 500, PATHS_MAX = 4096 };

typedef struct {
    job_t job;
    task_t *tasks;
    size_t task_count;
} profiled_t;

/*  ---- the answer ----------------------------------------------------------------------------- */

static double in_round (const exchange_profile_t *from, uint64_t us)
{
    return from->rounds ? (double)us / 1000 / (double)from->rounds : 0;
}

static void set_rates (rank_profile_t *rank, const exchange_profile_t *from, uint64_t blocked_us)
{
    double seconds = (double)from->time_us / 1e6, sent = 0, received = 0;
    if (seconds < 1)
        return;
    for (size_t i = 0; i < from->traffic.count; i++) {
        sent += (double)from->traffic.items[i].sent;
        received += (double)from->traffic.items[i].received;
    }
    rank->measured_ms = seconds * 1000;
    rank->blocked_percent = 100 * (double)blocked_us / (double)from->time_us;
    rank->sent_per_s = (uint64_t)fmin (sent / seconds, (double)INT64_MAX);
    rank->received_per_s = (uint64_t)fmin (received / seconds, (double)INT64_MAX);
}

static void add_rank (job_profile_t *out, const exchange_profile_t *from, const char *worker)
{
    uint64_t blocked = from->blocked_us < from->time_us ? from->blocked_us : from->time_us;
    uint64_t waiting = from->waiting_us < blocked ? from->waiting_us : blocked;
    out->ranks.items[out->ranks.count++] =
        (rank_profile_t){.rank = from->rank,
                         .worker = worker,
                         .round_ms = in_round (from, from->time_us),
                         .computing_ms = in_round (from, from->time_us - blocked),
                         .waiting_ms = in_round (from, waiting),
                         .transfer_ms = in_round (from, blocked - waiting),
                         .encoding_ms = in_round (from, from->encoding_us),
                         .decoding_ms = in_round (from, from->decoding_us),
                         .stalled_ms = from->stalled_ms,
                         .waits_for = from->waits_for ? from->waits_for : ""};
    set_rates (&out->ranks.items[out->ranks.count - 1], from, blocked);
}

/*  Adds what was sent. Each transfer counts once: where it was sent. */
static void add_traffic (job_profile_t *out, const exchange_profile_t *from,
                         worker_profile_t *worker)
{
    for (size_t i = 0; from->rounds && i < from->traffic.count; i++) {
        const hop_traffic_t *traffic = &from->traffic.items[i];
        size_t k = 0;
        while (k < out->traffic.count && (out->traffic.items[k].hop != traffic->hop ||
                                          out->traffic.items[k].codec != traffic->codec))
            k++;
        if (k == out->traffic.count)
            out->traffic.items[out->traffic.count++] =
                (hop_traffic_t){.hop = traffic->hop,
                                .codec = traffic->codec,
                                .codec_name = hop_traffic_name_codec (traffic->codec)};
        out->traffic.items[k].sent += traffic->sent / from->rounds;
        out->traffic.items[k].received += traffic->received / from->rounds;
        if (traffic->hop != HOP_BETWEEN_WORKERS)
            continue;
        worker->sent += traffic->sent / from->rounds;
        worker->received += traffic->received / from->rounds;
    }
}

static void add_profile (job_profile_t *out, const exchange_profile_t *from,
                         worker_profile_t *worker)
{
    add_traffic (out, from, worker);
    if (from->aggregator) {
        worker->summing_ms += in_round (from, from->summing_us);
        worker->encoding_ms += in_round (from, from->encoding_us);
        worker->decoding_ms += in_round (from, from->decoding_us);
        if (from->nccl_fault && *from->nccl_fault)
            worker->nccl_fault = from->nccl_fault;
    } else if (out->ranks.count < 4096) {
        add_rank (out, from, worker->worker);
    }
}

static const char *name_worker (const call_t *call, const record_key_t *key)
{
    const job_profile_t *out = call->output;
    for (size_t i = 0; i < out->workers.count; i++)
        if (record_key_equal (&call->answered.items[i].to.node, key))
            return out->workers.items[i].worker;
    return NULL;
}

/*  Both directions of a pair of workers are one path. transfer_ms is the sum until divide_paths. */
static void add_paths (const call_t *call, const exchange_profile_t *from, const char *worker)
{
    job_profile_t *out = call->output;
    for (size_t i = 0; i < from->paths.count; i++) {
        const exchange_path_t *path = &from->paths.items[i];
        const char *other = name_worker (call, &path->node);
        if (!other || !path->chunks)
            continue;
        bool ordered = strcmp (worker, other) < 0;
        const char *first = ordered ? worker : other, *second = ordered ? other : worker;
        size_t k = 0;
        while (k < out->paths.count && (strcmp (out->paths.items[k].worker, first) != 0 ||
                                        strcmp (out->paths.items[k].other, second) != 0))
            k++;
        if (k == PATHS_MAX)
            continue;
        if (k == out->paths.count)
            out->paths.items[out->paths.count++] =
                (path_profile_t){.worker = first, .other = second};
        out->paths.items[k].chunks += path->chunks;
        out->paths.items[k].transfer_ms += (double)path->transfer_us / 1000;
    }
}

static void divide_paths (job_profile_t *out)
{
    for (size_t i = 0; i < out->paths.count; i++)
        out->paths.items[i].transfer_ms /= (double)out->paths.items[i].chunks;
}

/*  Ranks that keep the others waiting wait least themselves. */
static int compare_ranks (const void *a, const void *b)
{
    const rank_profile_t *x = a, *y = b;
    if (!x->stalled_ms != !y->stalled_ms)
        return x->stalled_ms ? 1 : -1;
    if (x->waiting_ms < y->waiting_ms || x->waiting_ms > y->waiting_ms)
        return x->waiting_ms < y->waiting_ms ? -1 : 1;
    if (x->round_ms + y->round_ms <= 0 && fabs (x->blocked_percent - y->blocked_percent) > 0)
        return x->blocked_percent < y->blocked_percent ? -1 : 1;
    return (x->rank > y->rank) - (x->rank < y->rank);
}

/*  Returns the mean of the ranks. It is 0 if one of them has only calls of communicators: then
    rounds do not describe the job. */
static double find_round_ms (const job_profile_t *out)
{
    double round_ms = 0;
    for (size_t i = 0; i < out->ranks.count; i++) {
        const rank_profile_t *rank = &out->ranks.items[i];
        if (rank->measured_ms > 0 && rank->round_ms <= 0)
            return 0;
        round_ms += rank->round_ms / (double)out->ranks.count;
    }
    return round_ms;
}

static int write_encoding (call_t *call)
{
    job_profile_t *out = call->output;
    const exchange_profile_t *chosen = NULL;
    for (size_t i = 0; i < call->answered.count; i++) {
        const exchange_profiles_t *answer =
            message_body (call->answered.items[i].reply, exchange_profiles);
        for (size_t k = 0; answer && k < answer->profiles.count; k++) {
            const exchange_profile_t *profile = &answer->profiles.items[k];
            if (profile->codec > (chosen ? chosen->codec : CODEC_AUTO) ||
                (chosen && profile->codec == chosen->codec &&
                 profile->link_bytes_per_s > chosen->link_bytes_per_s))
                chosen = profile;
        }
    }
    char *text = chosen ? arena_alloc (&call->arena, DIAGNOSIS_MAX) : NULL;
    if (chosen && !text)
        return nexus_error_set (&call->error, NEXUS_EXHAUSTED, "the job does not fit into memory");
    if (chosen)
        diagnosis_write_encoding (chosen, text);
    out->encoding = text ? text : "";
    return 0;
}

/*  Replaces the summary if the tunnel.bandwidth of a master is the limit. Else it may add advice. */
static void write_tunnel_limit (const call_t *call, char text[DIAGNOSIS_MAX])
{
    const profiled_t *self = call->state;
    bool has_tunnels = false;
    for (size_t i = 0; self->job.phase == JOB_RUNNING && i < call->answered.count; i++) {
        const record_key_t *node = &call->answered.items[i].to.node;
        const tunnel_usage_t *usage = message_body (call->answered.items[i].reply, tunnel_usage);
        for (size_t k = 0; usage && k < usage->jobs.count; k++) {
            if (strcmp (usage->jobs.items[k].job_id, self->job.id) != 0)
                continue;
            has_tunnels |= usage->jobs.items[k].tunnels > 0;
            if (usage->jobs.items[k].limited)
                diagnosis_write_tunnel_limit (call->output,
                                              record_key_is_zero (node)
                                                  ? call->master
                                                  : master_states_name (call->masters, node),
                                              usage->bytes_per_s_max, text);
        }
    }
    if (has_tunnels)
        diagnosis_advise_open_worker (text);
}

static int write_throughput (call_t *call)
{
    const profiled_t *self = call->state;
    job_profile_t *out = call->output;
    ARRAY (throughput_report_t) reports = {0};
    for (size_t i = 0; i < call->answered.count; i++) {
        const exchange_profiles_t *answer =
            message_body (call->answered.items[i].reply, exchange_profiles);
        for (size_t k = 0; answer && k < answer->steps.count; k++)
            *array_add (&reports) = (throughput_report_t){.key = call->answered.items[i].to.node,
                                                          .worker = out->workers.items[i].worker,
                                                          .steps = &answer->steps.items[k]};
    }
    const throughput_facts_t facts = {.job = &self->job,
                                      .tasks = self->tasks,
                                      .task_count = self->task_count,
                                      .reports = reports.items,
                                      .report_count = reports.count,
                                      .profile = out,
                                      .now_ms = context_wall_ms (call->ctx)};
    const int rc = throughput_describe (&facts, &call->arena, &out->throughput);
    array_free (&reports);
    return rc ? nexus_error_set (&call->error, NEXUS_EXHAUSTED, "the job does not fit into memory")
              : 0;
}

static int show_profile (call_t *call)
{
    const profiled_t *self = call->state;
    job_profile_t *out = call->output;
    char *text = arena_alloc (&call->arena, DIAGNOSIS_MAX);
    out->ranks.items = arena_alloc (&call->arena, 4096 * sizeof (*out->ranks.items));
    out->traffic.items = arena_alloc (&call->arena, HOP_TRAFFIC_MAX * sizeof (hop_traffic_t));
    out->paths.items = arena_alloc (&call->arena, PATHS_MAX * sizeof (path_profile_t));
    if (!text || !out->paths.items || !out->ranks.items || !out->traffic.items)
        return nexus_error_set (&call->error, NEXUS_EXHAUSTED, "the job does not fit into memory");
    for (size_t i = 0; i < call->answered.count; i++) {
        const exchange_profiles_t *answer =
            message_body (call->answered.items[i].reply, exchange_profiles);
        if (answer) {
            out->workers.items[i].files_per_s = answer->files_per_s;
            out->workers.items[i].logs_per_s = answer->logs_per_s;
        }
        for (size_t k = 0; answer && k < answer->profiles.count; k++) {
            add_profile (out, &answer->profiles.items[k], &out->workers.items[i]);
            add_paths (call, &answer->profiles.items[k], out->workers.items[i].worker);
        }
    }
    divide_paths (out);
    qsort (out->ranks.items, out->ranks.count, sizeof (*out->ranks.items), compare_ranks);
    out->round_ms = find_round_ms (out);
    if (write_encoding (call) || write_throughput (call))
        return -1;
    diagnosis_write (&self->job, self->tasks, self->task_count, out, text);
    write_tunnel_limit (call, text);
    out->summary = text;
    return 0;
}

/*  ---- the questions -------------------------------------------------------------------------- */

/*  Asks a worker, unless it was asked already or is silent. */
static int ask_worker (call_t *call, const record_key_t *key)
{
    const profiled_t *self = call->state;
    job_profile_t *out = call->output;
    worker_t worker;
    for (size_t i = 0; i < call->questions.count; i++)
        if (record_key_equal (&call->questions.items[i].to.node, key))
            return 0;
    if (record_key_is_zero (key))
        return 0;
    int found = ledger_get (call->txn, LEDGER_WORKERS, ledger_key_node (key), &call->arena, &worker,
                            &call->error);
    if (found <= 0 || worker_is_silent (&worker))
        return found < 0 ? -1 : 0;
    address_t agent = address_remote (key, "agent", 0);
    out->workers.items[out->workers.count++] =
        (worker_profile_t){.worker = worker.name, .nccl_fault = ""};
    return call_ask (call, &agent, &profiles_read_record, &(profiles_read_t){self->job.id},
                     ANSWER_MS, show_profile);
}

/*  These questions follow those to the workers, which have the order of job_profile.workers. */
static int ask_masters (call_t *call)
{
    const profiled_t *self = call->state;
    for (size_t i = 0; i < call->masters->count; i++) {
        const record_key_t *key = &call->masters->items[i].master.key;
        address_t to = record_key_equal (key, context_node (call->ctx))
                           ? address_local ("tunnels", 0)
                           : address_remote (key, "tunnels", 0);
        if (call_ask (call, &to, &tunnel_usage_get_record, &(tunnel_usage_get_t){self->job.id},
                      MASTER_MS, show_profile) < 0)
            return -1;
    }
    return 0;
}

int api_profile_job (call_t *call)
{
    job_profile_t *out = call->output;
    profiled_t *self = arena_alloc (&call->arena, sizeof (*self));
    shard_t *shards;
    size_t shard_count;
    if (!self)
        return nexus_error_set (&call->error, NEXUS_EXHAUSTED, "the job does not fit into memory");
    call->state = self;
    if (call_find_job (call, ((const job_name_t *)call->input)->job_id, &self->job) ||
        ledger_list_tasks (call->txn, self->job.id, &call->arena, &self->tasks, &self->task_count,
                           &call->error) ||
        ledger_list_shards (call->txn, self->job.id, &call->arena, &shards, &shard_count,
                            &call->error) ||
        membership_read (call->txn, &self->job, self->tasks, self->task_count, &call->arena,
                         &out->membership, &call->error))
        return -1;
    out->job_id = self->job.id;
    out->phase = self->job.phase;
    out->workers.items = arena_alloc (&call->arena, (self->task_count + shard_count + 1) *
                                                        sizeof (*out->workers.items));
    if (!out->workers.items)
        return nexus_error_set (&call->error, NEXUS_EXHAUSTED, "the job does not fit into memory");
    bool running = !job_phase_ended ((job_phase_t)self->job.phase);
    for (size_t i = 0; running && i < self->task_count; i++)
        if (ask_worker (call, &self->tasks[i].worker) < 0)
            return -1;
    for (size_t i = 0; running && i < shard_count; i++)
        if (ask_worker (call, &shards[i].worker) < 0)
            return -1;
    if (out->workers.count > 1 && shard_count && ask_masters (call) < 0)
        return -1;
    return call->questions.count ? CALL_WAITS : show_profile (call);
}
