/*  simulated_workers PORT KEY COUNT CORES - many workers of a real master on loopback, in one thread

    Reads a join token from standard input. Each worker joins, has a key and a connection of its own,
    and sends what an agent, a meter and an auditor send. It starts no process: a rank runs as soon
    as its order arrives. A rank of the command "true" succeeds when the master has acknowledged that;
    others run until they are stopped. The workers have no data lane and no output.

    After changes it prints a line with three numbers: the workers that the ledger has as alive, the
    ranks that have started, and the assignments that came twice. It ends with its standard input.
*/
#include "actors/protocol/messages/release.h"
#include "actors/protocol/messages/audit.h"
#include "actors/protocol/messages/cluster.h"
#include "actors/protocol/messages/traffic.h"
#include "runtime/array.h"
#include "runtime/behaviour.h"
#include "runtime/clock.h"
#include "tests/bench/scheduler/master_connection.h"
#include "transport/join_token.h"
#include "transport/paths/path.h"

#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/resource.h>
#include <unistd.h>

enum {
    JOINS_AT_ONCE = 16,
    CONNECTS_AT_ONCE = 64,
    HEARTBEAT_MS = 500, /* the default of workers */
    PING_MS = 2000,
    SLOW_PERIOD_MS = 5000, /* of credit and of the auditor */
    EVENTS_MAX = 256,
    STEP_MS = 10
};

typedef struct {
    char job_id[64];
    uint64_t rank, attempt;
    task_phase_t phase;
    bool is_short, is_reported;
} rank_t;

typedef ARRAY (rank_t) ranks_t;

typedef struct {
    char name[32];
    keypair_t key;
    master_connection_t connection;
    ranks_t ranks;
    bool alive, changed;
    uint64_t assignment, stamp, meter_reports, audit_size, requests;
    uint64_t interval_ms, wanted_interval_ms; /* between heartbeats */
    int64_t stamp_ns, beat_ns, ping_ns, audit_ns;
} simulated_worker_t;

static struct {
    simulated_worker_t *workers;
    size_t count, joined, connected, alive, started, repeated;
    double cores;
    arena_t arena; /* of one message */
} fleet;

static bool decode (const link_envelope_t *envelope, const record_t *kind, void *ret_body)
{
    nexus_error_t error;
    if (envelope->kind != kind->id)
        return false;
    arena_reset (&fleet.arena);
    if (record_decode (kind, envelope->body, envelope->body_size, &fleet.arena, ret_body, &error))
        bench_fail (kind->name, error.text);
    return true;
}

/*  ---- one worker ------------------------------------------------------------------------ */

static void send_report (simulated_worker_t *self)
{
    task_state_t *tasks = memory_new ((self->ranks.count + 1) * sizeof (*tasks));
    for (size_t i = 0; i < self->ranks.count; i++) {
        rank_t *rank = &self->ranks.items[i];
        rank->is_reported = true;
        tasks[i] = (task_state_t){.job_id = rank->job_id,
                                  .rank = rank->rank,
                                  .attempt = rank->attempt,
                                  .phase = (int)rank->phase};
        if (rank->phase == TASK_RUNNING) {
            tasks[i].key = self->key.public_key;
            tasks[i].pid = 1;
        }
    }
    worker_report_t report = {
        .session = 1,
        .interval_ms = self->interval_ms,
        .stamp = self->stamp,
        .stamp_age_us = self->stamp ? (uint64_t)(clock_now_ns () - self->stamp_ns) / 1000 : 0,
        .assignment = self->assignment,
        .resources = {.cpu = fleet.cores, .memory = (uint64_t)64 << 30},
        .tasks = {tasks, self->ranks.count},
        .features = WORKER_FEATURES,
        .release = RELEASE};
    master_connection_send (&self->connection,
                            (link_envelope_t){.to_actor = "registry", .from_actor = "agent"},
                            &worker_report_record, &report);
    free (tasks);
    self->changed = false;
}

static rank_t find_or_start_rank (const simulated_worker_t *self, const task_order_t *order)
{
    for (size_t i = 0; i < self->ranks.count; i++) {
        const rank_t *rank = &self->ranks.items[i];
        if (rank->rank == order->rank && rank->attempt == order->attempt &&
            strcmp (rank->job_id, order->job_id) == 0)
            return *rank;
    }
    rank_t rank = {.rank = order->rank,
                   .attempt = order->attempt,
                   .phase = TASK_RUNNING,
                   .is_short = strcmp (order->spec.command.items[0], "true") == 0};
    snprintf (rank.job_id, sizeof (rank.job_id), "%s", order->job_id);
    fleet.started++;
    return rank;
}

static void take_assignment (simulated_worker_t *self, const assignment_t *assignment)
{
    self->changed = true;
    fleet.repeated += assignment->version <= self->assignment;
    if (assignment->version <= self->assignment)
        return;
    self->assignment = assignment->version;
    ranks_t ranks = {0};
    for (size_t i = 0; i < assignment->tasks.count; i++) {
        rank_t rank = find_or_start_rank (self, &assignment->tasks.items[i]);
        if (assignment->tasks.items[i].stop && rank.phase == TASK_RUNNING)
            rank.phase = TASK_STOPPED;
        *array_add (&ranks) = rank;
    }
    array_free (&self->ranks);
    self->ranks = ranks;
}

static void take_ack (simulated_worker_t *self, const report_ack_t *ack)
{
    self->stamp = ack->stamp;
    self->wanted_interval_ms = ack->interval_ms;
    self->stamp_ns = clock_now_ns ();
    fleet.alive = fleet.alive + ack->alive - self->alive;
    self->alive = ack->alive;
    for (size_t i = 0; i < self->ranks.count; i++) {
        rank_t *rank = &self->ranks.items[i];
        if (rank->is_short && rank->is_reported && rank->phase == TASK_RUNNING) {
            rank->phase = TASK_SUCCEEDED;
            self->changed = true;
        }
    }
}

static void answer (simulated_worker_t *self, const link_envelope_t *request)
{
    link_envelope_t reply = {.flags = LINK_REPLY,
                             .to_instance = request->from_instance,
                             .correlation = request->correlation};
    memcpy (reply.to_actor, request->from_actor, sizeof (reply.to_actor));
    memcpy (reply.from_actor, request->to_actor, sizeof (reply.from_actor));
    traffic_row_t row = {.site = "default", .counts = {.sent = 2000}};
    if (request->kind == meter_get_record.id)
        master_connection_send (&self->connection, reply, &meter_report_record,
                                &(meter_report_t){++self->meter_reports, {&row, 1}});
    else if (request->kind == paths_get_record.id)
        master_connection_send (&self->connection, reply, &path_list_record,
                                &(path_list_t){{NULL, 0}});
    else
        master_connection_send (&self->connection, reply, &failure_record,
                                &(failure_t){NEXUS_NOT_FOUND, "this worker is simulated"});
}

static void take_message (void *owner, const link_envelope_t *envelope)
{
    simulated_worker_t *self = owner;
    assignment_t assignment;
    report_ack_t ack;
    audit_proof_t proof;
    if (envelope->flags & LINK_REQUEST)
        answer (self, envelope);
    else if (decode (envelope, &report_ack_record, &ack))
        take_ack (self, &ack);
    else if (decode (envelope, &assignment_record, &assignment))
        take_assignment (self, &assignment);
    else if (decode (envelope, &audit_proof_record, &proof))
        self->audit_size = proof.size;
}

static void serve (simulated_worker_t *self)
{
    const bool was_open = self->connection.open;
    master_connection_read (&self->connection);
    if (self->connection.open && !was_open) {
        fleet.connected++;
        self->changed = true;
        self->interval_ms = HEARTBEAT_MS;
        self->beat_ns = clock_now_ns () + MS_TO_NS (randombytes_uniform (HEARTBEAT_MS));
        self->ping_ns = clock_now_ns () + MS_TO_NS (PING_MS);
        self->audit_ns = clock_now_ns () + MS_TO_NS (randombytes_uniform (SLOW_PERIOD_MS));
    }
    if (self->changed)
        send_report (self);
}

static void run_timers (simulated_worker_t *self, int64_t now_ns)
{
    if (now_ns >= self->beat_ns) {
        self->interval_ms =
            self->wanted_interval_ms > HEARTBEAT_MS ? self->wanted_interval_ms : HEARTBEAT_MS;
        self->beat_ns = now_ns + MS_TO_NS (self->interval_ms);
        send_report (self);
    }
    if (now_ns >= self->ping_ns) {
        self->ping_ns = now_ns + MS_TO_NS (PING_MS);
        curve_client_ping (&self->connection.client);
    }
    if (now_ns >= self->audit_ns) {
        link_envelope_t request = {.flags = LINK_REQUEST,
                                   .to_actor = "gateway",
                                   .from_actor = "auditor",
                                   .correlation = ++self->requests};
        self->audit_ns = now_ns + MS_TO_NS (SLOW_PERIOD_MS);
        master_connection_send_credit (&self->connection);
        master_connection_send (&self->connection, request, &audit_proof_get_record,
                                &(audit_proof_get_t){.known = self->audit_size});
    }
}

/*  ---- all workers ----------------------------------------------------------------------- */

static void take_join_reply (void *owner, const link_envelope_t *envelope)
{
    failure_t failure;
    (void)owner;
    if (decode (envelope, &failure_record, &failure))
        bench_fail ("a worker cannot join", failure.text);
    fleet.joined += envelope->kind == join_reply_record.id;
}

static void join_all (const master_address_t *master, const join_token_t *token)
{
    master_connection_t connection = {.name = "joiner", .take = take_join_reply};
    master_connection_open (&connection, master, &token->pair, fleet.count);
    for (size_t asked = 0; fleet.joined < fleet.count; master_connection_read (&connection))
        for (; connection.open && asked < fleet.count && asked - fleet.joined < JOINS_AT_ONCE;
             asked++) {
            simulated_worker_t *worker = &fleet.workers[asked];
            (void)snprintf (worker->name, sizeof (worker->name), "w%zu", asked);
            keypair_generate (&worker->key);
            link_envelope_t envelope = {.flags = LINK_REQUEST,
                                        .to_actor = "registry",
                                        .from_actor = "join",
                                        .correlation = asked + 1};
            master_connection_send (
                &connection, envelope, &join_request_record,
                &(join_request_t){worker->key.public_key, worker->name, "default",
                                  .release = RELEASE});
        }
    close (connection.client.fd);
    buffer_free (&connection.client.input);
}

static void connect_worker (const master_address_t *master, size_t number, int poller)
{
    simulated_worker_t *worker = &fleet.workers[number];
    worker->connection = (master_connection_t){worker->name, take_message, worker};
    master_connection_open (&worker->connection, master, &worker->key, number);
    epoll_ctl (poller, EPOLL_CTL_ADD, worker->connection.client.fd,
               &(struct epoll_event){.events = EPOLLIN, .data.ptr = worker});
}

static void run (const master_address_t *master)
{
    const int poller = epoll_create1 (EPOLL_CLOEXEC);
    int64_t timers_ns = 0;
    size_t opened = 0, alive = 0, started = 0;
    epoll_ctl (poller, EPOLL_CTL_ADD, STDIN_FILENO, &(struct epoll_event){.events = EPOLLIN});
    for (;;) {
        while (opened < fleet.count && opened - fleet.connected < CONNECTS_AT_ONCE)
            connect_worker (master, opened++, poller);
        struct epoll_event events[EVENTS_MAX];
        const int count = epoll_wait (poller, events, EVENTS_MAX, STEP_MS);
        for (int i = 0; i < count; i++) {
            if (!events[i].data.ptr)
                return;
            serve (events[i].data.ptr);
        }
        const int64_t now_ns = clock_now_ns ();
        if (now_ns < timers_ns)
            continue;
        timers_ns = now_ns + MS_TO_NS (STEP_MS);
        for (size_t i = 0; i < opened; i++)
            if (fleet.workers[i].connection.open)
                run_timers (&fleet.workers[i], now_ns);
        if (alive != fleet.alive || started != fleet.started) {
            alive = fleet.alive;
            started = fleet.started;
            dprintf (STDOUT_FILENO, "%zu %zu %zu\n", alive, started, fleet.repeated);
        }
    }
}

int main (int argc, char **argv)
{
    char text[4096];
    join_token_t token;
    nexus_error_t error;
    if (argc != 5 || !fgets (text, sizeof (text), stdin) || sodium_init () < 0)
        bench_fail ("usage", "simulated_workers PORT KEY COUNT CORES <TOKEN");
    text[strcspn (text, "\n")] = 0;
    if (join_token_parse (&token, text, &error))
        bench_fail ("token", error.text);
    master_address_t master = {{.sin_family = AF_INET,
                                .sin_port = htons ((uint16_t)strtoul (argv[1], NULL, 10)),
                                .sin_addr = {htonl (INADDR_LOOPBACK)}}};
    if (sodium_hex2bin (master.key.bytes, sizeof (master.key), argv[2], strlen (argv[2]), NULL,
                        NULL, NULL))
        bench_fail (argv[2], "expected the master's key in hex");
    fleet.count = strtoul (argv[3], NULL, 10);
    fleet.cores = strtod (argv[4], NULL);
    fleet.workers = memory_new (fleet.count * sizeof (*fleet.workers));
    struct rlimit files;
    getrlimit (RLIMIT_NOFILE, &files);
    files.rlim_cur = files.rlim_max;
    setrlimit (RLIMIT_NOFILE, &files);
    join_all (&master, &token);
    run (&master);
    return 0;
}
