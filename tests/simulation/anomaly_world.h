/*  anomaly_world - three masters with the real actor "anomalies" and one real ledger, in virtual time

    Workers are models: a test sets what each one sends and which path it uses.
*/
#pragma once

#include "actors/anomalies/anomalies.h"
#include "actors/protocol/tables/anomaly.h"
#include "actors/protocol/tables/drill.h"
#include "actors/protocol/messages/traffic.h"
#include "runtime/simulator/harness.h"
#include "tests/unit/ledger_fixture.h"
#include "transport/link.h"
#include "transport/paths/path.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

enum { MASTERS = 3, WORKERS = 6, MASTER_KEY = 100, STEPS_PER_MINUTE = 60000 / TRAFFIC_PERIOD_MS };
#define MIB (UINT64_C (1) << 20)

static const char *const master_names[MASTERS] = {"m1", "m2", "m3"};
static const char *const worker_names[WORKERS] = {"w0", "w1", "w2", "w3", "w4", "w5"};
static const char *const worker_sites[WORKERS] = {"hq", "hq", "lab", "lab", "home", "cloud"};

typedef struct {
    worker_t record;
    char address[48];
    uint64_t incarnation;
    traffic_row_t rows[2]; /* in each report; those without a site and a node are left out */
    path_t path;           /* without a node: none */
} model_t;

typedef struct {
    ledger_fixture_t ledger;
    anomalies_args_t args[MASTERS];
    harness_t *masters[MASTERS];
    uint64_t incarnations[MASTERS];
    size_t leader;
    bool no_majority;
    model_t workers[WORKERS];
    size_t proposals, shared, charged; /* messages so far */
} world_t;

static inline void put_row (world_t *self, ledger_table_t table, ledger_key_t key, const void *row)
{
    buffer_t bytes = {0};
    tables_txn_t *txn = tables_begin (self->ledger.tables, true, NULL);
    record_encode (ledger_table_record (table), row, &bytes);
    assert_int_equal (
        tables_put (txn, table, ledger_slice (&key), (slice_t){bytes.data, bytes.size}, NULL), 0);
    assert_int_equal (tables_commit (&txn, NULL), 0);
    buffer_free (&bytes);
}

static inline void put_worker (world_t *self, size_t w)
{
    const worker_t *record = &self->workers[w].record;
    put_row (self, LEDGER_WORKERS, ledger_key_node (&record->key), record);
}

static inline void set_drill (world_t *self, drill_phase_t phase)
{
    drill_entry_t entry;
    record_init (&drill_entry_record, &entry);
    entry.drill.id = "1";
    entry.drill.phase = (int)phase;
    put_row (self, LEDGER_DRILLS, drill_key ("1"), &entry);
}

/*  ---- connections ------------------------------------------------------------------------ */

static inline void tell_worker (world_t *self, size_t m, size_t w, bool up)
{
    const model_t *worker = &self->workers[w];
    harness_deliver (self->masters[m], NULL, &peer_event_record,
                     &(peer_event_t){worker->record.key, ROLE_WORKER, up, worker->address,
                                     worker->record.name, worker->incarnation, ""});
}

static inline void tell_master (world_t *self, size_t m, size_t other, bool up)
{
    if (m != other)
        harness_deliver (self->masters[m], NULL, &peer_event_record,
                         &(peer_event_t){key_of (MASTER_KEY + (unsigned)other), ROLE_MASTER, up,
                                         "192.0.2.1", master_names[other],
                                         self->incarnations[other], ""});
}

static inline void reconnect_worker (world_t *self, size_t w)
{
    for (size_t m = 0; m < MASTERS; m++) {
        tell_worker (self, m, w, false);
        tell_worker (self, m, w, true);
    }
}

static inline void reconnect_master (world_t *self, size_t other)
{
    for (size_t m = 0; m < MASTERS; m++) {
        tell_master (self, m, other, false);
        tell_master (self, m, other, true);
    }
}

static inline void elect (world_t *self, size_t leader)
{
    self->leader = leader;
    for (size_t m = 0; m < MASTERS; m++)
        harness_deliver (self->masters[m], NULL, &leadership_record,
                         &(leadership_t){.leader = key_of (MASTER_KEY + (unsigned)leader),
                                         .leading = m == leader});
}

static inline void start_master (world_t *self, size_t m)
{
    record_key_t key = key_of (MASTER_KEY + (unsigned)m);
    self->args[m] = (anomalies_args_t){self->ledger.tables, master_names[m]};
    self->masters[m] = harness_new (&anomalies_behaviour, &self->args[m], &key, NULL);
    for (size_t w = 0; w < WORKERS; w++)
        tell_worker (self, m, w, true);
    for (size_t other = 0; other < MASTERS; other++)
        tell_master (self, m, other, true);
}

static inline void restart_master (world_t *self, size_t m)
{
    harness_destroy (&self->masters[m]);
    self->incarnations[m]++;
    start_master (self, m);
    reconnect_master (self, m);
    elect (self, m == self->leader ? (m + 1) % MASTERS : self->leader);
}

static inline void refuse (world_t *self, size_t m, const char *address, uint64_t keys,
                           uint64_t tokens)
{
    harness_deliver (self->masters[m], NULL, &refusal_record, &(refusal_t){address, keys, tokens});
}

/*  ---- time ------------------------------------------------------------------------------- */

#define EACH_SENT(h, kind, body) \
    for (const kind##_t *(body); \
         harness_count (h, &kind##_record) && ((body) = harness_find (h, kind));)

static inline void apply_proposals (world_t *self, harness_t *h)
{
    EACH_SENT (h, propose, propose)
    {
        self->proposals++;
        if (self->no_majority) {
            harness_reply_failure (h, harness_message (h), NEXUS_UNAVAILABLE, "no leader");
            continue;
        }
        assert_int_equal (ledger_fixture_apply_bytes (&self->ledger, propose->command.data,
                                                      propose->command.size),
                          NEXUS_OK);
        harness_reply (h, harness_message (h), &proposed_record, &(proposed_t){.value = ""});
        for (size_t m = 0; m < MASTERS; m++)
            harness_deliver (self->masters[m], NULL, &ledger_changed_record,
                             &(ledger_changed_t){.tables = self->ledger.changed});
    }
}

/*  Returns the receiver of the present message. A test may have given it another key. */
static inline model_t *find_receiver (world_t *self, harness_t *h)
{
    size_t w = 0;
    while (w < WORKERS &&
           !record_key_equal (&self->workers[w].record.key, &harness_message (h)->to.node))
        w++;
    return &self->workers[w < WORKERS ? w : harness_message (h)->to.node.bytes[1]];
}

static inline void answer_as_workers (world_t *self, harness_t *h)
{
    EACH_SENT (h, meter_get, get)
    {
        model_t *worker = find_receiver (self, h);
        size_t count = 0;
        while (count < 2 &&
               (worker->rows[count].site || !record_key_is_zero (&worker->rows[count].node)))
            count++;
        harness_reply (h, harness_message (h), &meter_report_record,
                       &(meter_report_t){get->received + 1, {worker->rows, count}});
    }
    EACH_SENT (h, paths_get, get)
    {
        assert_string_equal (get->job_id, "");
        model_t *worker = find_receiver (self, h);
        harness_reply (h, harness_message (h), &path_list_record,
                       &(path_list_t){{&worker->path, !record_key_is_zero (&worker->path.node)}});
    }
    self->charged += harness_count (h, &site_traffic_record);
}

/*  Lets TRAFFIC_PERIOD_MS pass. */
static inline void step (world_t *self)
{
    for (size_t m = 0; m < MASTERS; m++)
        harness_advance (self->masters[m], TRAFFIC_PERIOD_MS);
    for (size_t m = 0; m < MASTERS; m++) {
        harness_t *h = self->masters[m];
        record_key_t key = key_of (MASTER_KEY + (unsigned)m);
        address_t from = address_remote (&key, "anomalies", 0);
        apply_proposals (self, h);
        answer_as_workers (self, h);
        EACH_SENT (h, refusals, refusals)
        {
            self->shared++;
            harness_deliver (self->masters[harness_message (h)->to.node.bytes[1] - MASTER_KEY],
                             &from, &refusals_record, refusals);
        }
        harness_clear (h);
    }
}

static inline void pass_minutes (world_t *self, unsigned minutes)
{
    for (unsigned i = 0; i < minutes * STEPS_PER_MINUTE; i++)
        step (self);
}

/*  ---- the whole -------------------------------------------------------------------------- */

/*  The masters are in hq. */
static inline world_t *world_new (void)
{
    world_t *self = memory_new (sizeof *self);
    master_t masters[MASTERS];
    conf_member_t members[MASTERS];
    ledger_fixture_init (&self->ledger);
    for (unsigned m = 0; m < MASTERS; m++) {
        record_init (&master_record, &masters[m]);
        masters[m].key = key_of (MASTER_KEY + m);
        masters[m].name = master_names[m];
        masters[m].site = "hq";
        members[m] = (conf_member_t){.key = masters[m].key, .voter = true, .incarnation = 1};
    }
    assert_int_equal (COMMAND (&self->ledger, change_masters, .masters = {masters, MASTERS},
                               .conf = {.members = {members, MASTERS}}),
                      NEXUS_OK);
    for (unsigned m = 0; m < MASTERS; m++)
        put_row (self, LEDGER_MASTERS, ledger_key_node (&masters[m].key), &masters[m]);
    for (unsigned w = 0; w < WORKERS; w++) {
        model_t *worker = &self->workers[w];
        record_init (&worker_record, &worker->record);
        worker->record.key = key_of (w);
        worker->record.name = worker_names[w];
        worker->record.site = worker_sites[w];
        snprintf (worker->address, sizeof worker->address, "198.51.100.%u", w + 1);
        put_worker (self, w);
    }
    for (size_t m = 0; m < MASTERS; m++)
        start_master (self, m);
    elect (self, 0);
    return self;
}

static inline void world_destroy (world_t *self)
{
    for (size_t m = 0; m < MASTERS; m++)
        harness_destroy (&self->masters[m]);
    ledger_fixture_clear (&self->ledger);
    free (self);
}

/*  Returns the number of events with the topic anomaly, and the newest one. */
static inline size_t list_raised (world_t *self, event_t *ret_newest)
{
    void *rows = NULL;
    size_t count = 0, raised = 0;
    tables_txn_t *txn = tables_begin (self->ledger.tables, false, NULL);
    assert_int_equal (
        ledger_list (txn, LEDGER_EVENTS, NULL, NULL, 0, &self->ledger.arena, &rows, &count, NULL),
        0);
    *ret_newest = (event_t){.name = "", .state = "", .message = ""};
    for (const event_t *event = rows; count--; event++)
        if (event->topic == EVENT_ANOMALY) {
            *ret_newest = *event;
            raised++;
        }
    assert_int_equal (tables_count (txn, LEDGER_ANOMALIES),
                      raised < ANOMALIES_MAX ? raised : ANOMALIES_MAX);
    tables_abort (&txn);
    return raised;
}

static inline void expect_count (world_t *self, size_t count)
{
    event_t newest;
    step (self); /* a finding is proposed within a second */
    size_t raised = list_raised (self, &newest);
    if (raised != count)
        fail_msg ("%zu anomalies instead of %zu; the newest: %s %s", raised, count, newest.state,
                  newest.message);
}
