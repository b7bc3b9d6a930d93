/*  sightings - brings the networks from which nodes connect to this master into the ledger */
#include "actors/anomalies/sightings.h"

#include "transport/identity.h"
#include "transport/origin.h"

#include <stdio.h>

enum { WAITING_MAX = 65536 };

typedef struct {
    record_key_t node;
    char network[ORIGIN_TEXT_MAX], address[ORIGIN_TEXT_MAX];
    bool proposed;
} waiting_t;

void sightings_add (sightings_t *self, const record_key_t *node, const char *address)
{
    waiting_t seen = {.node = *node};
    char host[ORIGIN_TEXT_MAX], hex[65];
    origin_t origin;
    if (!origin_of_host (address, &origin) || origin_is_local (&origin))
        return;
    bool is_v6 = strchr (origin_host (&origin, seen.address), ':');
    size_t kept = is_v6 ? 4 : 14;
    memset (origin.address + kept, 0, sizeof origin.address - kept);
    snprintf (seen.network, sizeof seen.network, "%.50s/%d", origin_host (&origin, host),
              is_v6 ? 32 : 16);
    key_to_hex (node, hex);
    waiting_t *waiting =
        cases_upsert (&self->waiting, sizeof *waiting, WAITING_MAX, CASE_KEY (hex, seen.network));
    if (waiting && !*waiting->network)
        *waiting = seen;
}

static bool is_known (tables_txn_t *txn, const char *master, const waiting_t *waiting)
{
    arena_t arena;
    known_networks_t known;
    arena_init (&arena, 0, NULL, 0);
    bool found = ledger_get (txn, LEDGER_NETWORKS, ledger_key_node (&waiting->node), &arena, &known,
                             NULL) > 0 &&
                 record_strings_has (&known.masters, master) &&
                 record_strings_has (&known.networks, waiting->network);
    arena_reset (&arena);
    return found;
}

void sightings_propose (sightings_t *self, context_t *ctx, tables_txn_t *txn, int64_t clock_ms)
{
    if (self->request || !self->waiting.count)
        return;
    sighting_t items[ANOMALY_BATCH_MAX];
    note_networks_t command = {*context_node (ctx), {items, 0}, context_wall_ms (ctx), clock_ms};
    char master[KNOWN_MASTER_SIZE];
    known_networks_master (context_node (ctx), master);
    for (size_t i = self->waiting.count; i-- > 0 && command.sightings.count < ANOMALY_BATCH_MAX;) {
        waiting_t *waiting = self->waiting.items[i].value;
        waiting->proposed = !is_known (txn, master, waiting);
        if (waiting->proposed)
            items[command.sightings.count++] =
                (sighting_t){waiting->node, waiting->network, waiting->address};
        else
            cases_remove (&self->waiting, i);
    }
    if (command.sightings.count)
        self->request = command_propose (ctx, &note_networks_record, &command);
}

bool sightings_take_reply (sightings_t *self, const message_t *reply)
{
    if (!self->request || reply->correlation != self->request)
        return false;
    self->request = 0;
    for (size_t i = self->waiting.count; i-- > 0;) {
        waiting_t *waiting = self->waiting.items[i].value;
        if (waiting->proposed && message_body (reply, proposed))
            cases_remove (&self->waiting, i);
        else
            waiting->proposed = false;
    }
    return true;
}

void sightings_free (sightings_t *self)
{
    cases_free (&self->waiting);
}
