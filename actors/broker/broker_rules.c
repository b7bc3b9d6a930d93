#include "actors/broker/broker_rules.h"

#include "actors/protocol/rules/slow_link.h"
#include "actors/protocol/tables/site.h"
#include "runtime/array.h"
#include "transport/connect/host_port.h"
#include "transport/resolve.h"

#include <math.h>
#include <stdio.h>

static bool get_worker (tables_txn_t *txn, const record_key_t *key, arena_t *arena,
                        worker_t *ret_worker)
{
    return ledger_get (txn, LEDGER_WORKERS, ledger_key_node (key), arena, ret_worker, NULL) > 0;
}

static bool has_row (tables_txn_t *txn, ledger_table_t table, ledger_key_t key)
{
    slice_t value;
    return key.size && tables_get (txn, table, ledger_slice (&key), &value);
}

/*  ---- a shared job ------------------------------------------------------------- */

/*  Copies the job of a placement, and stops. */
static bool take_job (void *context, slice_t key, slice_t value)
{
    (void)value;
    if (key.size > sizeof (record_key_t))
        snprintf (context, 64, "%.*s", (int)(key.size - sizeof (record_key_t)),
                  (const char *)key.data + sizeof (record_key_t));
    return false;
}

/*  Finds the first job of a worker from this one on, or with `after`, behind it. */
static bool find_job (tables_txn_t *txn, const record_key_t *worker, const char *job, bool after,
                      char found[64])
{
    ledger_key_t prefix = ledger_key_node (worker);
    ledger_key_t first = ledger_key_placement (worker, job, after, after ? UINT32_MAX : 0);
    *found = 0;
    tables_each (txn, LEDGER_PLACEMENTS, ledger_slice (&prefix), ledger_slice (&first), take_job,
                 found);
    return *found;
}

int broker_find_pair (tables_txn_t *txn, const record_key_t *caller, const record_key_t *callee,
                      arena_t *arena, broker_pair_t *ret_pair, nexus_error_t *error)
{
    broker_pair_t pair = {.job_id = NULL};
    char job[64] = "", other[64];
    bool known = !record_key_equal (caller, callee) &&
                 get_worker (txn, caller, arena, &pair.caller) &&
                 get_worker (txn, callee, arena, &pair.callee);
    while (known && !pair.job_id && find_job (txn, caller, job, true, job))
        if (find_job (txn, callee, job, false, other) && strcmp (job, other) == 0 &&
            has_row (txn, LEDGER_ACTIVE, ledger_key_text (job)))
            pair.job_id = arena_strdup (arena, job);
    if (!pair.job_id)
        return nexus_error_set (error, NEXUS_DENIED, "the two workers share no job");
    *ret_pair = pair;
    return 0;
}

/*  ---- hosts ---------------------------------------------------------------------- */

typedef struct {
    const broker_host_t *host;
    worker_t worker;
    uint64_t costs[5]; /* the first counts most */
} candidate_t;

static int compare_candidates (const void *left, const void *right)
{
    const candidate_t *a = left, *b = right;
    for (size_t i = 0; i < sizeof a->costs / sizeof a->costs[0]; i++)
        if (a->costs[i] != b->costs[i])
            return a->costs[i] < b->costs[i] ? -1 : 1;
    return record_key_compare (&a->host->key, &b->host->key);
}

bool broker_may_host (tables_txn_t *txn, const record_key_t *key, arena_t *arena,
                      worker_t *ret_worker)
{
    return get_worker (txn, key, arena, ret_worker) && ret_worker->state == WORKER_ACTIVE &&
           !ret_worker->drain && ret_worker->door;
}

/*  Returns 0 if the site is not tested. */
static double read_uplink (tables_txn_t *txn, const worker_t *worker, arena_t *arena)
{
    site_t site;
    const ledger_key_t key = ledger_key_text (worker->site);
    return key.size && ledger_get (txn, LEDGER_SITES, key, arena, &site, NULL) > 0
               ? (double)site.uplink
               : 0;
}

const broker_host_t *broker_choose_host (tables_txn_t *txn, const broker_host_t *hosts,
                                         size_t count, const broker_pair_t *pair,
                                         const tunnel_ask_t *ask, arena_t *arena,
                                         worker_t *ret_worker)
{
    ARRAY (candidate_t) candidates = {0};
    /*  Both ends have reached this rate with a master, so a master is a better host than a slow worker. */
    const double usual =
        fmin (read_uplink (txn, &pair->caller, arena), read_uplink (txn, &pair->callee, arena));
    for (const broker_host_t *host = hosts; host < hosts + count; host++) {
        worker_t worker;
        if (record_key_equal (&host->key, &pair->caller.key) ||
            record_key_equal (&host->key, &pair->callee.key) ||
            !broker_may_host (txn, &host->key, arena, &worker) ||
            slow_link_find_lag (read_uplink (txn, &worker, arena), usual) >= SLOW_LINK_LAG)
            continue;
        *array_add (&candidates) = (candidate_t){
            .host = host,
            .worker = worker,
            .costs = {record_key_equal (&host->key, &ask->prefer)  ? 0
                      : record_key_equal (&host->key, &ask->avoid) ? 2
                                                                   : 1,
                      !host->open,
                      strcmp (worker.site, pair->caller.site) != 0 &&
                          strcmp (worker.site, pair->callee.site) != 0,
                      host->round_trip_us / 10000,
                      /*  Among hosts that are about as near, different pairs get different ones. */
                      (uint8_t)(host->key.bytes[1] ^ pair->caller.key.bytes[1] ^
                                pair->callee.key.bytes[1])}};
    }
    const broker_host_t *chosen = NULL;
    if (ask->choice < candidates.count) {
        qsort (candidates.items, candidates.count, sizeof (candidate_t), compare_candidates);
        chosen = candidates.items[ask->choice].host;
        *ret_worker = candidates.items[ask->choice].worker;
    }
    array_free (&candidates);
    return chosen;
}

record_strings_t broker_list_doors (const worker_t *worker, const char *first, arena_t *arena)
{
    record_strings_t doors = {arena_alloc (arena, TUNNEL_DOORS_MAX * sizeof (char *)), 0};
    if (first && doors.items)
        doors.items[doors.count++] = first;
    for (size_t i = 0; doors.items && i < worker->addresses.count; i++) {
        char host[256], port[16], text[HOST_PORT_TEXT_SIZE];
        if (resolve_split (worker->addresses.items[i], host, port) < 0)
            continue;
        const char *door =
            arena_printf (arena, "tcp://%s", host_port_text (host, (uint16_t)worker->door, text));
        if (door && doors.count < TUNNEL_DOORS_MAX && !record_strings_has (&doors, door))
            doors.items[doors.count++] = door;
    }
    return doors;
}

record_strings_t broker_list_doors_back (const broker_pair_t *pair, arena_t *arena)
{
    record_strings_t all = broker_list_doors (&pair->caller, NULL, arena), doors = {all.items, 0};
    record_strings_t own = broker_list_doors (&pair->callee, NULL, arena);
    for (size_t i = 0; i < all.count; i++)
        if (!record_strings_has (&own, all.items[i]))
            doors.items[doors.count++] = all.items[i];
    return doors;
}

/*  ---- the end ---------------------------------------------------------------------- */

tunnel_ends_t broker_find_ends (tables_txn_t *txn, const tunnel_lease_t *leases, size_t count,
                                arena_t *arena)
{
    tunnel_ends_t ends = {.ends.items = arena_alloc (arena, (count + 1) * sizeof (tunnel_end_t))};
    uint64_t applied = ledger_number (txn, LEDGER_APPLIED);
    for (size_t i = 0; ends.ends.items && i < count; i++) {
        const tunnel_lease_t *lease = &leases[i];
        if (lease->index > applied)
            continue;
        if (!has_row (txn, LEDGER_ACTIVE, ledger_key_text (lease->job_id)))
            ends.ends.items[ends.ends.count++] =
                (tunnel_end_t){.job_id = arena_strdup (arena, lease->job_id)};
        else if (!has_row (txn, LEDGER_WORKERS, ledger_key_node (&lease->node)))
            ends.ends.items[ends.ends.count++] = (tunnel_end_t){.job_id = "", .node = lease->node};
    }
    if (arena->failed || tables_failed (txn, NULL))
        ends.ends.count = 0;
    return ends;
}
