#include "actors/scheduler/reach_table.h"

#include "transport/paths/probe.h"

#include <stdio.h>

enum {
    GROUPS_MAX = 8,  /* of callers, for one job */
    TESTS_MAX = 64,  /* that are kept for one host */
    WAITS_MAX = 256, /* of jobs */
    VALID_MS = 600000,
    COST_DOUBTFUL = 1,
    COST_TUNNEL = 2
};

typedef struct {
    record_key_t caller;
    uint64_t request; /* 0: it has ended */
    bool reached;
    uint64_t version; /* of both workers' addresses */
    int64_t began_ns;
} test_t;

typedef struct {
    record_key_t key;
    bool answers;
    uint64_t network;
    ARRAY (test_t) tests; /* oldest first */
} host_t;

/*  Workers with ranks of a job that reach the same hosts. A host does not test itself, so there are
    two of them. */
typedef struct {
    const cluster_worker_t *first, *second;
} group_t;

typedef struct {
    group_t items[GROUPS_MAX];
    size_t count;
} groups_t;

/*  ---- what is known ------------------------------------------------------------------ */

static host_t *find_host (const reach_table_t *self, const cluster_worker_t *worker)
{
    return key_table_find (&self->hosts, &worker->worker.key);
}

static uint64_t network_of (const reach_table_t *self, const cluster_worker_t *worker)
{
    const host_t *host = find_host (self, worker);
    return host ? host->network : 0;
}

static const test_t *find_test (const host_t *host, const cluster_worker_t *caller)
{
    for (size_t i = 0; i < host->tests.count; i++)
        if (record_key_equal (&host->tests.items[i].caller, &caller->worker.key))
            return &host->tests.items[i];
    return NULL;
}

static uint64_t version_of (const cluster_worker_t *caller, const cluster_worker_t *host)
{
    return reach_version (&caller->worker) + reach_version (&host->worker);
}

void reach_table_take (reach_table_t *self, const worker_reach_t *reach)
{
    host_t *host = key_table_find (&self->hosts, &reach->key);
    if (!host) {
        host = memory_new (sizeof *host);
        host->key = reach->key;
        key_table_add (&self->hosts, &reach->key, host);
    }
    host->answers = reach->answers;
    host->network = reach->network;
}

bool reach_table_take_reply (reach_table_t *self, const message_t *reply)
{
    for (size_t i = 0; self->waits.count && i < self->hosts.count; i++) {
        host_t *host = self->hosts.items[i].value;
        for (size_t k = 0; k < host->tests.count; k++) {
            test_t *test = &host->tests.items[k];
            if (test->request != reply->correlation)
                continue;
            test->request = 0;
            test->reached = message_body (reply, probe_answer);
            return true;
        }
    }
    return false;
}

static void remove_host (reach_table_t *self, host_t *host)
{
    key_table_remove (&self->hosts, &host->key);
    array_free (&host->tests);
    free (host);
}

void reach_table_expire (reach_table_t *self, const cluster_state_t *cluster, int64_t now_ns)
{
    for (size_t i = self->hosts.count; i > 0; i--) {
        host_t *host = self->hosts.items[i - 1].value;
        const cluster_worker_t *worker = cluster_find_worker (cluster, &host->key);
        for (size_t k = host->tests.count; worker && k > 0; k--) {
            const test_t *test = &host->tests.items[k - 1];
            const cluster_worker_t *caller = cluster_find_worker (cluster, &test->caller);
            if (!caller || test->version != version_of (caller, worker) ||
                now_ns - test->began_ns > MS_TO_NS (VALID_MS))
                array_remove (&host->tests, k - 1);
        }
        if (!worker)
            remove_host (self, host);
    }
    while (self->waits.count &&
           now_ns - self->waits.items[0].since_ns > MS_TO_NS (4 * REACH_WAIT_MS))
        array_remove (&self->waits, 0);
}

void reach_table_clear (reach_table_t *self)
{
    while (self->hosts.count)
        remove_host (self, self->hosts.items[self->hosts.count - 1].value);
    key_table_free (&self->hosts);
    array_free (&self->waits);
}

/*  ---- costs ------------------------------------------------------------------------------ */

static bool are_neighbours (const reach_table_t *self, const cluster_worker_t *a,
                            const cluster_worker_t *b)
{
    return a->site == b->site && network_of (self, a) == network_of (self, b);
}

static groups_t find_groups (const reach_table_t *self, const cluster_state_t *cluster,
                             const size_t *ranks)
{
    groups_t groups = {.count = 0};
    for (size_t i = 0; i < cluster->worker_count; i++) {
        const cluster_worker_t *worker = &cluster->workers[i];
        size_t k = 0;
        if (!ranks[i])
            continue;
        while (k < groups.count && !are_neighbours (self, groups.items[k].first, worker))
            k++;
        if (k < groups.count)
            groups.items[k].second = worker;
        else if (k < GROUPS_MAX)
            groups.items[groups.count++].first = worker;
    }
    return groups;
}

/*  Returns the worker that stands for its group, or NULL if there is nothing to find out: the host
    names only one address, or both run on the machine of this master. */
static const cluster_worker_t *find_caller (const reach_table_t *self, const group_t *group,
                                            const cluster_worker_t *host)
{
    const cluster_worker_t *caller = group->first == host ? group->second : group->first;
    bool open = caller && host->worker.addresses.count && find_host (self, host) &&
                (network_of (self, caller) || network_of (self, host));
    return open ? caller : NULL;
}

static size_t cost_of (const reach_table_t *self, const cluster_worker_t *caller,
                       const cluster_worker_t *worker)
{
    const host_t *host = find_host (self, worker);
    const test_t *test = find_test (host, caller);
    if (test && !test->request)
        return test->reached ? 0 : COST_TUNNEL;
    return host->answers || network_of (self, caller) == host->network ? 0 : COST_DOUBTFUL;
}

void reach_table_costs (const reach_table_t *self, const cluster_state_t *cluster,
                        const size_t *ranks, size_t *ret_costs)
{
    groups_t groups = self ? find_groups (self, cluster, ranks) : (groups_t){.count = 0};
    for (size_t i = 0; i < cluster->worker_count; i++) {
        ret_costs[i] = 0;
        for (size_t k = 0; k < groups.count; k++) {
            const cluster_worker_t *caller =
                find_caller (self, &groups.items[k], &cluster->workers[i]);
            ret_costs[i] += caller ? cost_of (self, caller, &cluster->workers[i]) : 0;
        }
    }
}

/*  ---- tests ---------------------------------------------------------------------------------- */

/*  Returns true if the result is still missing. */
static bool test (reach_table_t *self, context_t *ctx, const cluster_worker_t *caller,
                  const cluster_worker_t *worker)
{
    host_t *host = find_host (self, worker);
    const test_t *known = find_test (host, caller);
    if (known || !caller->worker.addresses.count)
        return known && known->request;
    if (host->tests.count == TESTS_MAX)
        array_remove (&host->tests, 0);
    address_t to = address_remote (&caller->worker.key, "probe", 0);
    probe_ask_t ask = reach_probe (&worker->worker, worker->worker.addresses, REACH_TEST_MS);
    *array_add (&host->tests) =
        (test_t){.caller = caller->worker.key,
                 .request = context_request (ctx, &to, &probe_ask_record, &ask, REACH_WAIT_MS),
                 .version = version_of (caller, worker),
                 .began_ns = context_now (ctx)};
    return true;
}

static bool test_hosts (reach_table_t *self, context_t *ctx, const cluster_state_t *cluster,
                        const place_job_t *plan)
{
    size_t *ranks = memory_new ((cluster->worker_count + 1) * sizeof *ranks);
    bool open = false;
    for (size_t i = 0; i < plan->tasks.count; i++)
        ranks[cluster_find_worker (cluster, &plan->tasks.items[i].worker) - cluster->workers]++;
    groups_t groups = find_groups (self, cluster, ranks);
    free (ranks);
    for (size_t i = 0; i < plan->shards.count; i++) {
        const cluster_worker_t *host = cluster_find_worker (cluster, &plan->shards.items[i].worker);
        for (size_t k = 0; host && k < groups.count; k++) {
            const cluster_worker_t *caller = find_caller (self, &groups.items[k], host);
            open |= caller && test (self, ctx, caller, host);
        }
    }
    return open;
}

bool reach_table_test (reach_table_t *self, context_t *ctx, const cluster_state_t *cluster,
                       const place_job_t *plan)
{
    size_t i = 0;
    while (i < self->waits.count && strcmp (self->waits.items[i].job_id, plan->job_id) != 0)
        i++;
    bool waited = i < self->waits.count;
    if (waited ? context_now (ctx) - self->waits.items[i].since_ns >= MS_TO_NS (REACH_WAIT_MS)
               : i == WAITS_MAX)
        return false;
    if (!plan->shards.count || !test_hosts (self, ctx, cluster, plan))
        return false;
    if (!waited) {
        reach_wait_t *wait = array_add (&self->waits);
        snprintf (wait->job_id, sizeof wait->job_id, "%s", plan->job_id);
        wait->since_ns = context_now (ctx);
    }
    return true;
}
