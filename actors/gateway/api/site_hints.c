/*  site_hints - suggests a site to a worker that joins without one */
#include "actors/gateway/api/site_hints.h"

#include "transport/connect/url.h"
#include "transport/origin.h"
#include "transport/resolve.h"

#include <stdlib.h>

enum { WORKERS_FOR_SITE = 2, MASTERS_ROOM = 9 };

/*  A home has one IPv4 address, or one IPv6 /64. */
static size_t network_size (const origin_t *origin)
{
    static const uint8_t mapped[12] = {[10] = 0xff, 0xff};
    return memcmp (origin->address, mapped, sizeof (mapped)) == 0 ? 16 : 8;
}

static const char *name_network (const origin_t *origin, arena_t *arena)
{
    const uint8_t *at = origin->address;
    return network_size (origin) == 16
               ? arena_printf (arena, "net-%u-%u-%u-%u", at[12], at[13], at[14], at[15])
               : arena_printf (arena, "net-%x-%x-%x-%x", at[0] * 256U + at[1], at[2] * 256U + at[3],
                               at[4] * 256U + at[5], at[6] * 256U + at[7]);
}

static bool is_public (const origin_t *origin)
{
    return !origin_is_local (origin) && !origin_is_private (origin);
}

static bool is_in_network (const worker_t *worker, const origin_t *network)
{
    char host[256], port[16];
    origin_t origin;
    for (size_t i = 0; i < worker->addresses.count; i++)
        if (resolve_split (worker->addresses.items[i], host, port) == 0 &&
            origin_of_host (host, &origin) &&
            memcmp (origin.address, network->address, network_size (network)) == 0)
            return true;
    return false;
}

/*  A worker with a public address gets no private ones: in its network they belong to other machines.
    Returns true if it has added the endpoint. */
static bool add_neighbour (site_hint_t *hint, const char *site, const char *endpoint,
                           arena_t *arena)
{
    char host[256], port[16];
    origin_t origin;
    if (hint->neighbours.count == NEIGHBOURS_MAX || resolve_split (endpoint, host, port) ||
        (origin_of_host (host, &origin) && (*hint->site ? !is_public (&origin) : origin_is_local (&origin))))
        return false;
    hint->neighbours.items[hint->neighbours.count++] =
        (neighbour_t){site, arena_strdup (arena, host), (uint16_t)strtoul (port, NULL, 10)};
    return true;
}

static void add_worker (site_hint_t *hint, size_t room, const worker_t *worker, arena_t *arena)
{
    size_t same = 0;
    for (size_t i = 0; i < hint->neighbours.count; i++)
        same += strcmp (hint->neighbours.items[i].site, worker->site) == 0;
    if (same >= WORKERS_FOR_SITE || hint->neighbours.count >= room || worker_is_silent (worker))
        return;
    for (size_t i = 0; i < worker->addresses.count; i++)
        if (add_neighbour (hint, worker->site, worker->addresses.items[i], arena))
            return;
}

static void add_master (site_hint_t *hint, const master_t *master, arena_t *arena)
{
    const char *host = url_skip_scheme (master->api);
    const char *door = *host ? arena_printf (arena, "tcp://%s", host) : NULL;
    const char *site = *master->site ? master->site : "default";
    if (!door || !add_neighbour (hint, site, door, arena))
        add_neighbour (hint, site, master->endpoint, arena);
}

int site_hint_make (site_hint_t *ret_hint, const char *address, tables_txn_t *txn, arena_t *arena,
                    nexus_error_t *error)
{
    site_hint_t hint = {.site = ""};
    origin_t origin;
    worker_t *workers = NULL;
    void *masters = NULL;
    size_t worker_count = 0, master_count = 0;
    char machine[ORIGIN_TEXT_MAX];
    if (!origin_of_host (address, &origin)) {
        *ret_hint = hint;
        return 0;
    }
    if (ledger_list_workers (txn, arena, &workers, &worker_count, error) ||
        ledger_list (txn, LEDGER_MASTERS, NULL, NULL, 0, arena, &masters, &master_count, error))
        return -1;
    for (size_t i = 0; is_public (&origin) && i < worker_count; i++)
        if (is_in_network (&workers[i], &origin)) {
            *ret_hint = (site_hint_t){.site = workers[i].site};
            return 0;
        }
    if (is_public (&origin))
        hint.site = name_network (&origin, arena);
    else if (origin_is_local (&origin))
        hint.machine = arena_strdup (arena, origin_name_loopback (machine));
    hint.neighbours.items = arena_alloc (arena, NEIGHBOURS_MAX * sizeof (neighbour_t));
    if (!hint.neighbours.items)
        return nexus_error_set (error, NEXUS_EXHAUSTED, "no memory to find the worker's site");
    /*  Workers come first: their site may differ from that of a master beside them. */
    for (size_t i = 0; i < worker_count; i++)
        add_worker (&hint, NEIGHBOURS_MAX - MASTERS_ROOM, &workers[i], arena);
    for (size_t i = 0; is_public (&origin) && i < master_count; i++)
        add_master (&hint, (const master_t *)masters + i, arena);
    *ret_hint = hint;
    return 0;
}
