/*  cli_test - the commands that send requests to a cluster

    The HTTP server, the gateway and the ledger are real. Fakes replace the election (it commits
    commands at once), the registry (one worker is alive) and a worker's job logs. */
#include "actors/gateway/access/token_file.h"
#include "actors/gateway/api/gateway.h"
#include "actors/gateway/http/server.h"
#include "actors/ledger/ledger.h"
#include "actors/protocol/messages/api.h"
#include "actors/protocol/messages/command.h"
#include "actors/protocol/messages/consensus.h"
#include "actors/protocol/messages/api.h"
#include "cli/common/command.h"
#include "runtime/host.h"
#include "tests/unit/temp_dir.h"

#include <setjmp.h>
#include <stdarg.h>
#include <sysexits.h>

#include <cmocka.h>

static const record_key_t node = {{1, 2, 3}};

/*  ---- fakes -------------------------------------------------------------------- */

typedef struct {
    uint64_t index;
    message_t *waiting[64];
    uint64_t indices[64];
    size_t count;
    uint64_t visible; /* to the readers of the ledger, which answers earlier */
    message_t *barriers[64];
    size_t barrier_count;
} election_t;

static int no_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    (void)state, (void)ctx, (void)args, (void)error;
    return 0;
}

static void commit (election_t *self, context_t *ctx, const message_t *message)
{
    const propose_t *propose = message->body;
    buffer_t bytes = {0};
    client_command_t once = {propose->client, propose->sequence, propose->after, propose->command};
    command_encode (&client_command_record, &once, &bytes);
    apply_entry_t entry = {.index = ++self->index, .term = 3, .command = {bytes.data, bytes.size}};
    apply_t apply = {.entries = {&entry, 1}};
    address_t ledger = address_local ("ledger", 0);
    self->waiting[self->count] = message_retain ((message_t *)(uintptr_t)message);
    self->indices[self->count++] = self->index;
    context_send (ctx, &ledger, &apply_record, &apply);
    buffer_free (&bytes);
}

/*  If set, the next command is applied, but its response is lost. */
static _Atomic bool lose_answer;

static void answer (election_t *self, context_t *ctx, const apply_result_t *result)
{
    for (size_t i = 0; i < self->count; i++) {
        if (self->indices[i] != result->index)
            continue;
        proposed_t proposed = {.index = result->index, .value = result->text};
        if (lose_answer) {
            lose_answer = false;
            context_reply_failure (ctx, self->waiting[i], NEXUS_UNAVAILABLE, "ask again");
        } else if (result->code)
            context_reply_failure (ctx, self->waiting[i], (nexus_code_t)result->code, "%s",
                                   result->text);
        else
            context_reply (ctx, self->waiting[i], &proposed_record, &proposed);
        message_release (&self->waiting[i]);
        self->count--;
        self->waiting[i] = self->waiting[self->count];
        self->indices[i] = self->indices[self->count];
        return;
    }
}

static void election_receive (void *state, context_t *ctx, const message_t *message)
{
    election_t *self = state;
    const applied_t *applied = message_body (message, applied);
    if (message_body (message, leadership_subscribe)) {
        leadership_t leadership = {
            .term = 3, .leader = node, .leading = true, .commit = self->index};
        context_send (ctx, &message->from, &leadership_record, &leadership);
    } else if (message_body (message, propose)) {
        commit (self, ctx, message);
    } else if (message_body (message, read_barrier)) {
        self->barriers[self->barrier_count++] = message_retain ((message_t *)(uintptr_t)message);
    }
    self->visible = applied ? applied->index : self->visible;
    while (self->barrier_count && self->visible >= self->index) {
        message_t **barrier = &self->barriers[--self->barrier_count];
        context_reply (ctx, *barrier, &done_record, &(done_t){.value = self->index});
        message_release (barrier);
    }
    for (size_t i = 0; applied && i < applied->results.count; i++)
        answer (self, ctx, &applied->results.items[i]);
}

static void scheduler_receive (void *state, context_t *ctx, const message_t *message)
{
    (void)state;
    if (!message_body (message, cluster_view_get))
        return;
    worker_view_t worker = {.key = node, .alive = true, .last_contact_ms = 5, .load = 0.25};
    task_traffic_t traffic = {0, 0, 3 << 20, 5 << 20};
    cluster_view_t view = {.workers = {&worker, 1}, .traffic = {&traffic, 1}};
    context_reply (ctx, message, &cluster_view_record, &view);
}

static void logs_receive (void *state, context_t *ctx, const message_t *message)
{
    (void)state;
    static const char output[] = "line one\nline two\n";
    const log_read_t *read = message_body (message, log_read);
    if (!read)
        return;
    uint64_t size = sizeof (output) - 1;
    uint64_t from = read->offset < size ? read->offset : size;
    log_chunk_t chunk = {
        .offset = from, .data = {(const uint8_t *)output + from, size - from}, .end = true};
    context_reply (ctx, message, &log_chunk_record, &chunk);
}

/*  ---- the fixture ----------------------------------------------------------------------- */

typedef struct {
    char dir[64], client_dir[80], url[200];
    tables_t *tables;
    log_t *log;
    runtime_t *runtime;
    zactor_t *hosts[6];
    size_t host_count;
    api_config_t config;
    api_server_args_t http_args;
    gateway_args_t gateway_args;
    ledger_args_t ledger_args;
    behaviour_t fakes[3];
    char out[200000], err[20000];
} fixture_t;

static void spawn (fixture_t *fixture, const behaviour_t *behaviour, const void *args)
{
    nexus_error_t error = {0};
    child_t child = {.behaviour = behaviour, .name = behaviour->name, .args = args};
    fixture->hosts[fixture->host_count] = host_new (fixture->runtime, &child, &error);
    if (!fixture->hosts[fixture->host_count++])
        fail_msg ("%s: %s", behaviour->name, error.text);
}

static void propose (fixture_t *fixture, const record_t *kind, const void *command)
{
    buffer_t bytes = {0};
    nexus_error_t error;
    address_t to = address_local ("election", 0);
    command_encode (kind, command, &bytes);
    propose_t body = {.command = {bytes.data, bytes.size}};
    message_t *reply = runtime_call (fixture->runtime, &to, &propose_record, &body, 5000, &error);
    if (!reply)
        fail_msg ("%s", error.text);
    message_release (&reply);
    buffer_free (&bytes);
}

static void write_client_yaml (fixture_t *fixture, const char *endpoints)
{
    char path[120];
    snprintf (path, sizeof (path), "%s/client.yaml", fixture->dir);
    FILE *file = fopen (path, "w");
    fprintf (file, "endpoints: [%s]\ntoken: secret\nauthority: api-cert.pem\n", endpoints);
    fclose (file);
}

static void add_worker (fixture_t *fixture)
{
    add_worker_t command;
    record_init (&add_worker_record, &command);
    command.worker.key = node;
    command.worker.name = "w1";
    command.worker.site = "home";
    command.worker.resources.cpu = 8;
    command.worker.lane = "tcp://127.0.0.1:9";
    command.worker.joined_ms = 1;
    command.token = (record_key_t){{9}};
    add_join_token_t token = {.token = {.key = command.token, .uses = 1, .not_after_ms = 2}};
    propose (fixture, &add_join_token_record, &token);
    propose (fixture, &add_worker_record, &command);
}

static int setup (void **state)
{
    static const master_t masters[] = {{{{1, 2, 3}}, "m1", "tcp://127.0.0.1:1", ""}};
    fixture_t *fixture = calloc (1, sizeof (*fixture));
    nexus_error_t error;
    char tokens[100];
    temp_dir_new (fixture->dir);
    snprintf (tokens, sizeof (tokens), "%s/api-tokens", fixture->dir);
    assert_int_equal (token_file_add (tokens, "secret", "alice", API_ADMIN, &error), 0);
    record_init (&api_config_record, &fixture->config);
    fixture->config.port = 0;
    fixture->tables = tables_open_memory (ledger_table_names, LEDGER_TABLES);
    fixture->log = log_new (2, false, LOG_LEVEL_WARNING, "m1");
    runtime_config_t config = {.name = "m1", .key = node, .log = fixture->log};
    fixture->runtime = runtime_new (&config, &error);
    fixture->ledger_args.tables = fixture->tables;
    fixture->gateway_args = (gateway_args_t){fixture->tables, "m1", masters, 1};
    static cluster_root_t root;
    static roots_t *roots; /* the next test frees it */
    cluster_root_generate (&root);
    roots_destroy (&roots);
    roots = roots_new (&root);
    fixture->http_args =
        (api_server_args_t){.config = &fixture->config, .dir = fixture->dir, .roots = roots};
    fixture->fakes[0] = (behaviour_t){.name = "election",
                                      .state_size = sizeof (election_t),
                                      .start = no_start,
                                      .receive = election_receive};
    fixture->fakes[1] = (behaviour_t){
        .name = "registry", .state_size = 8, .start = no_start, .receive = scheduler_receive};
    fixture->fakes[2] =
        (behaviour_t){.name = "logs", .state_size = 8, .start = no_start, .receive = logs_receive};
    spawn (fixture, &ledger_behaviour, &fixture->ledger_args);
    for (size_t i = 0; i < 3; i++)
        spawn (fixture, &fixture->fakes[i], NULL);
    spawn (fixture, &gateway_behaviour, &fixture->gateway_args);
    spawn (fixture, &http_behaviour, &fixture->http_args);
    address_t to = address_local ("http", 0);
    message_t *reply = runtime_call (fixture->runtime, &to, &http_endpoint_get_record,
                                     &(http_endpoint_get_t){.now = true}, 5000, &error);
    assert_non_null (reply);
    snprintf (fixture->url, sizeof (fixture->url), "%s",
              ((const http_endpoint_t *)reply->body)->url);
    message_release (&reply);
    write_client_yaml (fixture, fixture->url);
    add_worker (fixture);
    setenv ("NEXUS_DIR", fixture->dir, 1);
    *state = fixture;
    return 0;
}

static int teardown (void **state)
{
    fixture_t *fixture = *state;
    while (fixture->host_count)
        zactor_destroy (&fixture->hosts[--fixture->host_count]);
    runtime_destroy (&fixture->runtime);
    tables_close (&fixture->tables);
    log_destroy (&fixture->log);
    temp_dir_remove (fixture->dir);
    free (fixture);
    return 0;
}

/*  ---- running commands ------------------------------------------------------------------ */

static void read_back (FILE *file, char *text, size_t size)
{
    rewind (file);
    text[fread (text, 1, size - 1, file)] = 0;
    fclose (file);
}

/*  Runs a command in this process. Its output is in fixture->out and fixture->err. */
static int run (fixture_t *fixture, const command_t *command, char **words)
{
    nexus_error_t error;
    int count = 0;
    while (words[count])
        count++;
    options_t *options = options_parse (command->options, count, words, &error);
    if (!options)
        fail_msg ("%s", error.text);
    FILE *out = tmpfile (), *err = tmpfile ();
    fflush (stdout);
    fflush (stderr);
    int old_out = dup (1), old_err = dup (2);
    dup2 (fileno (out), 1);
    dup2 (fileno (err), 2);
    int rc = command->run (options);
    fflush (stdout);
    fflush (stderr);
    dup2 (old_out, 1);
    dup2 (old_err, 2);
    close (old_out);
    close (old_err);
    read_back (out, fixture->out, sizeof (fixture->out));
    read_back (err, fixture->err, sizeof (fixture->err));
    options_destroy (&options);
    return rc;
}
#define RUN(fixture, command, ...) run (fixture, &command, (char *[]){__VA_ARGS__, NULL})
#define RUN0(fixture, command)     run (fixture, &command, (char *[]){NULL})

static char *write_job (fixture_t *fixture, const char *text)
{
    static char path[120];
    snprintf (path, sizeof (path), "%s/job.yaml", fixture->dir);
    FILE *file = fopen (path, "w");
    fputs (text, file);
    fclose (file);
    return path;
}

static char *submit (fixture_t *fixture)
{
    static char id[64];
    char *file = write_job (fixture, "name: mnist\ncommand: [python3, train.py]\n");
    assert_int_equal (RUN (fixture, command_job_submit, file), 0);
    snprintf (id, sizeof (id), "%.*s", (int)strcspn (fixture->out, "\n"), fixture->out);
    assert_string_equal (id, "mnist-1");
    return id;
}

/*  Places rank 0 on the worker, as the scheduler does. */
static void place_rank (fixture_t *fixture, const char *id)
{
    place_t place = {0, node};
    place_job_t command;
    record_init (&place_job_record, &command);
    command.job_id = id;
    command.tasks.items = &place;
    command.tasks.count = 1;
    command.time_ms = 1000;
    tables_txn_t *txn = tables_begin (fixture->tables, false, NULL);
    arena_t arena;
    job_t job;
    arena_init (&arena, 0, NULL, 0);
    assert_int_equal (ledger_get_job (txn, id, &arena, &job, NULL), 1);
    command.epoch = job.epoch;
    tables_abort (&txn);
    arena_reset (&arena);
    propose (fixture, &place_job_record, &command);
    task_state_t running;
    record_init (&task_state_record, &running);
    running.job_id = id;
    running.phase = TASK_RUNNING;
    running.key = node;
    update_tasks_t update = {.worker = node, .tasks = {&running, 1}, .time_ms = 1001};
    propose (fixture, &update_tasks_record, &update);
}

static void test_status_shows_leader_and_workers (void **state)
{
    fixture_t *fixture = *state;
    assert_int_equal (RUN0 (fixture, command_status), 0);
    assert_non_null (strstr (fixture->out, "Leader   m1 (term 3"));
    assert_non_null (strstr (fixture->out, "1 of 1 alive"));
    assert_int_equal (RUN (fixture, command_status, "--json"), 0);
    json_t *json = json_loads (fixture->out, 0, NULL);
    assert_string_equal (json_string_value (json_object_get (json, "leader")), "m1");
    json_decref (json);
    assert_int_equal (RUN0 (fixture, command_worker_list), 0);
    assert_non_null (strstr (fixture->out, "w1"));
    assert_int_equal (RUN (fixture, command_worker_drain, "w1", "--reason", "new disk"), 0);
    assert_string_equal (fixture->out, "w1 is draining\n");
    assert_int_equal (RUN0 (fixture, command_worker_list), 0);
    assert_non_null (strstr (fixture->out, "new disk"));
    assert_int_equal (RUN (fixture, command_worker_undrain, "w1"), 0);
    assert_string_equal (fixture->out, "w1 is active\n");
    assert_int_equal (RUN (fixture, command_worker_drain, "nobody"),
                      nexus_code_exit (NEXUS_NOT_FOUND));
    assert_non_null (strstr (fixture->err, "nobody"));
}

static void test_a_job_is_submitted_watched_and_stopped (void **state)
{
    fixture_t *fixture = *state;
    char *id = submit (fixture);
    assert_int_equal (RUN0 (fixture, command_job_list), 0);
    assert_non_null (strstr (fixture->out, "mnist-1"));
    assert_non_null (strstr (fixture->out, "queued"));
    assert_int_equal (RUN (fixture, command_job_list, "--phase", "running"), 0);
    assert_null (strstr (fixture->out, "mnist-1"));
    assert_int_equal (RUN (fixture, command_job_watch, id, "--timeout", "1"), EXIT_JOB_NOT_PLACED);
    assert_non_null (strstr (fixture->err, "not started"));
    place_rank (fixture, id);
    assert_int_equal (RUN (fixture, command_job_show, id), 0);
    assert_non_null (strstr (fixture->out, "python3 train.py"));
    assert_non_null (strstr (fixture->out, "w1"));
    assert_non_null (strstr (fixture->out, "3.00 MiB pushed"));
    assert_int_equal (RUN (fixture, command_job_watch, id, "--timeout", "1"), EX_TEMPFAIL);
    assert_non_null (strstr (fixture->out, "leader m1, term 3"));
    assert_non_null (strstr (fixture->out, "workers 1/1 alive"));
    assert_null (strstr (fixture->out, "pulled")); /* the job has no aggregators */
    assert_int_equal (RUN (fixture, command_job_logs, id), 0);
    assert_string_equal (fixture->out, "line one\nline two\n");
    assert_int_equal (RUN (fixture, command_job_stop, id), 0);
    assert_int_equal (RUN (fixture, command_job_logs, id, "--attempt", "7"),
                      nexus_code_exit (NEXUS_NOT_FOUND));
    assert_int_equal (RUN (fixture, command_job_show, "nobody-7"),
                      nexus_code_exit (NEXUS_NOT_FOUND));
}

static void test_a_cancelled_job_has_its_own_exit_code (void **state)
{
    fixture_t *fixture = *state;
    char *id = submit (fixture);
    assert_int_equal (RUN (fixture, command_job_stop, id), 0); /* not placed: ends at once */
    assert_int_equal (RUN (fixture, command_job_watch, id), EXIT_JOB_CANCELLED);
    assert_non_null (strstr (fixture->out, "cancelled"));
    assert_non_null (strstr (fixture->out, "stopped by alice"));
}

static void test_each_error_in_a_job_file_has_its_line (void **state)
{
    fixture_t *fixture = *state;
    char *file = write_job (fixture, "name: mnist\ncommand: [x]\ngang:\n  min: 0\nprioritty: 3\n");
    assert_int_equal (RUN (fixture, command_job_submit, file), EX_DATAERR);
    assert_non_null (strstr (fixture->err, "job.yaml:4: gang.min: "));
    assert_non_null (strstr (fixture->err, "job.yaml:5: prioritty: "));
    assert_non_null (strstr (fixture->err, "priority"));
    assert_int_equal (RUN (fixture, command_job_submit, "/nonexistent.yaml"), EX_NOINPUT);
}

static void test_metrics_are_listed_and_drawn (void **state)
{
    fixture_t *fixture = *state;
    char *id = submit (fixture);
    metric_report_t points[20];
    for (uint64_t i = 0; i < 20; i++)
        points[i] = (metric_report_t){
            id, {i % 2 ? "loss" : "test_accuracy", i / 2, i % 2 ? 1.0 / (double)(i + 1) : 0.9, 1}};
    add_metrics_t command = {.points = {points, 20}};
    propose (fixture, &add_metrics_record, &command);
    assert_int_equal (RUN (fixture, command_job_metrics, id), 0);
    assert_non_null (strstr (fixture->out, "loss"));
    assert_non_null (strstr (fixture->out, "0.0500"));
    assert_null (strstr (fixture->out, "0.5000"));
    assert_int_equal (RUN (fixture, command_job_metrics, id, "--all", "--name", "loss"), 0);
    assert_non_null (strstr (fixture->out, "0.5000"));
    assert_null (strstr (fixture->out, "test_accuracy"));
    assert_int_equal (RUN (fixture, command_job_metrics, id, "--svg", "-"), 0);
    assert_int_equal (strncmp (fixture->out, "<svg ", 5), 0);
    assert_non_null (strstr (fixture->out, "test_accuracy"));
    assert_int_equal (
        RUN (fixture, command_job_metrics, id, "--svg", "-", "--left", "speed", "--right", "heat"),
        nexus_code_exit (NEXUS_NOT_FOUND));
    assert_int_equal (RUN (fixture, command_job_watch, id, "--timeout", "1"), EXIT_JOB_NOT_PLACED);
    assert_non_null (strstr (fixture->out, "loss 0.0500"));
    assert_non_null (strstr (fixture->out, "test accuracy 90.00 %"));
}

static void test_another_master_answers_if_one_is_down (void **state)
{
    fixture_t *fixture = *state;
    char endpoints[300];
    snprintf (endpoints, sizeof (endpoints),
              "\"https://127.0.0.1:1\", \"https://127.0.0.1:2\", \"%s\"", fixture->url);
    write_client_yaml (fixture, endpoints);
    assert_int_equal (RUN0 (fixture, command_status), 0);
    write_client_yaml (fixture, "\"https://127.0.0.1:1\"");
    assert_int_equal (RUN0 (fixture, command_status), EX_UNAVAILABLE);
    assert_non_null (strstr (fixture->err, "127.0.0.1:1"));
    /*  The command line and the environment override the file. */
    assert_int_equal (RUN (fixture, command_status, "--endpoint", fixture->url), 0);
    setenv ("LOOMOS_API_ENDPOINT", fixture->url, 1);
    assert_int_equal (RUN0 (fixture, command_status), 0);
    setenv ("NEXUS_API_ENDPOINT", "https://127.0.0.1:1", 1);
    assert_int_equal (RUN0 (fixture, command_status), EX_UNAVAILABLE);
    unsetenv ("LOOMOS_API_ENDPOINT");
    unsetenv ("NEXUS_API_ENDPOINT");
}

static void test_keys_are_written_read_and_deleted (void **state)
{
    fixture_t *fixture = *state;
    assert_int_equal (RUN (fixture, command_kv_put, "a/b c", "value", "--if-version", "0"), 0);
    char first[64];
    snprintf (first, sizeof (first), "%.60s", fixture->out);
    assert_int_equal (strncmp (first, "version ", 8), 0);
    assert_int_equal (RUN (fixture, command_kv_put, "a/b c", "other", "--if-version", "0"),
                      EX_TEMPFAIL);
    assert_non_null (strstr (fixture->err, "has version"));
    assert_int_equal (RUN (fixture, command_kv_get, "a/b c"), 0);
    assert_string_equal (fixture->out, "value");
    assert_int_equal (RUN (fixture, command_kv_get, "a/b c", "--stale"), 0);
    assert_string_equal (fixture->out, "value");
    assert_int_equal (RUN (fixture, command_kv_put, "empty", ""), 0);
    assert_int_equal (RUN (fixture, command_kv_get, "empty"), 0);
    assert_string_equal (fixture->out, "");
    assert_int_equal (RUN (fixture, command_kv_list, "a/"), 0);
    assert_non_null (strstr (fixture->out, "a/b c"));
    assert_null (strstr (fixture->out, "empty"));
    assert_int_equal (RUN (fixture, command_kv_list, "--limit", "1"), 0);
    assert_non_null (strstr (fixture->err, "--after 'a/b c'"));
    assert_int_equal (RUN (fixture, command_kv_list, "--json", "--after", "a/b c"), 0);
    assert_non_null (strstr (fixture->out, "\"key\":\"empty\""));
    assert_int_equal (RUN (fixture, command_kv_delete, "empty"), 0);
    assert_non_null (strstr (fixture->out, "deleted version"));
    assert_int_equal (RUN (fixture, command_kv_delete, "empty"), 0);
    assert_string_equal (fixture->out, "the key did not exist\n");
    assert_int_equal (RUN (fixture, command_kv_get, "empty"), EX_NOINPUT);
    assert_int_equal (RUN (fixture, command_kv_put, "k"), EX_USAGE);
    assert_int_equal (RUN (fixture, command_kv_put, "k", "v", "--file", "f"), EX_USAGE);
    assert_int_equal (RUN (fixture, command_kv_put, "/k", "v"), EX_DATAERR);
}

static void test_a_repeated_request_is_applied_once (void **state)
{
    fixture_t *fixture = *state;
    lose_answer = true;
    assert_int_equal (RUN (fixture, command_kv_put, "k", "v", "--if-version", "0"), 0);
    assert_false (lose_answer);
    lose_answer = true;
    char *file = write_job (fixture, "name: mnist\ncommand: [python3, train.py]\n");
    assert_int_equal (RUN (fixture, command_job_submit, file), 0);
    assert_false (lose_answer);
    assert_string_equal (fixture->out, "mnist-1\n");
    assert_int_equal (RUN (fixture, command_job_list, "--json"), 0);
    assert_null (strstr (fixture->out, "mnist-2"));
    lose_answer = true;
    assert_int_equal (RUN (fixture, command_worker_remove, "w1"), 0);
    assert_false (lose_answer);
}

static void test_an_unknown_certificate_is_not_trusted (void **state)
{
    fixture_t *fixture = *state;
    char token[] = "wrong";
    assert_int_equal (RUN (fixture, command_status, "--token", token),
                      nexus_code_exit (NEXUS_DENIED));
    assert_string_equal (token, "*****"); /* ps does not show it */
    assert_non_null (strstr (fixture->err, "token"));
    char other[100];
    snprintf (other, sizeof (other), "%s/client.yaml", fixture->dir);
    assert_int_equal (RUN (fixture, command_status, "--authority", other),
                      nexus_code_exit (NEXUS_DENIED));
    assert_non_null (strstr (fixture->err, "--authority"));
    assert_int_equal (RUN (fixture, command_status, "--dir", "/nonexistent"),
                      nexus_code_exit (NEXUS_NOT_FOUND));
    assert_int_equal (RUN (fixture, command_status, "--endpoint", "http://127.0.0.1:1"),
                      nexus_code_exit (NEXUS_INVALID));
}

int main (void)
{
#define TEST(name) cmocka_unit_test_setup_teardown (test_##name, setup, teardown)
    const struct CMUnitTest tests[] = {
        TEST (status_shows_leader_and_workers),       TEST (a_job_is_submitted_watched_and_stopped),
        TEST (a_cancelled_job_has_its_own_exit_code), TEST (each_error_in_a_job_file_has_its_line),
        TEST (metrics_are_listed_and_drawn),          TEST (another_master_answers_if_one_is_down),
        TEST (an_unknown_certificate_is_not_trusted), TEST (keys_are_written_read_and_deleted),
        TEST (a_repeated_request_is_applied_once),
    };
    setenv ("ZSYS_SIGHANDLER", "false", 1);
    return cmocka_run_group_tests (tests, NULL, NULL);
}
