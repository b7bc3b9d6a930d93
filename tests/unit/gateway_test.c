/*  gateway_test - the operations of the API, called with HTTP requests */
#include "actors/gateway/api/gateway.h"
#include "actors/gateway/api/master_states.h"
#include "actors/gateway/http/exchange.h"
#include "actors/protocol/messages/cluster_version.h"
#include "actors/protocol/messages/release.h"
#include "actors/protocol/messages/api.h"
#include "actors/protocol/messages/bundle.h"
#include "actors/protocol/messages/consensus.h"
#include "actors/protocol/messages/enrolment.h"
#include "actors/protocol/tables/ledger.h"
#include "actors/protocol/tables/purge.h"
#include "actors/protocol/messages/session.h"
#include "runtime/array.h"
#include "runtime/simulator/harness.h"
#include "transport/door/tunnel_host.h"
#include "transport/refusal.h"

#include <setjmp.h>
#include <stdarg.h>
#include <cmocka.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define KEY(n) ((record_key_t){{n, n, n}})

/*  A request and its response. */
typedef struct {
    http_exchange_t exchange;
    uint64_t correlation; /* 0: the response is complete */
} asked_t;

typedef struct {
    tables_t *tables;
    harness_t *harness;
    gateway_args_t args;
    json_t *json; /* the body of the last response */
    ARRAY (asked_t *) asked;
    arena_t arena;
    uint64_t events;
} fixture_t;

static const master_t masters[] = {
    {{{1, 1, 1}}, "m1", "tcp://127.0.0.1:1", "https://127.0.0.1:11"},
    {{{2, 2, 2}}, "m2", "tcp://127.0.0.1:2", "https://127.0.0.1:12"},
    {{{3, 3, 3}}, "m3", "tcp://127.0.0.1:3", "https://127.0.0.1:13"},
};

static void put (fixture_t *fixture, ledger_table_t table, ledger_key_t key, const record_t *record,
                 const void *value)
{
    buffer_t bytes = {0};
    record_encode (record, value, &bytes);
    tables_txn_t *txn = tables_begin (fixture->tables, true, NULL);
    assert_int_equal (
        tables_put (txn, table, ledger_slice (&key), (slice_t){bytes.data, bytes.size}, NULL), 0);
    assert_int_equal (tables_commit (&txn, NULL), 0);
    buffer_free (&bytes);
}

static job_t make_job (const char *id, uint64_t number, job_phase_t phase)
{
    job_t job;
    record_init (&job_record, &job);
    static const char *command[] = {"true"};
    job.id = id;
    job.number = number;
    job.phase = (int)phase;
    job.spec.name = "mnist";
    job.spec.command = (record_strings_t){command, 1};
    return job;
}

static void put_number (fixture_t *fixture, const char *name, uint8_t number)
{
    uint8_t bytes[8] = {[7] = number};
    tables_txn_t *txn = tables_begin (fixture->tables, true, NULL);
    assert_int_equal (tables_put (txn, LEDGER_META, SLICE (name), (slice_t){bytes, 8}, NULL), 0);
    assert_int_equal (tables_commit (&txn, NULL), 0);
}

static void put_event (fixture_t *fixture, uint8_t index, event_topic_t topic, const char *name,
                       const char *state)
{
    event_t event = {.index = index,
                     .topic = (int)topic,
                     .name = name,
                     .rank = -1,
                     .state = state,
                     .message = ""};
    put (fixture, LEDGER_EVENTS, ledger_key_event (index, fixture->events++), &event_record,
         &event);
    put_number (fixture, LEDGER_LAST_EVENT, index);
}

/*  Each change of a job's phase has an event. */
static void put_job (fixture_t *fixture, const char *id, uint64_t number, job_phase_t phase)
{
    job_t job = make_job (id, number, phase);
    put (fixture, LEDGER_JOBS, ledger_key_text (id), &job_record, &job);
    put_event (fixture, (uint8_t)(100 + fixture->events), EVENT_JOB, id,
               record_choice_name (&job_phase_choices, (int)phase));
}

static void put_worker (fixture_t *fixture, const char *name, uint8_t n, worker_state_t state)
{
    worker_t worker;
    record_init (&worker_record, &worker);
    worker.key = KEY (n);
    worker.name = name;
    worker.site = "home";
    worker.protection.sandbox = SANDBOX_NONE;
    worker.state = (int)state;
    put (fixture, LEDGER_WORKERS, ledger_key_node (&worker.key), &worker_record, &worker);
    tables_txn_t *txn = tables_begin (fixture->tables, true, NULL);
    assert_int_equal (
        tables_put (txn, LEDGER_NAMES, SLICE (name), (slice_t){worker.key.bytes, 32}, NULL), 0);
    assert_int_equal (tables_commit (&txn, NULL), 0);
}

static int setup (void **state)
{
    fixture_t *fixture = calloc (1, sizeof (*fixture));
    fixture->tables = tables_open_memory (ledger_table_names, LEDGER_TABLES);
    put_number (fixture, LEDGER_CLUSTER_VERSION, CLUSTER_VERSION);
    fixture->args = (gateway_args_t){fixture->tables, "m1", masters, 3};
    record_key_t node = masters[0].key;
    fixture->harness = harness_new (&gateway_behaviour, &fixture->args, &node, NULL);
    assert_non_null (fixture->harness);
    /*  At the start it subscribes and sends probes. */
    assert_non_null (harness_expect (fixture->harness, leadership_subscribe));
    assert_int_equal (harness_count (fixture->harness, &gateway_probe_record), 2);
    harness_clear (fixture->harness);
    *state = fixture;
    return 0;
}

static int teardown (void **state)
{
    fixture_t *fixture = *state;
    harness_destroy (&fixture->harness);
    for (size_t i = 0; i < fixture->asked.count; i++) {
        http_exchange_free (&fixture->asked.items[i]->exchange);
        free (fixture->asked.items[i]);
    }
    array_free (&fixture->asked);
    tables_close (&fixture->tables);
    json_decref (fixture->json);
    free (fixture);
    return 0;
}

static void lead (fixture_t *fixture, uint8_t n)
{
    leadership_t leadership = {.term = 4, .leader = KEY (n), .leading = n == 1, .commit = 9};
    harness_deliver (fixture->harness, NULL, &leadership_record, &leadership);
}

/*  Answers the read barrier, if there is one: this master's ledger is up to date. */
static void confirm (fixture_t *fixture)
{
    if (!harness_count (fixture->harness, &read_barrier_record))
        return;
    assert_non_null (harness_find (fixture->harness, read_barrier));
    harness_reply (fixture->harness, harness_message (fixture->harness), &done_record,
                   &(done_t){0});
}

/*  Sends a request without a read barrier. Returns its number, for answer (). */
static uint64_t ask_unconfirmed (fixture_t *fixture, api_role_t role, const char *method,
                                 const char *path, record_map_t query, record_map_t headers,
                                 const char *body)
{
    http_request_t request = {.method = method,
                              .path = path,
                              .query = query,
                              .headers = headers,
                              .body = {(const uint8_t *)body, body ? strlen (body) : 0},
                              .user = "alice",
                              .role = role,
                              .address = "10.0.0.7"};
    asked_t *asked = calloc (1, sizeof (*asked));
    *array_add (&fixture->asked) = asked;
    if (http_exchange_begin (&asked->exchange, &request))
        asked->correlation =
            harness_ask (fixture->harness, NULL, &api_call_record, &asked->exchange.call);
    return fixture->asked.count - 1;
}

static uint64_t ask_as (fixture_t *fixture, api_role_t role, const char *method, const char *path,
                        record_map_t query, record_map_t headers, const char *body)
{
    uint64_t asked = ask_unconfirmed (fixture, role, method, path, query, headers, body);
    confirm (fixture);
    return asked;
}

static uint64_t ask (fixture_t *fixture, const char *method, const char *path, const char *body)
{
    return ask_as (fixture, API_ADMIN, method, path, (record_map_t){0}, (record_map_t){0}, body);
}

/*  Returns the response. If it has JSON, this is in fixture->json. */
static const http_response_t *answer (fixture_t *fixture, uint64_t number)
{
    asked_t *asked = fixture->asked.items[number];
    if (asked->correlation) {
        assert_non_null (harness_expect_reply (fixture->harness, asked->correlation, api_answer));
        http_exchange_end (&asked->exchange, harness_message (fixture->harness));
        asked->correlation = 0;
    }
    const http_response_t *response = &asked->exchange.response;
    json_decref (fixture->json);
    fixture->json = json_loadb ((const char *)response->body.data, response->body.size, 0, NULL);
    return response;
}

/*  Returns the proposed command, which names the user that asked for it. */
static record_bytes_t proposed_command (const propose_t *propose, const char *operation,
                                        const char *target, arena_t *arena)
{
    user_command_t asked;
    assert_int_equal (command_kind (propose->command.data, propose->command.size),
                      user_command_record.id);
    assert_int_equal (record_decode (&user_command_record, propose->command.data + 2,
                                     propose->command.size - 2, arena, &asked, NULL),
                      0);
    assert_string_equal (asked.audit.user, "alice");
    assert_string_equal (asked.audit.role, "admin");
    assert_string_equal (asked.audit.address, "10.0.0.7");
    assert_string_equal (asked.audit.operation, operation);
    assert_string_equal (asked.audit.target, target);
    return asked.command;
}

/*  Answers the last proposal: it was applied at that index, on this master too. */
static void apply_proposal (fixture_t *fixture, uint8_t index, const char *value)
{
    harness_reply (fixture->harness, harness_message (fixture->harness), &proposed_record,
                   &(proposed_t){.index = index, .value = value});
    const ledger_wait_t *wait = harness_expect (fixture->harness, ledger_wait);
    assert_non_null (wait);
    assert_int_equal (wait->index, index);
    put_number (fixture, LEDGER_APPLIED, index);
    harness_reply (fixture->harness, harness_message (fixture->harness), &done_record,
                   &(done_t){index});
}

static const char *header (const http_response_t *response, const char *name)
{
    for (size_t i = 0; i < response->header_count; i++)
        if (strcmp (response->headers[i].key, name) == 0)
            return response->headers[i].value;
    return NULL;
}

static const char *text (const json_t *json, const char *key)
{
    const char *value = json_string_value (json_object_get (json, key));
    return value ? value : "(none)";
}

static json_int_t number (const json_t *json, const char *key)
{
    return json_integer_value (json_object_get (json, key));
}

/*  Answers the gateway's request for data that is not in the ledger. */
static void give_view (fixture_t *fixture, const cluster_view_t *view)
{
    assert_non_null (harness_expect (fixture->harness, cluster_view_get));
    if (view)
        harness_reply (fixture->harness, harness_message (fixture->harness), &cluster_view_record,
                       view);
    else
        harness_reply_failure (fixture->harness, harness_message (fixture->harness),
                               NEXUS_UNAVAILABLE, "nobody");
}

static void test_health (void **state)
{
    fixture_t *fixture = *state;
    uint64_t asked =
        ask_as (fixture, API_NO_ROLE, "GET", "/livez", (record_map_t){0}, (record_map_t){0}, NULL);
    assert_int_equal (answer (fixture, asked)->status, 200);
    static const struct {
        member_state_t member_state;
        const char *text;
    } reasons[] = {
        {MEMBER_STATE_MEMBER, "an election is going on"},
        {MEMBER_STATE_BOOTSTRAPPING, "must run at the same time; m2, m3 cannot be reached yet"},
        {MEMBER_STATE_JOINING, "nexus master add"},
        {MEMBER_STATE_REFUSED, "that the cluster knows"},
        {MEMBER_STATE_NOT_MEMBER, "was removed"},
        {MEMBER_STATE_FOREIGN, "different `masters:`"},
    };
    for (size_t i = 0; i < sizeof (reasons) / sizeof (reasons[0]); i++) {
        leadership_t leadership = {.term = 1, .member_state = (int)reasons[i].member_state};
        harness_deliver (fixture->harness, NULL, &leadership_record, &leadership);
        const http_response_t *why = answer (fixture, ask (fixture, "GET", "/readyz", NULL));
        assert_int_equal (why->status, 503);
        assert_non_null (
            memmem (why->body.data, why->body.size, reasons[i].text, strlen (reasons[i].text)));
    }
    lead (fixture, 2);
    const http_response_t *ready = answer (fixture, ask (fixture, "GET", "/readyz", NULL));
    assert_int_equal (ready->status, 200);
    assert_string_equal (header (ready, "X-Nexus-Leader"), "m2");
}

/*  Returns the number of masters in the next report; -1: none was proposed. */
static int reported (fixture_t *fixture)
{
    report_masters_t report;
    arena_t arena;
    const propose_t *propose = harness_find (fixture->harness, propose);
    if (!propose)
        return -1;
    assert_int_equal (command_kind (propose->command.data, propose->command.size),
                      report_masters_record.id);
    arena_init (&arena, 0, NULL, 0);
    assert_int_equal (record_decode (&report_masters_record, propose->command.data + 2,
                                     propose->command.size - 2, &arena, &report, NULL),
                      0);
    put (fixture, LEDGER_META, ledger_key_text (LEDGER_PROBLEMS), &report_masters_record, &report);
    harness_reply (fixture->harness, harness_message (fixture->harness), &proposed_record,
                   &(proposed_t){.index = 1, .value = ""});
    for (size_t i = 0; i < report.problems.count; i++)
        assert_int_equal (report.problems.items[i].health,
                          record_key_equal (&report.problems.items[i].key, &masters[2].key)
                              ? MASTER_SILENT
                              : MASTER_DISK_LOW);
    arena_reset (&arena);
    return (int)report.problems.count;
}

/*  Lets m2 answer the probes of some seconds; m3 does not run. */
static void pass (fixture_t *fixture, int seconds, bool disk_low)
{
    for (int i = 0; i < seconds; i++) {
        harness_advance (fixture->harness, MASTER_STATES_PERIOD_MS);
        while (harness_count (fixture->harness, &gateway_probe_record)) {
            assert_non_null (harness_find (fixture->harness, gateway_probe));
            const message_t *probe = harness_message (fixture->harness);
            if (record_key_equal (&probe->to.node, &masters[1].key))
                harness_reply (fixture->harness, probe, &gateway_state_record,
                               &(gateway_state_t){.disk_low = disk_low, .release = RELEASE});
        }
    }
}

static void test_leader_reports_masters (void **state)
{
    fixture_t *fixture = *state;
    pass (fixture, 12, false);
    assert_int_equal (harness_count (fixture->harness, &propose_record), 0); /* it does not lead */
    lead (fixture, 1);
    pass (fixture, 1, false);
    assert_int_equal (reported (fixture), 1);
    pass (fixture, 5, false);
    assert_int_equal (harness_count (fixture->harness, &propose_record), 0); /* it is known */
    pass (fixture, 2, true);
    assert_int_equal (reported (fixture), 2);
    pass (fixture, 2, false);
    assert_int_equal (reported (fixture), 1);
}

/*  The space hovers around the limit. */
static void test_a_disk_is_low_until_more_is_free (void **state)
{
    fixture_t *fixture = *state;
    static const struct {
        double mib;
        int reported;
    } steps[] = {{600, 1}, {500, 2}, {530, -1}, {505, -1}, {700, 1}, {530, -1}};
    metric_t *free_bytes = metrics_gauge (context_metrics (harness_context (fixture->harness)),
                                          "nexus_disk_free_bytes",
                                          "Bytes left on the file system of the Raft log", NULL);
    pass (fixture, 12, false);
    lead (fixture, 1);
    for (size_t i = 0; i < sizeof (steps) / sizeof (steps[0]); i++) {
        metric_set (free_bytes, steps[i].mib * 1048576);
        pass (fixture, 2, false);
        bool any = harness_count (fixture->harness, &propose_record);
        assert_int_equal (any, steps[i].reported > 0);
        if (any)
            assert_int_equal (reported (fixture), steps[i].reported);
    }
}

static void test_refusals (void **state)
{
    fixture_t *fixture = *state;
    const http_response_t *response = answer (fixture, ask (fixture, "GET", "/nowhere", NULL));
    assert_int_equal (response->status, 404);
    assert_string_equal (response->content_type, "application/problem+json");
    assert_string_equal (text (fixture->json, "code"), "not_found");
    response = answer (fixture, ask (fixture, "DELETE", "/api/v1/jobs", NULL));
    assert_int_equal (response->status, 405);
    assert_string_equal (header (response, "Allow"), "POST, GET");
    uint64_t asked = ask_as (fixture, API_VIEWER, "POST", "/api/v1/jobs", (record_map_t){0},
                             (record_map_t){0}, "{}");
    assert_int_equal (answer (fixture, asked)->status, 403);
    asked = ask_as (fixture, API_NO_ROLE, "GET", "/api/v1/jobs", (record_map_t){0},
                    (record_map_t){0}, NULL);
    assert_int_equal (answer (fixture, asked)->status, 403);
    record_pair_t unknown[] = {{"limti", "3"}};
    asked = ask_as (fixture, API_VIEWER, "GET", "/api/v1/jobs", (record_map_t){unknown, 1},
                    (record_map_t){0}, NULL);
    assert_int_equal (answer (fixture, asked)->status, 400);
    assert_non_null (strstr (text (fixture->json, "detail"), "limti"));
    record_pair_t large[] = {{"limit", "1001"}};
    asked = ask_as (fixture, API_VIEWER, "GET", "/api/v1/jobs", (record_map_t){large, 1},
                    (record_map_t){0}, NULL);
    assert_int_equal (answer (fixture, asked)->status, 400);
    assert_true (harness_quiet (fixture->harness));
}

static void test_status (void **state)
{
    fixture_t *fixture = *state;
    lead (fixture, 1);
    put_number (fixture, LEDGER_APPLIED, 10);
    put_job (fixture, "mnist-1", 1, JOB_RUNNING);
    put_job (fixture, "mnist-2", 2, JOB_QUEUED);
    put_worker (fixture, "w1", 11, WORKER_ACTIVE);
    put_worker (fixture, "w2", 12, WORKER_LOST);
    /*  m2 answers its probe, and m3 does not. */
    harness_advance (fixture->harness, 1000);
    assert_non_null (harness_find (fixture->harness, gateway_probe));
    assert_int_equal (harness_message (fixture->harness)->to.node.bytes[0], 2);
    gateway_state_t there = {.term = 4, .applied = 8, .release = RELEASE};
    harness_reply (fixture->harness, harness_message (fixture->harness), &gateway_state_record,
                   &there);
    harness_clear (fixture->harness);

    uint64_t asked = ask (fixture, "GET", "/api/v1/cluster/status", NULL);
    worker_view_t seen[] = {{.key = KEY (11), .alive = true}, {.key = KEY (12)}};
    cluster_view_t view = {.workers = {seen, 2}};
    give_view (fixture, &view);
    const http_response_t *response = answer (fixture, asked);
    assert_int_equal (response->status, 200);
    assert_string_equal (header (response, "X-Nexus-Index"), "10");
    assert_string_equal (text (fixture->json, "leader"), "m1");
    assert_int_equal (number (fixture->json, "term"), 4);
    /*  "election" has reported 9, but what is applied is committed. */
    assert_int_equal (number (fixture->json, "commit"), 10);
    json_t *list = json_object_get (fixture->json, "masters");
    assert_int_equal (json_array_size (list), 3);
    static const char *const roles[] = {"leader", "follower", "unknown"};
    for (size_t i = 0; i < 3; i++) {
        assert_string_equal (text (json_array_get (list, i), "role"), roles[i]);
        assert_int_equal (json_is_true (json_object_get (json_array_get (list, i), "reachable")),
                          i < 2);
    }
    assert_int_equal (number (json_array_get (list, 1), "applied"), 8);
    json_t *workers = json_object_get (fixture->json, "workers");
    assert_int_equal (number (workers, "total"), 2);
    assert_int_equal (number (workers, "alive"), 1);
    assert_int_equal (number (workers, "lost"), 1);
    assert_int_equal (number (json_object_get (fixture->json, "jobs"), "running"), 1);
    assert_int_equal (number (json_object_get (fixture->json, "jobs"), "total"), 2);

    /*  Without an answer of the registry it still responds. */
    asked = ask (fixture, "GET", "/api/v1/cluster/status", NULL);
    give_view (fixture, NULL);
    assert_int_equal (answer (fixture, asked)->status, 200);
}

static const char job_json[] =
    "{\"name\": \"mnist\", \"command\": [\"python3\", \"train.py\"], \"gang\": {\"min\": 2}}";

static void test_submit (void **state)
{
    fixture_t *fixture = *state;
    record_pair_t headers[] = {{"content-type", "application/json"}, {"idempotency-key", "k1"}};
    uint64_t asked = ask_as (fixture, API_ADMIN, "POST", "/api/v1/jobs", (record_map_t){0},
                             (record_map_t){headers, 2}, job_json);
    const propose_t *propose = harness_expect (fixture->harness, propose);
    assert_non_null (propose);
    const message_t *question = harness_message (fixture->harness);
    assert_string_equal (question->to.actor, "election");
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    submit_job_t command;
    record_bytes_t inner = proposed_command (propose, "submitJob", "mnist", &arena);
    assert_int_equal (command_kind (inner.data, inner.size), submit_job_record.id);
    assert_int_equal (
        record_decode (&submit_job_record, inner.data + 2, inner.size - 2, &arena, &command, NULL),
        0);
    assert_string_equal (command.spec.name, "mnist");
    assert_int_equal (propose->client >> 63, 1); /* it is derived from the key */
    assert_int_equal (command.spec.gang.min, 2);
    arena_reset (&arena);
    put_job (fixture, "mnist-1", 1, JOB_QUEUED);
    apply_proposal (fixture, 7, "mnist-1");
    const http_response_t *response = answer (fixture, asked);
    assert_int_equal (response->status, 201);
    assert_string_equal (header (response, "Location"), "/api/v1/jobs/mnist-1");
    assert_string_equal (header (response, "X-Nexus-Index"), "7");
    assert_string_equal (text (fixture->json, "id"), "mnist-1");
    assert_string_equal (text (fixture->json, "phase"), "queued");
}

/*  The command is durable, so the client gets its result even if this master lags. */
static void test_submit_on_a_lagging_master (void **state)
{
    fixture_t *fixture = *state;
    uint64_t asked = ask (fixture, "POST", "/api/v1/jobs", job_json);
    assert_non_null (harness_expect (fixture->harness, propose));
    harness_reply (fixture->harness, harness_message (fixture->harness), &proposed_record,
                   &(proposed_t){.index = 7, .value = "mnist-1"});
    harness_advance (fixture->harness, 2100);
    assert_int_equal (answer (fixture, asked)->status, 201);
    assert_string_equal (text (fixture->json, "id"), "mnist-1");
    assert_string_equal (text (json_object_get (fixture->json, "spec"), "name"), "mnist");
}

/*  A job with files waits until "chunks" has found all of them. */
static void test_submit_with_files (void **state)
{
    fixture_t *fixture = *state;
    char job[300];
    uint64_t asked = ask (fixture, "POST", "/api/v1/jobs",
                          "{\"name\": \"a\", \"command\": [\"x\"], \"files\": [\"x\"]}");
    assert_int_equal (answer (fixture, asked)->status, 400);
    assert_non_null (strstr (text (fixture->json, "detail"), "they were not sent"));

    snprintf (job, sizeof (job), "{\"name\": \"a\", \"command\": [\"x\"], \"bundle\": \"%064d\"}",
              7);
    asked = ask (fixture, "POST", "/api/v1/jobs", job);
    const bundle_check_t *check = harness_expect (fixture->harness, bundle_check);
    assert_true (check && check->bundle.bytes[31] == 7);
    harness_reply_failure (fixture->harness, harness_message (fixture->harness), NEXUS_CONFLICT,
                           "the masters lack 1 of 2 chunks");
    assert_int_equal (answer (fixture, asked)->status, 409);

    asked = ask (fixture, "POST", "/api/v1/jobs", job);
    assert_non_null (harness_expect (fixture->harness, bundle_check));
    harness_reply (fixture->harness, harness_message (fixture->harness), &done_record,
                   &(done_t){0});
    assert_non_null (harness_expect (fixture->harness, propose));
    put_job (fixture, "a-1", 1, JOB_QUEUED);
    apply_proposal (fixture, 7, "a-1");
    assert_int_equal (answer (fixture, asked)->status, 201);
}

/*  The hash in the path must be that of the body. */
static void test_chunks (void **state)
{
    fixture_t *fixture = *state;
    char path[200];
    static const char *const wrong[] = {"7", "zz", ""};
    for (int i = 0; i < 2; i++) {
        snprintf (path, sizeof (path), "/api/v1/chunks/%s", wrong[i]);
        assert_int_equal (answer (fixture, ask (fixture, "GET", path, NULL))->status, 400);
    }
    snprintf (path, sizeof (path), "/api/v1/chunks/%064d", 7);
    assert_int_equal (answer (fixture, ask (fixture, "PUT", path, "hello"))->status, 400);
    assert_non_null (strstr (text (fixture->json, "detail"), "another hash"));
    uint64_t asked = ask (fixture, "GET", path, NULL);
    const file_chunk_get_t *get = harness_expect (fixture->harness, file_chunk_get);
    assert_true (get && get->name.bytes[31] == 7);
    harness_reply (fixture->harness, harness_message (fixture->harness), &file_chunk_record,
                   &(file_chunk_t){.data = {(const uint8_t *)"hello", 5}});
    const http_response_t *response = answer (fixture, asked);
    assert_int_equal (response->status, 200);
    assert_int_equal (response->body.size, 5);
}

/*  Returns the status of a request for a chunk, which "chunks" answers with this failure. */
static int get_failing_chunk (fixture_t *fixture, const char *path, nexus_code_t code)
{
    uint64_t asked = ask (fixture, "GET", path, NULL);
    assert_non_null (harness_expect (fixture->harness, file_chunk_get));
    harness_reply_failure (fixture->harness, harness_message (fixture->harness), code, "no chunk");
    return (int)answer (fixture, asked)->status;
}

/*  A purge explains a missing bundle, but no other failure: a later job may have the same files. */
static void test_purged_chunk (void **state)
{
    fixture_t *fixture = *state;
    const ledger_key_t key = purge_key_bundle (&(record_key_t){{[31] = 7}});
    char path[200];
    snprintf (path, sizeof (path), "/api/v1/chunks/%064d", 7);
    put_job (fixture, "a-1", 1, JOB_SUCCEEDED);
    tables_txn_t *txn = tables_begin (fixture->tables, true, NULL);
    assert_int_equal (ledger_put_number (txn, LEDGER_META, key, 1, NULL), 0);
    assert_int_equal (tables_commit (&txn, NULL), 0);
    assert_int_equal (get_failing_chunk (fixture, path, NEXUS_NOT_FOUND), 404);
    assert_non_null (strstr (text (fixture->json, "detail"), "job a-1 was purged"));
    assert_int_equal (get_failing_chunk (fixture, path, NEXUS_UNAVAILABLE), 503);
}

static void test_submit_faults (void **state)
{
    fixture_t *fixture = *state;
    record_pair_t yaml[] = {{"content-type", "application/yaml; charset=utf-8"}};
    uint64_t asked =
        ask_as (fixture, API_ADMIN, "POST", "/api/v1/jobs", (record_map_t){0},
                (record_map_t){yaml, 1}, "name: mnist\ncomand: [true]\ngang:\n  min: 0\n");
    assert_int_equal (answer (fixture, asked)->status, 400);
    json_t *errors = json_object_get (fixture->json, "errors");
    assert_true (json_array_size (errors) >= 3); /* for comand, gang.min, and the missing command */
    bool found = false;
    for (size_t i = 0; i < json_array_size (errors); i++) {
        json_t *fault = json_array_get (errors, i);
        if (strcmp (text (fault, "path"), "gang.min") == 0) {
            assert_int_equal (number (fault, "line"), 4);
            found = true;
        }
    }
    assert_true (found);
    assert_int_equal (
        answer (fixture, ask (fixture, "POST", "/api/v1/jobs", "{\"name\": "))->status, 400);
    assert_int_equal (answer (fixture, ask (fixture, "POST", "/api/v1/jobs", NULL))->status, 400);
    asked = ask (fixture, "POST", "/api/v1/jobs", "{\"name\": \"A b\", \"command\": [\"x\"]}");
    assert_int_equal (answer (fixture, asked)->status, 400);
    assert_string_equal (
        text (json_array_get (json_object_get (fixture->json, "errors"), 0), "path"), "name");
    record_pair_t other[] = {{"content-type", "text/html"}};
    asked = ask_as (fixture, API_ADMIN, "POST", "/api/v1/jobs", (record_map_t){0},
                    (record_map_t){other, 1}, job_json);
    assert_int_equal (answer (fixture, asked)->status, 415);
    assert_true (harness_quiet (fixture->harness));
}

static void test_no_leader (void **state)
{
    fixture_t *fixture = *state;
    uint64_t asked = ask (fixture, "POST", "/api/v1/jobs", job_json);
    assert_non_null (harness_expect (fixture->harness, propose));
    harness_reply_failure (fixture->harness, harness_message (fixture->harness), NEXUS_UNAVAILABLE,
                           "there is no leader");
    const http_response_t *response = answer (fixture, asked);
    assert_int_equal (response->status, 503);
    assert_string_equal (header (response, "Retry-After"), "1");
    assert_string_equal (text (fixture->json, "detail"), "there is no leader");
}

static void test_list (void **state)
{
    fixture_t *fixture = *state;
    put_job (fixture, "zebra-1", 1, JOB_SUCCEEDED);
    put_job (fixture, "ant-2", 2, JOB_RUNNING);
    put_job (fixture, "mouse-3", 3, JOB_QUEUED);
    record_pair_t two[] = {{"limit", "2"}, {"cursor", ""}};
    uint64_t asked = ask_as (fixture, API_VIEWER, "GET", "/api/v1/jobs", (record_map_t){two, 1},
                             (record_map_t){0}, NULL);
    assert_int_equal (answer (fixture, asked)->status, 200);
    json_t *jobs = json_object_get (fixture->json, "jobs");
    assert_int_equal (json_array_size (jobs), 2);
    assert_string_equal (text (json_array_get (jobs, 0), "id"), "zebra-1");
    assert_string_equal (text (json_array_get (jobs, 1), "id"), "ant-2");
    char next[32];
    snprintf (next, sizeof (next), "%s", text (fixture->json, "next"));
    two[1].value = next;
    asked = ask_as (fixture, API_VIEWER, "GET", "/api/v1/jobs", (record_map_t){two, 2},
                    (record_map_t){0}, NULL);
    answer (fixture, asked);
    jobs = json_object_get (fixture->json, "jobs");
    assert_int_equal (json_array_size (jobs), 1);
    assert_string_equal (text (json_array_get (jobs, 0), "id"), "mouse-3");
    assert_string_equal (text (fixture->json, "next"), "");
    record_pair_t filter[] = {{"phase", "queued,running"}, {"reverse", "true"}};
    asked = ask_as (fixture, API_VIEWER, "GET", "/api/v1/jobs", (record_map_t){filter, 2},
                    (record_map_t){0}, NULL);
    answer (fixture, asked);
    jobs = json_object_get (fixture->json, "jobs");
    assert_int_equal (json_array_size (jobs), 2);
    assert_string_equal (text (json_array_get (jobs, 0), "id"), "mouse-3");
    record_pair_t search[] = {{"search", "se-"}};
    asked = ask_as (fixture, API_VIEWER, "GET", "/api/v1/jobs", (record_map_t){search, 1},
                    (record_map_t){0}, NULL);
    answer (fixture, asked);
    jobs = json_object_get (fixture->json, "jobs");
    assert_int_equal (json_array_size (jobs), 1);
    assert_string_equal (text (json_array_get (jobs, 0), "id"), "mouse-3");
    record_pair_t wrong[] = {{"phase", "asleep"}};
    asked = ask_as (fixture, API_VIEWER, "GET", "/api/v1/jobs", (record_map_t){wrong, 1},
                    (record_map_t){0}, NULL);
    assert_int_equal (answer (fixture, asked)->status, 400);
}

static void put_task (fixture_t *fixture, const char *job, uint64_t rank, uint8_t worker,
                      uint64_t attempt, record_key_t earlier)
{
    task_t task;
    task_run_t runs[2];
    record_init (&task_record, &task);
    record_init (&task_run_record, &runs[0]);
    record_init (&task_run_record, &runs[1]);
    task.job_id = job;
    task.rank = rank;
    task.worker = worker ? KEY (worker) : (record_key_t){{0}};
    task.attempt = attempt;
    task.phase = worker ? TASK_RUNNING : TASK_WAITING;
    task.bytes_pushed = 11; /* from earlier runs */
    task.bytes_pulled = 5;
    if (!record_key_is_zero (&earlier)) {
        runs[0].worker = earlier;
        runs[0].attempt = 0;
        task.runs.items = runs;
        task.runs.count = 1;
    }
    put (fixture, LEDGER_TASKS, ledger_key_number (job, rank), &task_record, &task);
}

/*  Returns the responses to all read operations of a job as text, for a caller with that role. */
static char *seen_by (fixture_t *fixture, api_role_t role, const char *path)
{
    uint64_t asked =
        ask_as (fixture, role, "GET", path, (record_map_t){0}, (record_map_t){0}, NULL);
    if (harness_count (fixture->harness, &cluster_view_get_record)) {
        assert_non_null (harness_find (fixture->harness, cluster_view_get));
        harness_reply (fixture->harness, harness_message (fixture->harness), &cluster_view_record,
                       &(cluster_view_t){0});
    }
    assert_int_equal (answer (fixture, asked)->status, 200);
    return json_dumps (fixture->json, JSON_COMPACT);
}

/*  Jobs can have passwords in their environment and in their files, so viewers see neither the
    values nor the name with which they could read the files. */
static void test_secrets_of_jobs (void **state)
{
    fixture_t *fixture = *state;
    job_t job = make_job ("mnist-1", 1, JOB_RUNNING);
    job.spec.env = (record_map_t){(record_pair_t[]){{"PASSWORD", "open-sesame"}}, 1};
    job.spec.bundle = KEY (0xab);
    put (fixture, LEDGER_JOBS, ledger_key_text (job.id), &job_record, &job);
    const char *const paths[] = {"/api/v1/jobs", "/api/v1/jobs/mnist-1"};
    for (size_t i = 0; i < 2; i++) {
        char *text = seen_by (fixture, API_VIEWER, paths[i]);
        assert_non_null (strstr (text, "\"PASSWORD\":\"***\""));
        assert_null (strstr (text, "open-sesame"));
        assert_null (strstr (text, "ababab"));
        free (text);
        text = seen_by (fixture, API_ADMIN, paths[i]);
        assert_non_null (strstr (text, "\"PASSWORD\":\"open-sesame\""));
        assert_non_null (strstr (text, "\"bundle\":\"ababab"));
        free (text);
    }
}

static void test_job_detail (void **state)
{
    fixture_t *fixture = *state;
    put_job (fixture, "mnist-1", 1, JOB_RUNNING);
    put_worker (fixture, "w1", 11, WORKER_ACTIVE);
    put_task (fixture, "mnist-1", 0, 11, 1, (record_key_t){{0}});
    uint64_t asked = ask (fixture, "GET", "/api/v1/jobs/mnist-1", NULL);
    worker_view_t seen[] = {{.key = KEY (11), .alive = true}};
    task_traffic_t traffic[] = {{0, 1, 100, 50}, {0, 0, 7, 7}};
    cluster_view_t view = {.workers = {seen, 1}, .traffic = {traffic, 2}};
    const cluster_view_get_t *get = harness_expect (fixture->harness, cluster_view_get);
    assert_non_null (get);
    assert_string_equal (get->job_id, "mnist-1");
    harness_reply (fixture->harness, harness_message (fixture->harness), &cluster_view_record,
                   &view);
    assert_int_equal (answer (fixture, asked)->status, 200);
    assert_string_equal (text (json_object_get (fixture->json, "job"), "id"), "mnist-1");
    assert_int_equal (json_array_size (json_object_get (fixture->json, "tasks")), 1);
    assert_int_equal (number (fixture->json, "bytes_pushed"), 111);
    assert_int_equal (number (fixture->json, "bytes_pulled"), 55);
    json_t *worker = json_array_get (json_object_get (fixture->json, "workers"), 0);
    assert_string_equal (text (worker, "name"), "w1");
    assert_true (json_is_true (json_object_get (worker, "alive")));
    asked = ask (fixture, "GET", "/api/v1/jobs/nobody-9", NULL);
    give_view (fixture, &view);
    assert_int_equal (answer (fixture, asked)->status, 404);
}

/*  Each worker of the job is asked once. What a silent one knows is missing. */
static void test_profile (void **state)
{
    fixture_t *fixture = *state;
    job_t job = make_job ("mnist-1", 1, JOB_RUNNING);
    job.spec.aggregation.shards = 1;
    put (fixture, LEDGER_JOBS, ledger_key_text (job.id), &job_record, &job);
    put_worker (fixture, "w1", 11, WORKER_ACTIVE);
    put_worker (fixture, "w2", 12, WORKER_ACTIVE);
    put_worker (fixture, "w3", 13, WORKER_LOST);
    for (uint8_t rank = 0; rank < 4; rank++)
        put_task (fixture, "mnist-1", rank, (uint8_t)(11 + rank % 3), 1, (record_key_t){{0}});
    uint64_t asked = ask (fixture, "GET", "/api/v1/jobs/mnist-1/profile", NULL);
    assert_int_equal (harness_count (fixture->harness, &profiles_read_record), 2);
    hop_traffic_t traffic = {
        .hop = HOP_BETWEEN_WORKERS, .codec = CODEC_AUTO, .sent = 4000, .received = 8000};
    exchange_profile_t profiles[] = {{.job_id = "mnist-1",
                                      .rounds = 4,
                                      .time_us = 400000,
                                      .blocked_us = 100000,
                                      .waiting_us = 80000,
                                      .traffic = {&traffic, 1}},
                                     {.job_id = "mnist-1",
                                      .aggregator = true,
                                      .rounds = 2,
                                      .summing_us = 5000,
                                      .traffic = {&traffic, 1}}};
    assert_string_equal (harness_expect (fixture->harness, profiles_read)->job_id, "mnist-1");
    harness_reply (fixture->harness, harness_message (fixture->harness), &exchange_profiles_record,
                   &(exchange_profiles_t){.profiles = {profiles, 2}});
    assert_non_null (harness_expect (fixture->harness, profiles_read));
    harness_reply_failure (fixture->harness, harness_message (fixture->harness), NEXUS_DEADLINE,
                           "no answer");
    assert_int_equal (answer (fixture, asked)->status, 200);
    json_t *rank = json_array_get (json_object_get (fixture->json, "ranks"), 0);
    assert_string_equal (text (rank, "worker"), "w1");
    assert_float_equal (json_real_value (json_object_get (rank, "round_ms")), 100, 1e-9);
    assert_float_equal (json_real_value (json_object_get (rank, "computing_ms")), 75, 1e-9);
    assert_float_equal (json_real_value (json_object_get (rank, "waiting_ms")), 20, 1e-9);
    assert_float_equal (json_real_value (json_object_get (rank, "transfer_ms")), 5, 1e-9);
    json_t *worker = json_array_get (json_object_get (fixture->json, "workers"), 0);
    assert_float_equal (json_real_value (json_object_get (worker, "summing_ms")), 2.5, 1e-9);
    assert_int_equal (number (worker, "sent"), 3000);
    json_t *sum = json_array_get (json_object_get (fixture->json, "traffic"), 0);
    assert_string_equal (text (sum, "codec"), "auto");
    assert_string_equal (text (sum, "codec_name"), "int2");
    assert_int_equal (number (sum, "sent"), 3000);
}

static void test_stop (void **state)
{
    fixture_t *fixture = *state;
    put_job (fixture, "mnist-1", 1, JOB_RUNNING);
    put_job (fixture, "done-2", 2, JOB_SUCCEEDED);
    uint64_t asked = ask (fixture, "POST", "/api/v1/jobs/mnist-1/stop", NULL);
    const propose_t *propose = harness_expect (fixture->harness, propose);
    assert_non_null (propose);
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    record_bytes_t inner = proposed_command (propose, "stopJob", "mnist-1", &arena);
    assert_int_equal (command_kind (inner.data, inner.size), end_job_record.id);
    arena_reset (&arena);
    put_job (fixture, "mnist-1", 1, JOB_STOPPING);
    apply_proposal (fixture, 3, "");
    assert_int_equal (answer (fixture, asked)->status, 202);
    assert_string_equal (text (fixture->json, "phase"), "stopping");
    /*  A job that has ended is not changed. */
    assert_int_equal (
        answer (fixture, ask (fixture, "POST", "/api/v1/jobs/done-2/stop", NULL))->status, 202);
    assert_string_equal (text (fixture->json, "phase"), "succeeded");
    assert_true (harness_quiet (fixture->harness));
}

static uint64_t ask_logs (fixture_t *fixture, record_pair_t *query, size_t count)
{
    return ask_as (fixture, API_VIEWER, "GET", "/api/v1/jobs/mnist-1/logs",
                   (record_map_t){query, count}, (record_map_t){0}, NULL);
}

static void test_logs (void **state)
{
    fixture_t *fixture = *state;
    put_job (fixture, "mnist-1", 1, JOB_RUNNING);
    put_task (fixture, "mnist-1", 0, 12, 1, KEY (11));
    put_worker (fixture, "zoe", 11, WORKER_UNREACHABLE);
    put_task (fixture, "mnist-1", 1, 0, 0, (record_key_t){{0}});
    record_pair_t query[] = {{"offset", "10"}, {"wait", "2s"}, {"attempt", "0"}};
    uint64_t asked = ask_logs (fixture, query, 2);
    const log_read_t *read = harness_expect (fixture->harness, log_read);
    assert_non_null (read);
    assert_int_equal (read->offset, 10);
    assert_int_equal (read->attempt, 1);
    assert_int_equal (read->wait_ms, 2000);
    assert_string_equal (harness_message (fixture->harness)->to.actor, "logs");
    assert_true (record_key_is_zero (&harness_message (fixture->harness)->to.node));
    assert_int_equal (read->follow.bytes[0], 12); /* through the copy of this master */
    log_chunk_t chunk = {.offset = 10, .data = {(const uint8_t *)"hello", 5}, .end = true};
    harness_reply (fixture->harness, harness_message (fixture->harness), &log_chunk_record, &chunk);
    const http_response_t *response = answer (fixture, asked);
    assert_int_equal (response->status, 200);
    assert_int_equal (response->body.size, 5);
    assert_string_equal (header (response, "X-Nexus-Next-Offset"), "15");
    assert_string_equal (header (response, "X-Nexus-End"), "true");
    /*  An earlier run was on another worker, which does not answer. */
    put_worker (fixture, "zoe", 11, WORKER_ACTIVE);
    asked = ask_logs (fixture, query, 3);
    assert_non_null (read = harness_expect (fixture->harness, log_read));
    assert_int_equal (read->follow.bytes[0], 11);
    harness_reply_failure (fixture->harness, harness_message (fixture->harness), NEXUS_UNAVAILABLE,
                           "no connection");
    assert_int_equal (answer (fixture, asked)->status, 503);
    /*  The output of a worker that is gone comes from this master's copy. */
    put_worker (fixture, "zoe", 11, WORKER_UNREACHABLE);
    asked = ask_logs (fixture, query, 3);
    assert_non_null (harness_expect (fixture->harness, log_read));
    assert_int_equal (harness_message (fixture->harness)->to.node.bytes[0], 0);
    harness_reply (fixture->harness, harness_message (fixture->harness), &log_chunk_record, &chunk);
    assert_int_equal (answer (fixture, asked)->status, 200);
    query[2].value = "5";
    assert_int_equal (answer (fixture, ask_logs (fixture, query, 3))->status, 404);
    record_pair_t rank[] = {{"rank", "1"}};
    assert_int_equal (answer (fixture, ask_logs (fixture, rank, 1))->status, 404);
    rank[0].value = "7";
    assert_int_equal (answer (fixture, ask_logs (fixture, rank, 1))->status, 404);
    /*  This worker was removed, and there is no copy. */
    put_task (fixture, "mnist-1", 0, 12, 1, KEY (13));
    query[2].value = "0";
    asked = ask_logs (fixture, query, 3);
    assert_non_null (harness_expect (fixture->harness, log_read));
    harness_reply_failure (fixture->harness, harness_message (fixture->harness), NEXUS_NOT_FOUND,
                           "no log");
    assert_int_equal (answer (fixture, asked)->status, 404);
    assert_non_null (strstr (text (fixture->json, "detail"), "this master has no copy"));
}

/*  Puts a rank that runs on a worker; its earlier run on that worker has ended. */
static void put_run (fixture_t *fixture, uint64_t rank, uint8_t worker)
{
    task_t task;
    task_run_t runs[2];
    record_init (&task_record, &task);
    task.job_id = "mnist-1";
    task.rank = rank;
    task.worker = KEY (worker);
    task.attempt = 1;
    task.phase = TASK_RUNNING;
    for (uint64_t i = 0; i < 2; i++) {
        record_init (&task_run_record, &runs[i]);
        runs[i].worker = task.worker;
        runs[i].worker_name = worker == 11 ? "zoe" : "amy";
        runs[i].attempt = i;
    }
    runs[0].ending = "exited with code 1";
    task.runs.items = runs;
    task.runs.count = 2;
    put (fixture, LEDGER_TASKS, ledger_key_number ("mnist-1", rank), &task_record, &task);
}

static uint64_t ask_lines (fixture_t *fixture, record_pair_t *query, size_t count, bool alive)
{
    uint64_t asked = ask_as (fixture, API_VIEWER, "GET", "/api/v1/jobs/mnist-1/lines",
                             (record_map_t){query, count}, (record_map_t){0}, NULL);
    worker_view_t seen[] = {{.key = KEY (11), .alive = true}, {.key = KEY (12), .alive = alive}};
    give_view (fixture, &(cluster_view_t){.workers = {seen, 2}});
    return asked;
}

/*  Answers the question to a worker with these lines. Returns the position from which the first run
    was requested. */
static log_position_t give_lines (fixture_t *fixture, uint8_t worker, log_line_t *items,
                                  size_t count, bool more)
{
    const log_lines_read_t *read = harness_expect (fixture->harness, log_lines_read);
    assert_non_null (read);
    const address_t *to = &harness_message (fixture->harness)->to;
    assert_int_equal (record_key_is_zero (&to->node) ? read->follow.bytes[0] : to->node.bytes[0],
                      worker);
    log_position_t runs[4];
    assert_in_range (read->runs.count, 1, 4);
    memcpy (runs, read->runs.items, read->runs.count * sizeof (runs[0]));
    log_position_t first = runs[0];
    for (size_t i = 0; i < read->runs.count; i++)
        runs[i].offset += 100;
    log_lines_t lines = {.lines = {items, count}, .runs = {runs, read->runs.count}, .more = more};
    harness_reply (fixture->harness, harness_message (fixture->harness), &log_lines_record, &lines);
    return first;
}

static void expect_lines (const http_response_t *response, const char *lines, const char *more)
{
    assert_int_equal (response->status, 200);
    assert_int_equal (response->body.size, strlen (lines));
    assert_memory_equal (response->body.data, lines, strlen (lines));
    assert_string_equal (header (response, "X-Nexus-More"), more);
}

#define LINE(run, offset, ms, text)              \
    {                                            \
        run, offset, ms,                         \
        {                                        \
            (const uint8_t *)(text), strlen (text) \
        }                                        \
    }

static void test_lines_of_all_ranks (void **state)
{
    fixture_t *fixture = *state;
    put_job (fixture, "mnist-1", 1, JOB_RUNNING);
    put_run (fixture, 0, 11);
    put_run (fixture, 1, 12);
    put_run (fixture, 2, 11);
    /*  Worker 11 has more lines, perhaps older ones than the last line of worker 12. */
    log_line_t zoe[] = {LINE (0, 0, 1000, "a"), LINE (1, 0, 3000, "c")};
    log_line_t amy[] = {LINE (0, 0, 2500, "b"), LINE (0, 50, 4000, "d")};
    record_pair_t query[] = {{"tail", "5"}, {"next", ""}};
    uint64_t asked = ask_lines (fixture, query, 1, true);
    give_lines (fixture, 11, zoe, 2, true);
    give_lines (fixture, 12, amy, 2, false);
    const http_response_t *response = answer (fixture, asked);
    expect_lines (response,
                  "0.1 1970-01-01T00:00:01.000Z a\n"
                  "1.1 1970-01-01T00:00:02.500Z b\n"
                  "2.1 1970-01-01T00:00:03.000Z c\n",
                  "true");
    assert_string_equal (header (response, "X-Nexus-Missing"), "");
    /*  The line that was left out is read again. */
    query[1].value = header (response, "X-Nexus-Next");
    asked = ask_lines (fixture, query, 2, true);
    give_lines (fixture, 11, NULL, 0, false);
    log_position_t position = give_lines (fixture, 12, amy + 1, 1, false);
    assert_int_equal (position.offset, 50);
    assert_int_equal (position.attempt, 1);
    assert_true (position.begun);
    expect_lines (answer (fixture, asked), "1.1 1970-01-01T00:00:04.000Z d\n", "false");
    /*  A worker that is silent is not asked: this master has a copy. */
    asked = ask_lines (fixture, query, 2, false);
    give_lines (fixture, 11, NULL, 0, false);
    give_lines (fixture, 0, amy + 1, 1, false);
    response = answer (fixture, asked);
    expect_lines (response, "1.1 1970-01-01T00:00:04.000Z d\n", "false");
    assert_non_null (strstr (header (response, "X-Nexus-Missing"), "rank 1: worker amy is gone"));
    /*  A master that has just started has heard of no worker. It asks them before it reads its copy. */
    put_worker (fixture, "amy", 12, WORKER_ACTIVE);
    asked = ask_as (fixture, API_VIEWER, "GET", "/api/v1/jobs/mnist-1/lines",
                    (record_map_t){query, 1}, (record_map_t){0}, NULL);
    give_view (fixture, &(cluster_view_t){0});
    give_lines (fixture, 0, NULL, 0, false); /* the ledger lacks worker 11 */
    assert_non_null (harness_expect (fixture->harness, log_lines_read));
    assert_int_equal (harness_message (fixture->harness)->to.node.bytes[0], 12);
    harness_reply_failure (fixture->harness, harness_message (fixture->harness), NEXUS_DEADLINE, "");
    give_lines (fixture, 0, zoe, 1, false);
    expect_lines (answer (fixture, asked), "0.1 1970-01-01T00:00:01.000Z a\n", "false");
    query[1].value = "AAAA*";
    asked = ask_lines (fixture, query, 2, true);
    assert_int_equal (answer (fixture, asked)->status, 400);
}

static void test_lines_are_waited_for (void **state)
{
    fixture_t *fixture = *state;
    put_job (fixture, "mnist-1", 1, JOB_RUNNING);
    put_run (fixture, 0, 11);
    put_run (fixture, 1, 12);
    record_pair_t query[] = {{"wait", "5s"}};
    uint64_t asked = ask_lines (fixture, query, 1, true);
    give_lines (fixture, 11, NULL, 0, false);
    give_lines (fixture, 12, NULL, 0, false);
    /*  Now the workers and the ledger are asked to answer when there is something new. The first
        answer is enough. */
    assert_int_equal (harness_count (fixture->harness, &log_lines_read_record), 2);
    assert_int_equal (harness_count (fixture->harness, &job_wait_record), 1);
    log_line_t line[] = {LINE (0, 100, 1000, "new")};
    assert_non_null (harness_expect (fixture->harness, log_lines_read));
    give_lines (fixture, 12, line, 1, false);
    expect_lines (answer (fixture, asked), "1.1 1970-01-01T00:00:01.000Z new\n", "false");
}

static void test_a_follower_does_not_wait_for_a_run_without_a_log (void **state)
{
    fixture_t *fixture = *state;
    put_job (fixture, "mnist-1", 1, JOB_FAILED);
    put_run (fixture, 0, 11);
    record_pair_t query[] = {{"wait", "5s"}, {"attempt", "0"}};
    uint64_t asked = ask_lines (fixture, query, 2, true);
    give_lines (fixture, 11, NULL, 0, false); /* the copy: nothing has arrived yet */
    assert_non_null (harness_expect (fixture->harness, log_lines_read));
    assert_int_equal (harness_message (fixture->harness)->to.node.bytes[0], 11);
    log_position_t none = {.begun = true, .missing = true};
    harness_reply (fixture->harness, harness_message (fixture->harness), &log_lines_record,
                   &(log_lines_t){.runs = {&none, 1}});
    assert_string_equal (header (answer (fixture, asked), "X-Nexus-Next"), "");
}

static void test_a_job_is_shown_when_it_changes (void **state)
{
    fixture_t *fixture = *state;
    put_job (fixture, "mnist-1", 1, JOB_RUNNING);
    record_pair_t query[] = {{"index", "7"}, {"wait", "5s"}};
    uint64_t asked = ask_as (fixture, API_VIEWER, "GET", "/api/v1/jobs/mnist-1",
                             (record_map_t){query, 2}, (record_map_t){0}, NULL);
    const job_wait_t *wait = harness_expect (fixture->harness, job_wait);
    assert_non_null (wait);
    assert_int_equal (wait->index, 7);
    put_job (fixture, "mnist-1", 1, JOB_SUCCEEDED);
    harness_reply (fixture->harness, harness_message (fixture->harness), &done_record,
                   &(done_t){8});
    give_view (fixture, &(cluster_view_t){0});
    assert_int_equal (answer (fixture, asked)->status, 200);
    assert_string_equal (text (json_object_get (fixture->json, "job"), "phase"), "succeeded");
}

static uint64_t ask_to_exec (fixture_t *fixture, task_phase_t phase)
{
    task_t task;
    record_init (&task_record, &task);
    task.job_id = "mnist-1";
    task.worker = KEY (7);
    task.phase = (int)phase;
    put_job (fixture, "mnist-1", 1, JOB_RUNNING);
    put_worker (fixture, "w1", 7, WORKER_ACTIVE);
    put (fixture, LEDGER_TASKS, ledger_key_number ("mnist-1", 0), &task_record, &task);
    return ask (fixture, "POST", "/api/v1/jobs/mnist-1/exec", "{\"command\": [\"ls\"]}");
}

static void reply_done (fixture_t *fixture)
{
    harness_reply (fixture->harness, harness_message (fixture->harness), &done_record, &(done_t){0});
}

static void test_a_session_waits_for_a_rank_that_starts (void **state)
{
    fixture_t *fixture = *state;
    ask_to_exec (fixture, TASK_ASSIGNED);
    assert_non_null (harness_expect (fixture->harness, job_wait));
    put_number (fixture, LEDGER_APPLIED, 8); /* another change of the job */
    reply_done (fixture);
    const job_wait_t *wait = harness_expect (fixture->harness, job_wait);
    assert_non_null (wait);
    assert_int_equal (wait->index, 8);
    put_task (fixture, "mnist-1", 0, 7, 3, KEY (0));
    reply_done (fixture);
    assert_non_null (harness_expect (fixture->harness, tunnel_expect));
    reply_done (fixture);
    const session_order_t *order = harness_expect (fixture->harness, session_order);
    assert_non_null (order);
    assert_int_equal (order->attempt, 3);
    assert_string_equal (order->exec.command.items[0], "ls");
}

static void test_a_session_does_not_wait_for_long (void **state)
{
    fixture_t *fixture = *state;
    assert_int_equal (answer (fixture, ask_to_exec (fixture, TASK_WAITING))->status, 409);
    const uint64_t asked = ask_to_exec (fixture, TASK_ASSIGNED);
    assert_non_null (harness_expect (fixture->harness, job_wait));
    pass (fixture, SESSION_OPEN_MS / MASTER_STATES_PERIOD_MS, false);
    assert_int_equal (answer (fixture, asked)->status, 409);
    assert_non_null (strstr (text (fixture->json, "detail"), "no rank of the job runs now"));
}

static void test_metrics_of_a_job (void **state)
{
    fixture_t *fixture = *state;
    put_job (fixture, "mnist-1", 1, JOB_RUNNING);
    static const char *const names[] = {"accuracy", "loss", "loss_rate"};
    for (size_t n = 0; n < 3; n++)
        for (uint64_t step = 0; step < 5; step++) {
            metric_point_t point = {names[n], step, (double)step / 2, 0};
            put (fixture, LEDGER_METRICS, ledger_key_metric ("mnist-1", names[n], step),
                 &metric_point_record, &point);
        }
    answer (fixture, ask (fixture, "GET", "/api/v1/jobs/mnist-1/metrics", NULL));
    assert_int_equal (json_array_size (json_object_get (fixture->json, "points")), 15);
    record_pair_t query[] = {{"name", "loss"}, {"limit", "2"}};
    uint64_t asked = ask_as (fixture, API_VIEWER, "GET", "/api/v1/jobs/mnist-1/metrics",
                             (record_map_t){query, 2}, (record_map_t){0}, NULL);
    answer (fixture, asked);
    json_t *points = json_object_get (fixture->json, "points");
    assert_int_equal (json_array_size (points), 2);
    assert_string_equal (text (json_array_get (points, 0), "name"), "loss");
    assert_int_equal (number (json_array_get (points, 0), "step"), 3);
    record_pair_t two[] = {{"from_step", "3"}, {"limit", "1"}};
    asked = ask_as (fixture, API_VIEWER, "GET", "/api/v1/jobs/mnist-1/metrics",
                    (record_map_t){two, 2}, (record_map_t){0}, NULL);
    answer (fixture, asked);
    points = json_object_get (fixture->json, "points");
    assert_int_equal (json_array_size (points), 3); /* the newest points of each metric */
    for (size_t i = 0; i < 3; i++) {
        assert_string_equal (text (json_array_get (points, i), "name"), names[i]);
        assert_int_equal (number (json_array_get (points, i), "step"), 4);
    }
}

static void test_workers (void **state)
{
    fixture_t *fixture = *state;
    put_worker (fixture, "zoe", 11, WORKER_ACTIVE);
    put_worker (fixture, "bob", 12, WORKER_LOST);
    put_task (fixture, "mnist-1", 0, 11, 0, (record_key_t){{0}});
    const record_key_t worker = KEY (11);
    put (fixture, LEDGER_PLACEMENTS, ledger_key_placement (&worker, "mnist-1", false, 0),
         &rank_claim_record, &(rank_claim_t){.cpu = 1});
    uint64_t asked = ask (fixture, "GET", "/api/v1/workers", NULL);
    worker_view_t seen[] = {{.key = KEY (11), .alive = true, .load = 0.5, .last_contact_ms = 20}};
    cluster_view_t view = {.workers = {seen, 1}};
    give_view (fixture, &view);
    assert_int_equal (answer (fixture, asked)->status, 200);
    json_t *list = json_object_get (fixture->json, "workers");
    assert_int_equal (json_array_size (list), 2);
    json_t *zoe = json_array_get (list, 1);
    assert_string_equal (text (json_object_get (zoe, "worker"), "name"), "zoe");
    assert_true (json_is_true (json_object_get (zoe, "alive")));
    assert_int_equal (number (zoe, "tasks"), 1);
    assert_false (json_is_true (json_object_get (json_array_get (list, 0), "alive")));
}

static void test_drain (void **state)
{
    fixture_t *fixture = *state;
    put_worker (fixture, "zoe", 11, WORKER_ACTIVE);
    put_worker (fixture, "bob", 12, WORKER_LOST);
    uint64_t asked =
        ask (fixture, "POST", "/api/v1/workers/zoe/drain", "{\"reason\": \"new disk\"}");
    const propose_t *propose = harness_expect (fixture->harness, propose);
    assert_non_null (propose);
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    set_worker_t command;
    record_bytes_t inner = proposed_command (propose, "drainWorker", "zoe", &arena);
    assert_int_equal (
        record_decode (&set_worker_record, inner.data + 2, inner.size - 2, &arena, &command, NULL),
        0);
    assert_int_equal (command.worker.state, WORKER_DRAINING);
    assert_string_equal (command.worker.reason, "new disk");
    assert_string_equal (command.worker.site, "home");
    arena_reset (&arena);
    put_worker (fixture, "zoe", 11, WORKER_DRAINING);
    apply_proposal (fixture, 5, "");
    assert_int_equal (answer (fixture, asked)->status, 202);
    assert_string_equal (text (fixture->json, "state"), "draining");
    assert_int_equal (
        answer (fixture, ask (fixture, "POST", "/api/v1/workers/bob/undrain", NULL))->status, 409);
    assert_int_equal (
        answer (fixture, ask (fixture, "POST", "/api/v1/workers/eve/drain", NULL))->status, 404);
}

static void test_remove (void **state)
{
    fixture_t *fixture = *state;
    put_worker (fixture, "zoe", 11, WORKER_ACTIVE);
    uint64_t asked = ask (fixture, "POST", "/api/v1/workers/zoe/remove", NULL);
    const propose_t *propose = harness_expect (fixture->harness, propose);
    assert_non_null (propose);
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    remove_worker_t command;
    record_bytes_t inner = proposed_command (propose, "removeWorker", "zoe", &arena);
    assert_int_equal (record_decode (&remove_worker_record, inner.data + 2, inner.size - 2, &arena,
                                     &command, NULL),
                      0);
    assert_int_equal (command.key.bytes[0], 11);
    assert_string_equal (command.name, "zoe");
    arena_reset (&arena);
    apply_proposal (fixture, 5, "");
    assert_int_equal (answer (fixture, asked)->status, 200);
    assert_string_equal (text (fixture->json, "name"), "zoe");
    assert_string_equal (text (fixture->json, "reason"), "removed");
    assert_int_equal (
        answer (fixture, ask (fixture, "POST", "/api/v1/workers/eve/remove", NULL))->status, 404);
}

/*  The actor "usage" has failed, which must not hide the other metrics. */
static const http_response_t *get_metrics (fixture_t *fixture)
{
    const uint64_t asked = ask (fixture, "GET", "/metrics", NULL);
    assert_non_null (harness_find (fixture->harness, metrics_request));
    harness_reply_failure (fixture->harness, harness_message (fixture->harness), NEXUS_DEADLINE, "late");
    return answer (fixture, asked);
}

static void test_metrics_page (void **state)
{
    fixture_t *fixture = *state;
    put_job (fixture, "mnist-1", 1, JOB_RUNNING);
    const http_response_t *response = get_metrics (fixture);
    assert_int_equal (response->status, 200);
    char *page = strndup ((const char *)response->body.data, response->body.size);
    assert_non_null (strstr (page, "nexus_jobs{phase=\"running\"} 1"));
    FILE *promtool = popen ("promtool check metrics >&2 2>/dev/null || exit $?", "w");
    if (promtool) {
        fputs (page, promtool);
        int rc = WEXITSTATUS (pclose (promtool));
        assert_true (rc == 0 || rc == 127); /* 127: not installed */
    }
    free (page);
}

/*  If the key or the endpoint belongs to another master, a new name does not help: nothing is
    proposed. */
static void test_master_add_of_another (void **state)
{
    static const char *wrong[] = {
        "{\"name\": \"m9\", \"endpoint\": \"tcp://127.0.0.1:9\", \"key\": \"%s\"}",
        "{\"name\": \"m9\", \"endpoint\": \"tcp://127.0.0.1:2\", \"key\": \"%s\"}"};
    fixture_t *fixture = *state;
    put (fixture, LEDGER_MASTERS, ledger_key_node (&masters[1].key), &master_record, &masters[1]);
    for (int i = 0; i < 3; i++) {
        char key[65], body[300];
        snprintf (key, sizeof (key), "%s%058d", i == 0 ? "020202" : "090909", 0);
        snprintf (body, sizeof (body), wrong[i == 1], key);
        uint64_t asked = ask (fixture, "POST", "/api/v1/masters", body);
        if (i < 2)
            assert_int_equal (answer (fixture, asked)->status, 409);
        assert_int_equal (harness_count (fixture->harness, &master_change_record), i == 2);
    }
}

/*  All masters are asked at the same time. If one does not answer, the response shows that. */
static void test_raft (void **state)
{
    fixture_t *fixture = *state;
    uint64_t asked = ask (fixture, "GET", "/api/v1/raft", NULL);
    raft_peer_view_t peers[] = {{.key = KEY (1), .match = 7, .lag = 2, .last_contact_ms = 3}};
    raft_view_t view = {.role = RAFT_VIEW_LEADER,
                        .term = 4,
                        .leader = KEY (2),
                        .last = 9,
                        .refused = "",
                        .peers = {peers, 1}};
    for (int i = 0; i < 3; i++) {
        const raft_view_get_t *get = harness_expect (fixture->harness, raft_view_get);
        assert_true (get && get->peers);
        const message_t *request = harness_message (fixture->harness);
        bool local = record_key_is_zero (&request->to.node);
        assert_true (local == (i == 0));
        assert_null (harness_expect_reply (fixture->harness,
                                           fixture->asked.items[asked]->correlation, api_answer));
        if (i == 2)
            harness_reply_failure (fixture->harness, request, NEXUS_DEADLINE, "no answer");
        else
            harness_reply (fixture->harness, request, &raft_view_record, &view);
    }
    assert_int_equal (answer (fixture, asked)->status, 200);
    const json_t *list = json_object_get (fixture->json, "masters");
    assert_int_equal (json_array_size (list), 3);
    const json_t *second = json_array_get (list, 1), *third = json_array_get (list, 2);
    const json_t *shown = json_object_get (second, "view");
    assert_string_equal (text (second, "leader"), "m2");
    assert_string_equal (text (shown, "role"), "leader");
    assert_int_equal (number (shown, "last"), 9);
    const json_t *peer = json_array_get (json_object_get (shown, "peers"), 0);
    assert_string_equal (text (peer, "name"), "m1");
    assert_int_equal (number (peer, "lag"), 2);
    assert_true (json_is_true (json_object_get (second, "answered")));
    assert_true (json_is_false (json_object_get (third, "answered")));
    assert_true (harness_quiet (fixture->harness));
}

/*  When the gateway stops, it answers waiting requests and releases all memory. */
static void test_raft_unanswered (void **state)
{
    fixture_t *fixture = *state;
    uint64_t asked = ask (fixture, "GET", "/api/v1/raft", NULL);
    assert_non_null (harness_expect (fixture->harness, raft_view_get));
    harness_stop (fixture->harness);
    assert_non_null (
        harness_expect_reply (fixture->harness, fixture->asked.items[asked]->correlation, failure));
}

static void test_strangers_are_ignored (void **state)
{
    fixture_t *fixture = *state;
    address_t stranger = address_remote (&masters[2].key, "gateway", 0);
    api_call_t call = {.operation = "livez", .role = API_ADMIN};
    harness_ask (fixture->harness, &stranger, &api_call_record, &call);
    leadership_t leadership = {.term = 9, .leader = KEY (3)};
    harness_deliver (fixture->harness, &stranger, &leadership_record, &leadership);
    assert_true (harness_quiet (fixture->harness));
    assert_int_equal (answer (fixture, ask (fixture, "GET", "/readyz", NULL))->status, 503);
    uint64_t asked = harness_ask (fixture->harness, &stranger, &gateway_probe_record,
                                  &(gateway_probe_t){.term = 1});
    assert_non_null (harness_expect_reply (fixture->harness, asked, gateway_state));
}

/*  ---- reads are linearizable ---------------------------------------------------------- */

static uint64_t get_job (fixture_t *fixture, const char *stale)
{
    record_pair_t query[] = {{"stale", stale}};
    return ask_unconfirmed (fixture, API_VIEWER, "GET", "/api/v1/jobs",
                            (record_map_t){query, stale ? 1 : 0}, (record_map_t){0}, NULL);
}

static size_t jobs_answered (fixture_t *fixture, uint64_t asked)
{
    assert_int_equal (answer (fixture, asked)->status, 200);
    return json_array_size (json_object_get (fixture->json, "jobs"));
}

static void test_read_barrier (void **state)
{
    fixture_t *fixture = *state;
    harness_hold (fixture->harness);
    uint64_t one = get_job (fixture, NULL), two = get_job (fixture, "false");
    uint64_t stale = get_job (fixture, "true");
    harness_turn (fixture->harness);
    assert_int_equal (jobs_answered (fixture, stale), 0);
    /*  All requests of a turn wait for one barrier. They see everything that exists when the
        barrier is answered. */
    assert_int_equal (harness_count (fixture->harness, &read_barrier_record), 1);
    assert_non_null (harness_expect (fixture->harness, read_barrier));
    message_t *barrier = message_retain ((message_t *)harness_message (fixture->harness));
    assert_string_equal (barrier->to.actor, "election");
    put_job (fixture, "mnist-1", 1, JOB_RUNNING);
    uint64_t three = get_job (fixture, NULL); /* after the barrier was requested */
    assert_true (harness_quiet (fixture->harness));
    harness_reply (fixture->harness, barrier, &done_record, &(done_t){0});
    message_release (&barrier);
    assert_int_equal (jobs_answered (fixture, one), 1);
    assert_int_equal (jobs_answered (fixture, two), 1);
    /*  Without a majority the only answer is 503, even if the tables have data. */
    assert_non_null (harness_expect (fixture->harness, read_barrier));
    harness_reply_failure (fixture->harness, harness_message (fixture->harness), NEXUS_DEADLINE,
                           "no answer");
    const http_response_t *response = answer (fixture, three);
    assert_int_equal (response->status, 503);
    assert_string_equal (header (response, "Retry-After"), "1");
    assert_non_null (strstr (text (fixture->json, "detail"), "stale=true"));
    /*  Write operations also wait for a read barrier first. */
    uint64_t stop = ask_unconfirmed (fixture, API_ADMIN, "POST", "/api/v1/jobs/mnist-1/stop",
                                     (record_map_t){0}, (record_map_t){0}, NULL);
    assert_int_equal (harness_count (fixture->harness, &propose_record), 0);
    confirm (fixture);
    assert_non_null (harness_expect (fixture->harness, propose));
    (void)stop;
    /*  Information about this master itself needs no barrier. */
    assert_int_equal (get_metrics (fixture)->status, 200);
    /*  An invalid boolean is rejected. */
    assert_int_equal (answer (fixture, get_job (fixture, "yes"))->status, 400);
    record_pair_t query[] = {{"stale", "true"}};
    uint64_t wrong = ask_as (fixture, API_ADMIN, "GET", "/livez", (record_map_t){query, 1},
                             (record_map_t){0}, NULL);
    assert_int_equal (answer (fixture, wrong)->status, 400);
}

/*  ---- exactly once ----------------------------------------------------------------------- */

typedef struct {
    uint64_t client, sequence, after;
} requester_t;

static requester_t proposed_by (fixture_t *fixture, const char *method, const char *path,
                                const char *key, const char *after, const char *body)
{
    record_pair_t headers[] = {{"idempotency-key", key}, {"x-nexus-after", after}};
    ask_as (fixture, API_ADMIN, method, path, (record_map_t){0},
            (record_map_t){headers, after ? 2 : 1}, body);
    const propose_t *propose = harness_expect (fixture->harness, propose);
    assert_non_null (propose);
    return (requester_t){propose->client, propose->sequence, propose->after};
}

static void test_idempotency_key (void **state)
{
    fixture_t *fixture = *state;
    put_number (fixture, LEDGER_APPLIED, 9);
    requester_t a = proposed_by (fixture, "PUT", "/api/v1/kv/k", "one", NULL, "v");
    put_number (fixture, LEDGER_APPLIED, 12);
    requester_t again = proposed_by (fixture, "PUT", "/api/v1/kv/k", "one", "7", "v");
    assert_true (a.client == again.client && a.sequence == again.sequence);
    assert_int_equal (a.client >> 63, 1);
    assert_int_equal (a.after, 9);
    assert_int_equal (again.after, 7);
    const struct {
        const char *method, *path, *key, *body;
    } others[] = {
        {"PUT", "/api/v1/kv/k", "two", "v"},  {"PUT", "/api/v1/kv/k", "one", "w"},
        {"PUT", "/api/v1/kv/kv", "one", ""},  {"DELETE", "/api/v1/kv/k", "one", "v"},
        {"PUT", "/api/v1/kv/k2", "one", "v"},
    };
    for (size_t i = 0; i < 5; i++) {
        requester_t b = proposed_by (fixture, others[i].method, others[i].path, others[i].key, NULL,
                                     others[i].body);
        assert_false (a.client == b.client && a.sequence == b.sequence);
    }
    assert_int_equal (proposed_by (fixture, "PUT", "/api/v1/kv/k", "", NULL, "v").client, 0);
    record_pair_t headers[] = {{"x-nexus-after", "soon"}};
    uint64_t wrong = ask_as (fixture, API_ADMIN, "PUT", "/api/v1/kv/k", (record_map_t){0},
                             (record_map_t){headers, 1}, "v");
    assert_int_equal (answer (fixture, wrong)->status, 400);
    /*  The worker does not exist. The same request may have removed it before. */
    proposed_by (fixture, "POST", "/api/v1/workers/gone/remove", "three", NULL, NULL);
    uint64_t asked = ask (fixture, "POST", "/api/v1/workers/gone/remove", NULL);
    assert_int_equal (answer (fixture, asked)->status, 404);
}

/*  ---- the key-value store ------------------------------------------------------------------ */

static void test_kv (void **state)
{
    fixture_t *fixture = *state;
    uint64_t asked = ask (fixture, "GET", "/api/v1/kv/rendezvous/run 7", NULL);
    const kv_get_t *get = harness_expect (fixture->harness, kv_get);
    assert_non_null (get);
    assert_string_equal (harness_message (fixture->harness)->to.actor, "ledger");
    assert_string_equal (get->key, "rendezvous/run 7");
    assert_false (get->stale || get->prefix);
    kv_get_reply_t got = {.found = true, .value = {(const uint8_t *)"a\0b", 3}, .version = 17};
    harness_reply (fixture->harness, harness_message (fixture->harness), &kv_get_reply_record,
                   &got);
    const http_response_t *response = answer (fixture, asked);
    assert_int_equal (response->status, 200);
    assert_string_equal (response->content_type, "application/octet-stream");
    assert_string_equal (header (response, "ETag"), "\"17\"");
    assert_int_equal (response->body.size, 3);
    assert_memory_equal (response->body.data, "a\0b", 3);

    record_pair_t query[] = {{"prefix", "r/"}, {"stale", "true"}, {"limit", "1"}};
    asked = ask_as (fixture, API_VIEWER, "GET", "/api/v1/kv", (record_map_t){query, 3},
                    (record_map_t){0}, NULL);
    get = harness_expect (fixture->harness, kv_get);
    assert_non_null (get);
    assert_true (get->stale && get->prefix && get->limit == 1);
    kv_entry_t entries[] = {{.key = "r/1", .value = {(const uint8_t *)"x", 1}, .version = 3}};
    got = (kv_get_reply_t){.found = true, .entries = {entries, 1}, .more = true};
    harness_reply (fixture->harness, harness_message (fixture->harness), &kv_get_reply_record,
                   &got);
    assert_int_equal (answer (fixture, asked)->status, 200);
    assert_string_equal (text (fixture->json, "next"), "r/1");

    asked = ask (fixture, "GET", "/api/v1/kv/none", NULL);
    assert_non_null (harness_expect (fixture->harness, kv_get));
    harness_reply (fixture->harness, harness_message (fixture->harness), &kv_get_reply_record,
                   &(kv_get_reply_t){0});
    assert_int_equal (answer (fixture, asked)->status, 404);
    asked = ask (fixture, "GET", "/api/v1/kv/none", NULL);
    assert_non_null (harness_expect (fixture->harness, kv_get));
    harness_reply_failure (fixture->harness, harness_message (fixture->harness), NEXUS_DEADLINE,
                           "late");
    assert_int_equal (answer (fixture, asked)->status, 503);
}

static kv_put_t put_with (fixture_t *fixture, const char *match, arena_t *arena)
{
    record_pair_t headers[] = {{"if-match", match}};
    ask_as (fixture, API_ADMIN, "PUT", "/api/v1/kv/a/b", (record_map_t){0},
            (record_map_t){headers, *match ? 1 : 0}, "value");
    const propose_t *propose = harness_expect (fixture->harness, propose);
    assert_non_null (propose);
    kv_put_t put;
    record_bytes_t inner = proposed_command (propose, "putEntry", "a/b", arena);
    assert_int_equal (command_kind (inner.data, inner.size), kv_put_record.id);
    assert_int_equal (
        record_decode (&kv_put_record, inner.data + 2, inner.size - 2, arena, &put, NULL), 0);
    assert_string_equal (put.key, "a/b");
    return put;
}

static void test_kv_writes (void **state)
{
    fixture_t *fixture = *state;
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    kv_put_t put = put_with (fixture, "", &arena);
    assert_false (put.compare);
    assert_int_equal (put.value.size, 5);
    put = put_with (fixture, "\"12\"", &arena);
    assert_true (put.compare && put.version == 12);
    put = put_with (fixture, "0", &arena);
    assert_true (put.compare && put.version == 0);
    const char *wrong[] = {"\"12", "*", "12\"", "W/\"1\"", "1, 2", "\"\"", "-1"};
    for (size_t i = 0; i < 7; i++) {
        record_pair_t headers[] = {{"if-match", wrong[i]}};
        uint64_t asked = ask_as (fixture, API_ADMIN, "DELETE", "/api/v1/kv/a", (record_map_t){0},
                                 (record_map_t){headers, 1}, NULL);
        assert_int_equal (answer (fixture, asked)->status, 400);
    }
    uint64_t asked = ask (fixture, "DELETE", "/api/v1/kv/a", NULL);
    assert_non_null (harness_expect (fixture->harness, propose));
    apply_proposal (fixture, 5, "4");
    assert_int_equal (answer (fixture, asked)->status, 200);
    assert_int_equal (number (fixture->json, "version"), 4);
    asked = ask_as (fixture, API_VIEWER, "PUT", "/api/v1/kv/a", (record_map_t){0},
                    (record_map_t){0}, "v");
    assert_int_equal (answer (fixture, asked)->status, 403);
    static char key[500] = "/api/v1/kv/", large[65538];
    memset (key + 11, 'k', 401);
    memset (large, 'v', 65537);
    assert_int_equal (answer (fixture, ask (fixture, "PUT", key, "v"))->status, 400);
    assert_int_equal (answer (fixture, ask (fixture, "PUT", "/api/v1/kv/k", large))->status, 413);
    arena_reset (&arena);
}

/*  ---- joining ------------------------------------------------------------------------ */

static void put_token (fixture_t *fixture, uint8_t n, uint64_t uses, int64_t end_ms)
{
    join_token_entry_t token = {
        .key = KEY (n), .site = "", .uses = uses, .not_after_clock_ms = end_ms};
    put (fixture, LEDGER_TOKENS, ledger_key_node (&token.key), &join_token_entry_record, &token);
}

/*  Asks without a role, as the bearer of the token with that key. The cluster's clock is at 5 s. */
static const http_response_t *enrol (fixture_t *fixture, uint8_t key, uint8_t nonce)
{
    char body[200];
    char key_hex[65], nonce_hex[65];
    key_to_hex (&KEY (key), key_hex);
    key_to_hex (&KEY (nonce), nonce_hex);
    snprintf (body, sizeof (body), "{\"key\": \"%s\", \"nonce\": \"%s\"}", key_hex, nonce_hex);
    uint64_t asked = ask_as (fixture, API_NO_ROLE, "POST", "/api/v1/workers/enrol",
                             (record_map_t){0}, (record_map_t){0}, body);
    give_view (fixture, &(cluster_view_t){.clock_ms = 5000});
    return answer (fixture, asked);
}

static void expect_refused (fixture_t *fixture, uint8_t key, const char *reason)
{
    assert_int_equal (enrol (fixture, key, 1)->status, 403);
    assert_non_null (strstr (text (fixture->json, "detail"), reason));
    const refusal_t *refusal = harness_find (fixture->harness, refusal);
    assert_non_null (refusal);
    assert_int_equal (refusal->tokens, 1);
}

static void test_enrol (void **state)
{
    fixture_t *fixture = *state;
    cluster_root_t root, other;
    cluster_root_generate (&root);
    cluster_root_generate (&other);
    roots_t *roots = roots_new (&root);
    fixture->args.roots = roots;
    harness_destroy (&fixture->harness);
    fixture->harness = harness_new (&gateway_behaviour, &fixture->args, &masters[0].key, NULL);
    harness_clear (fixture->harness);
    lead (fixture, 1);
    put_token (fixture, 40, 1, 9000);
    put_token (fixture, 41, 1, 4000);
    put_token (fixture, 42, 0, 9000);
    put_worker (fixture, "w1", 50, WORKER_ACTIVE);

    assert_int_equal (enrol (fixture, 40, 7)->status, 503); /* it has no list of masters yet */
    for (size_t i = 0; i < 3; i++)
        put (fixture, LEDGER_MASTERS, ledger_key_node (&masters[i].key), &master_record,
             &masters[i]);
    expect_refused (fixture, 41, "has expired");
    expect_refused (fixture, 42, "is used up");
    expect_refused (fixture, 43, "does not know");
    assert_int_equal (enrol (fixture, 50, 7)->status, 200); /* a worker that has joined */

    assert_int_equal (enrol (fixture, 40, 7)->status, 200);
    enrolment_t enrolment;
    record_faults_t faults = {.count = 0};
    nexus_error_t error;
    assert_int_equal (record_from_json (&enrolment_record, fixture->json, 0, &fixture->arena,
                                        &enrolment, &faults),
                      0);
    assert_int_equal (enrolment.masters.count, 3);
    assert_string_equal (enrolment.masters.items[1].endpoint, "tcp://127.0.0.1:2");
    assert_true (record_key_equal (&enrolment.root, &root.public_key));

    /*  The signature is for this token, this nonce, this list and this root. */
    enrol_request_t request = {.key = KEY (40), .nonce = KEY (7)};
    assert_int_equal (enrolment_verify (&enrolment, &request, &error), 0);
    assert_int_equal (enrolment_verify (&enrolment, &(enrol_request_t){KEY (41), KEY (7)}, &error),
                      -1);
    assert_int_equal (enrolment_verify (&enrolment, &(enrol_request_t){KEY (40), KEY (8)}, &error),
                      -1);
    enrolment.masters.count--;
    assert_int_equal (enrolment_verify (&enrolment, &request, &error), -1);
    enrolment.masters.count++;
    enrolment.root = other.public_key;
    assert_int_equal (enrolment_verify (&enrolment, &request, &error), -1);
    assert_int_equal (error.code, NEXUS_DENIED);
    arena_reset (&fixture->arena);
    roots_destroy (&roots);
}

/*  A client certificate lets workers join, one at a time, and nothing else. */
static void test_joiner (void **state)
{
    fixture_t *fixture = *state;
    char body[200], hex[65];
    cluster_root_t root;
    cluster_root_generate (&root);
    roots_t *roots = roots_new (&root);
    fixture->args.roots = roots;
    harness_destroy (&fixture->harness);
    fixture->harness = harness_new (&gateway_behaviour, &fixture->args, &masters[0].key, NULL);
    harness_clear (fixture->harness);
    lead (fixture, 1);
    key_to_hex (&KEY (40), hex);
    uint64_t asked = ask_as (fixture, API_JOINER, "GET", "/api/v1/workers", (record_map_t){0},
                             (record_map_t){0}, NULL);
    assert_int_equal (answer (fixture, asked)->status, 403);
    snprintf (body, sizeof (body), "{\"key\": \"%s\", \"uses\": 2}", hex);
    asked = ask_as (fixture, API_JOINER, "POST", "/api/v1/workers/tokens", (record_map_t){0},
                    (record_map_t){0}, body);
    assert_int_equal (answer (fixture, asked)->status, 403);
    asked = ask_as (fixture, API_VIEWER, "POST", "/api/v1/workers/tokens", (record_map_t){0},
                    (record_map_t){0}, body);
    assert_int_equal (answer (fixture, asked)->status, 403);
    snprintf (body, sizeof (body), "{\"key\": \"%s\"}", hex);
    (void)ask_as (fixture, API_JOINER, "POST", "/api/v1/workers/tokens", (record_map_t){0},
                  (record_map_t){0}, body);
    give_view (fixture, &(cluster_view_t){.clock_ms = 5000});
    assert_non_null (harness_expect (fixture->harness, propose));
    roots_destroy (&roots);
}

/*  Returns the next piece of a stream, and sends the call for the one after it. */
static const char *next_piece (fixture_t *fixture, uint64_t number, char text[2000])
{
    const http_response_t *response = answer (fixture, number);
    asked_t *asked = fixture->asked.items[number];
    assert_int_equal (response->status, 200);
    assert_true (response->more);
    snprintf (text, 2000, "%.*s", (int)response->body.size, (const char *)response->body.data);
    asked->correlation =
        harness_ask (fixture->harness, NULL, &api_call_record, &asked->exchange.call);
    confirm (fixture);
    return text;
}

/*  A master can lead as soon as it is added. */
static void test_name_of_a_new_leader (void **state)
{
    fixture_t *fixture = *state;
    master_t added = {.key = KEY (4), .name = "m4", .endpoint = "tcp://127.0.0.1:4", .api = ""};
    for (size_t i = 0; i < 3; i++)
        put (fixture, LEDGER_MASTERS, ledger_key_node (&masters[i].key), &master_record,
             &masters[i]);
    put (fixture, LEDGER_MASTERS, ledger_key_node (&added.key), &master_record, &added);
    lead (fixture, 4);
    const http_response_t *response = answer (fixture, ask (fixture, "GET", "/livez", NULL));
    assert_string_equal (header (response, "X-Nexus-Leader"), "m4");
}

static void test_events_as_a_stream (void **state)
{
    fixture_t *fixture = *state;
    char text[2000];
    record_pair_t accept[] = {{"accept", "text/event-stream"}, {"last-event-id", "4"}};
    record_pair_t query[] = {{"after", "1"}, {"tail", "5"}};
    lead (fixture, 1);
    put_event (fixture, 3, EVENT_WORKER, "w3", "lost");
    put_event (fixture, 5, EVENT_WORKER, "w5", "lost");
    put_event (fixture, 5, EVENT_WORKER, "w6", "lost");
    /*  A client that connects again repeats its first query. Its last id counts. */
    uint64_t asked = ask_as (fixture, API_VIEWER, "GET", "/api/v1/events", (record_map_t){query, 2},
                             (record_map_t){accept, 2}, NULL);
    next_piece (fixture, asked, text);
    assert_null (strstr (text, "w3"));
    /*  Only the last event of an index has the id: a client never continues between them. */
    assert_non_null (strstr (text, "\"message\":\"\"}\n\ndata: {\"index\":5"));
    assert_non_null (strstr (text, "}\nid: 5\n\n"));
    const job_wait_t *wait = harness_expect (fixture->harness, job_wait);
    assert_non_null (wait);
    assert_int_equal (wait->index, 5);
    harness_reply (fixture->harness, harness_message (fixture->harness), &done_record,
                   &(done_t){0});
    assert_string_equal (next_piece (fixture, asked, text), ":\n\n");
}

static void test_job_as_a_stream (void **state)
{
    fixture_t *fixture = *state;
    record_pair_t accept = {"accept", "application/x-ndjson"};
    lead (fixture, 1);
    put_number (fixture, LEDGER_APPLIED, 9);
    put_job (fixture, "mnist-1", 1, JOB_SUCCEEDED);
    uint64_t asked = ask_as (fixture, API_VIEWER, "GET", "/api/v1/jobs/mnist-1", (record_map_t){0},
                             (record_map_t){&accept, 1}, NULL);
    give_view (fixture, NULL);
    const http_response_t *response = answer (fixture, asked);
    assert_string_equal (response->content_type, "application/x-ndjson");
    assert_false (response->more); /* it has ended: nothing can follow */
    assert_string_equal (text (json_object_get (fixture->json, "job"), "id"), "mnist-1");
}

/*  A rank may write any bytes. They must not look like other fields of the stream. */
static void test_text_in_a_stream (void **state)
{
    (void)state;
    route_t route;
    buffer_t out = {0};
    static const char line[] = "a\rid: 7\nb\n\nc\n";
    job_lines_t lines = {.text = {(const uint8_t *)line, sizeof (line) - 1}, .next = "xyz"};
    route_init (&route, operations_find ("readJobLines"));
    assert_int_equal (stream_choose ("application/x-ndjson", &route), STREAM_NONE);
    stream_write (STREAM_EVENTS, &route, &lines, 0, &out);
    buffer_append (&out, "", 1);
    assert_string_equal ((const char *)out.data,
                         "data: a\ndata: id: 7\ndata: b\ndata: \ndata: c\nid: xyz\n\n");
    buffer_free (&out);
}

/*  A submitter may stop only its own jobs. */
static void test_owner (void **state)
{
    fixture_t *fixture = *state;
    job_t job = make_job ("a-1", 1, JOB_RUNNING);
    lead (fixture, 1);
    job.owner = "bob";
    put (fixture, LEDGER_JOBS, ledger_key_text ("a-1"), &job_record, &job);
    uint64_t asked = ask_as (fixture, API_SUBMITTER, "POST", "/api/v1/jobs/a-1/stop",
                             (record_map_t){0}, (record_map_t){0}, NULL);
    assert_int_equal (answer (fixture, asked)->status, 403);
    job.owner = "alice";
    put (fixture, LEDGER_JOBS, ledger_key_text ("a-1"), &job_record, &job);
    (void)ask_as (fixture, API_SUBMITTER, "POST", "/api/v1/jobs/a-1/stop", (record_map_t){0},
                  (record_map_t){0}, NULL);
    assert_non_null (harness_expect (fixture->harness, propose));
}

int main (void)
{
#define TEST(name) cmocka_unit_test_setup_teardown (test_##name, setup, teardown)
    const struct CMUnitTest tests[] = {
        TEST (health),
        TEST (leader_reports_masters),
        TEST (a_disk_is_low_until_more_is_free),
        TEST (refusals),
        TEST (status),
        TEST (raft),
        TEST (raft_unanswered),
        TEST (submit),
        TEST (submit_on_a_lagging_master),
        TEST (submit_with_files),
        TEST (chunks),
        TEST (purged_chunk),
        TEST (submit_faults),
        TEST (no_leader),
        TEST (list),
        TEST (job_detail),
        TEST (secrets_of_jobs),
        TEST (profile),
        TEST (stop),
        TEST (logs),
        TEST (lines_of_all_ranks),
        TEST (lines_are_waited_for),
        TEST (a_follower_does_not_wait_for_a_run_without_a_log),
        TEST (a_job_is_shown_when_it_changes),
        TEST (a_session_waits_for_a_rank_that_starts),
        TEST (a_session_does_not_wait_for_long),
        TEST (metrics_of_a_job),
        TEST (workers),
        TEST (drain),
        TEST (remove),
        TEST (name_of_a_new_leader),
        TEST (events_as_a_stream),
        TEST (job_as_a_stream),
        TEST (text_in_a_stream),
        TEST (metrics_page),
        TEST (strangers_are_ignored),
        cmocka_unit_test_setup_teardown (test_read_barrier, setup, teardown),
        cmocka_unit_test_setup_teardown (test_idempotency_key, setup, teardown),
        cmocka_unit_test_setup_teardown (test_master_add_of_another, setup, teardown),
        cmocka_unit_test_setup_teardown (test_kv, setup, teardown),
        cmocka_unit_test_setup_teardown (test_kv_writes, setup, teardown),
        cmocka_unit_test_setup_teardown (test_enrol, setup, teardown),
        cmocka_unit_test_setup_teardown (test_joiner, setup, teardown),
        cmocka_unit_test_setup_teardown (test_owner, setup, teardown),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
