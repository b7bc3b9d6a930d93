/*  view_pace_test - a worker of a large elastic job gets at once what it needs, and the rest later */
#include "actors/scheduler/view_pace.h"

#include "runtime/random.h"

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>

#include <cmocka.h>

/*  Worker n runs rank n, at the site n % 2. Worker 0 has the aggregator, and worker 1 the other site's collector. */
enum { WORKERS = 100, OWN = 51 };

typedef struct {
    group_member_t members[WORKERS];
    group_host_t hosts[WORKERS];
    group_shard_t shard;
    group_view_t view;
    task_order_t order;
    assignment_t assignment;
    view_pace_t pace;
} job_fixture_t;

static job_fixture_t job;

static paced_jobs_t jobs;

static void read_view (void)
{
    large_view_set (&paced_jobs_upsert (&jobs, "job")->large, &job.view, ++jobs.serial);
}

static bool defers (size_t worker, int64_t now_ms)
{
    read_view ();
    return view_pace_defers (&job.pace, &jobs, &job.assignment, &job.hosts[worker].node, now_ms);
}

static void begin (size_t worker)
{
    paced_jobs_sweep (&jobs);
    job = (job_fixture_t){.view = {.job_id = "job",
                                   .aggregation.shards = 1,
                                   .members = {job.members, WORKERS},
                                   .shards = {&job.shard, 1},
                                   .hosts = {job.hosts, WORKERS},
                                   .min_ranks = 2},
                          .assignment = {.tasks = {&job.order, 1}, .groups = {&job.view, 1}}};
    for (size_t i = 0; i < WORKERS; i++) {
        const record_key_t node = {{1, (uint8_t)i}};
        job.hosts[i] = (group_host_t){node, i % 2 ? "odd" : "even", "tcp://w:1"};
        job.members[i] = (group_member_t){.rank = i, .key = {{2, (uint8_t)i}}, .node = node};
    }
    job.shard.node = job.hosts[0].node;
    assert_false (defers (worker, 1000));
}

static void lose_last_worker (void)
{
    job.members[--job.view.hosts.count] = (group_member_t){.rank = WORKERS - 1};
    job.order.epoch = ++job.view.epoch;
}

static void news_of_other_ranks_comes_after_a_pause (void **state)
{
    (void)state;
    begin (OWN);
    lose_last_worker ();
    assert_true (defers (OWN, 1100));
    assert_int_equal (job.pace.look_ms, 1199);
    assert_in_range (job.pace.renews_ms, 16000, 31000);
    assert_false (defers (OWN, job.pace.renews_ms));
}

static void aggregators_and_other_jobs_get_all_news (void **state)
{
    (void)state;
    begin (0);
    lose_last_worker ();
    assert_false (defers (0, 1100));
    begin (OWN);
    job.view.job_id = "small";
    assert_false (defers (OWN, 1100) || defers (OWN, 1100) || job.pace.look_ms);
}

static void what_a_worker_needs_comes_at_once (void **state)
{
    (void)state;
    begin (OWN);
    job.order.stop = true;
    assert_false (defers (OWN, 1100));
    job.members[OWN].key.bytes[0]++;
    assert_false (defers (OWN, 1200));
    job.shard.generation++;
    assert_false (defers (OWN, 1300));
    job.hosts[1].endpoint = ""; /* so worker 3 collects */
    assert_false (defers (OWN, 1400));
    job.hosts[3].endpoint = "tcp://w:2";
    assert_false (defers (OWN, 1500));
    job.hosts[70].next_credential.bytes[0] = 1;
    assert_false (defers (OWN, 1600));
    job.hosts[5].endpoint = "tcp://w:2";
    assert_true (defers (OWN, 1700));
}

static void a_collector_gets_the_news_of_its_site (void **state)
{
    (void)state;
    begin (1);
    job.members[50].key.bytes[0]++;
    assert_true (defers (1, 1100));
    lose_last_worker ();
    assert_false (defers (1, 1200));
}

/*  ---- changes -------------------------------------------------------------------------------- */

/*  Returns the assignment as a message or as a change, as the leader sends it to a worker with this one. */
static message_t *send_next (const message_t *known)
{
    const worker_report_t report = {
        .assignment = known ? ((const assignment_t *)known->body)->version : 0};
    const address_t nobody = {0};
    arena_t arena = {0};
    job.view.version = ++job.assignment.version;
    group_view_t view = job.view;
    assignment_t out = {.version = job.assignment.version, .groups = {&view, 1}};
    read_view ();
    const assignment_change_t change = {view_pace_send (&job.pace, &jobs, &report, &arena, &out), out};
    message_t *message = change.base
                             ? message_new (&assignment_change_record, &change, NULL, &nobody, &nobody)
                             : message_new (&assignment_record, &out, NULL, &nobody, &nobody);
    arena_reset (&arena);
    return message;
}

static void receive (message_t **known, message_t *message)
{
    arena_t arena = {0};
    assignment_t whole;
    if (message_body (message, assignment))
        whole = *message_body (message, assignment);
    else
        assert_true (assignment_change_apply (message->body, (*known)->body, &arena, &whole));
    assert_true (record_equal (&group_view_record, &whole.groups.items[0], &job.view));
    message_t *next = message_new (&assignment_record, &whole, NULL, &message->to, &message->from);
    message_release (known);
    *known = next;
    arena_reset (&arena);
}

static void a_change_has_only_the_news (void **state)
{
    (void)state;
    message_t *known = NULL;
    begin (OWN);
    for (int step = 0; step < 4; step++) {
        job.members[7].attempt++;
        job.view.members.count -= step == 3; /* another size */
        message_t *message = send_next (known);
        const assignment_change_t *change = message_body (message, assignment_change);
        assert_int_equal (change != NULL, step == 1 || step == 2);
        if (change) {
            arena_t arena = {0};
            assignment_t other = *(const assignment_t *)known->body, whole;
            assert_int_equal (change->assignment.groups.items[0].members.count, 1);
            assert_int_equal (change->assignment.groups.items[0].hosts.count, 2);
            other.version = change->base - 1;
            assert_false (assignment_change_apply (change, &other, &arena, &whole));
            change->assignment.groups.items[0].members.items[0].rank = WORKERS;
            assert_false (assignment_change_apply (change, known->body, &arena, &whole));
            change->assignment.groups.items[0].members.items[0].rank = 7;
            arena_reset (&arena);
        }
        receive (&known, message);
        message_release (&message);
    }
    message_release (&known);
}

/*  As the leader does. A worker without a site is not in the ledger. */
static void list_hosts (const group_host_t *workers)
{
    bool is_listed[WORKERS] = {false};
    job.view.hosts.count = 0;
    for (size_t i = 0; i <= WORKERS; i++) {
        const record_key_t *node = i < WORKERS ? &job.members[i].node : &job.shard.node;
        const size_t n = node->bytes[1];
        if (record_key_is_zero (node) || is_listed[n] || !*workers[n].site)
            continue;
        job.hosts[job.view.hosts.count++] = workers[n];
        is_listed[n] = true;
    }
}

static void changes_give_the_view_of_the_leader_although_some_are_lost (void **state)
{
    (void)state;
    group_host_t workers[WORKERS];
    message_t *known = NULL;
    random_t dice;
    size_t changes = 0;
    random_seed (&dice, 1);
    begin (OWN);
    memcpy (workers, job.hosts, sizeof (workers));
    for (int step = 0; step < 400; step++) {
        group_member_t *member = &job.members[random_below (&dice, WORKERS)];
        group_host_t *worker = &workers[random_below (&dice, WORKERS)];
        const uint64_t kind = random_below (&dice, 6);
        if (kind <= 2)
            member->node = kind ? worker->node : (record_key_t){{0}};
        worker->door += kind == 3;
        worker->site = kind == 4 ? (*worker->site ? "" : "back") : worker->site;
        job.shard.node = kind == 5 ? worker->node : job.shard.node;
        list_hosts (workers);
        message_t *message = send_next (known);
        changes += message_body (message, assignment_change) != NULL;
        if (random_below (&dice, 3))
            receive (&known, message);
        message_release (&message);
    }
    assert_true (changes > 390);
    message_release (&known);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (news_of_other_ranks_comes_after_a_pause),
        cmocka_unit_test (aggregators_and_other_jobs_get_all_news),
        cmocka_unit_test (what_a_worker_needs_comes_at_once),
        cmocka_unit_test (a_collector_gets_the_news_of_its_site),
        cmocka_unit_test (a_change_has_only_the_news),
        cmocka_unit_test (changes_give_the_view_of_the_leader_although_some_are_lost),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
