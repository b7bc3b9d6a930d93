/*  level_test - which ranks are summed together, and which copy of a shard is in use */
#include "actors/aggregator/level.h"

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>
#include <cmocka.h>

enum { WORLD = 5, PARTS = 2 };

/*  Ranks 0 and 3 run on worker 1, ranks 1 and 4 on worker 2, and rank 2 on worker 3. */
typedef struct {
    group_view_t view;
    group_member_t members[WORLD];
    group_shard_t shards[2 * PARTS];
    group_host_t hosts[3];
    member_t out[WORLD];
} fixture_t;

static record_key_t worker (unsigned number)
{
    return (record_key_t){{'w', (uint8_t)number}};
}

static record_key_t process (unsigned rank)
{
    return (record_key_t){{'r', (uint8_t)rank}};
}

static void set_up (fixture_t *f)
{
    static const unsigned places[WORLD] = {1, 2, 3, 1, 2};
    *f = (fixture_t){0};
    for (unsigned i = 0; i < WORLD; i++)
        f->members[i] = (group_member_t){.rank = i, .key = process (i), .node = worker (places[i])};
    for (unsigned i = 0; i < 2 * PARTS; i++)
        f->shards[i] = (group_shard_t){.index = i, .node = worker (1 + i % 3), .ready = true};
    for (unsigned i = 0; i < 3; i++)
        f->hosts[i] = (group_host_t){worker (i + 1), "", "tcp://10.0.0.1:7"};
    f->view = (group_view_t){.aggregation = {.shards = PARTS},
                             .members = {f->members, WORLD},
                             .shards = {f->shards, 2 * PARTS},
                             .hosts = {f->hosts, 3}};
}

static bool is_member (const fixture_t *f, size_t number, record_key_t key)
{
    return f->out[number].exists && record_key_equal (&f->out[number].key, &key);
}

static void test_copies (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    assert_int_equal (level_copy_in_use (&f.view, 1), 1);
    assert_int_equal (level_other_copy (&f.view, 1), 3);
    assert_int_equal (level_other_copy (&f.view, 3), 1);
    f.shards[3].preferred = true;
    assert_int_equal (level_copy_in_use (&f.view, 1), 3);
    f.shards[3].ready = false;
    assert_int_equal (level_copy_in_use (&f.view, 1), 1);
    f.shards[3].ready = true;
    f.shards[3].preferred = false;
    f.shards[1].ready = false;
    assert_int_equal (level_copy_in_use (&f.view, 1), 3);
    f.shards[3].node = (record_key_t){{0}}; /* ready, but it has lost its worker */
    assert_int_equal (level_copy_in_use (&f.view, 1), 1);
    f.view.shards.count = PARTS;
    assert_int_equal (level_other_copy (&f.view, 1), 1);
}

static bool has_relay (const fixture_t *f, size_t part, relay_kind_t kind, record_key_t on)
{
    level_t *level = level_new (&f->view);
    bool has = level_has_relay (level, part, &(relay_t){kind, on});
    level_destroy (&level);
    return has;
}

/*  kind RELAY_NONE: of the shard. */
static void list (fixture_t *f, size_t part, relay_kind_t kind, record_key_t on)
{
    level_t *level = level_new (&f->view);
    level_list_members (level, part, &(relay_t){kind, on}, f->out);
    level_destroy (&level);
}

static const record_key_t none;

static void test_relays_of_workers (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    list (&f, 0, RELAY_NONE, none);
    assert_true (is_member (&f, 0, worker (1))); /* the relay of ranks 0 and 3 */
    assert_true (is_member (&f, 1, worker (2)));
    assert_true (is_member (&f, 2, process (2))); /* a single rank needs none */
    assert_false (f.out[3].exists || f.out[4].exists);
    assert_int_equal (f.out[4].included_by, 1);
    assert_false (has_relay (&f, 0, RELAY_OF_WORKER, worker (3)));
    list (&f, 0, RELAY_OF_WORKER, worker (1));
    assert_true (is_member (&f, 0, process (0)));
    assert_true (is_member (&f, 3, process (3)));
    assert_false (f.out[1].exists || f.out[2].exists || f.out[4].exists);
    assert_int_equal (f.out[4].included_by, LEVEL_NONE);
}

/*  Workers 1 and 3 are in one site, and worker 2 in another. */
static void test_relays_of_sites (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    f.hosts[1].site = "home";
    list (&f, 0, RELAY_NONE, none);
    assert_true (is_member (&f, 0, worker (1)));
    assert_true (is_member (&f, 1, worker (2))); /* it needs no relay of its site */
    assert_false (f.out[2].exists || f.out[3].exists || f.out[4].exists);
    assert_int_equal (f.out[0].relay, RELAY_OF_SITE);
    assert_int_equal (f.out[2].included_by, 0);
    list (&f, 0, RELAY_OF_SITE, worker (1));
    assert_true (is_member (&f, 0, worker (1)) && f.out[0].relay == RELAY_OF_WORKER);
    assert_true (is_member (&f, 2, process (2)));
    assert_false (f.out[1].exists);
    /*  The workers of a site share the parts. */
    assert_true (has_relay (&f, 0, RELAY_OF_SITE, worker (1)));
    assert_false (has_relay (&f, 0, RELAY_OF_SITE, worker (3)));
    assert_true (has_relay (&f, 1, RELAY_OF_SITE, worker (3)));
    assert_false (has_relay (&f, 1, RELAY_OF_SITE, worker (2)));
    /*  A worker that others cannot reach has no relay. */
    f.hosts[0].endpoint = "";
    assert_true (has_relay (&f, 0, RELAY_OF_SITE, worker (3)));
    list (&f, 0, RELAY_OF_SITE, worker (3));
    assert_true (is_member (&f, 0, process (0)) && is_member (&f, 3, process (3)));
}

/*  Without relays, the order of additions does not depend on where the ranks run. */
static void test_no_relays (void **state)
{
    (void)state;
    fixture_t f;
    for (int i = 0; i < 3; i++) {
        set_up (&f);
        f.hosts[2].site = "home";
        f.view.aggregation.exact = i == 0;
        f.view.aggregation.quorum = i == 1 ? 3 : 0;
        if (i == 2)
            f.hosts[0].endpoint = f.hosts[1].endpoint = "";
        assert_false (has_relay (&f, 0, RELAY_OF_WORKER, worker (1)));
        assert_false (has_relay (&f, 0, RELAY_OF_SITE, worker (1)));
        list (&f, 0, RELAY_NONE, none);
        for (unsigned rank = 0; rank < WORLD; rank++)
            assert_true (is_member (&f, rank, process (rank)));
    }
}

/*  What a relay has sent does not count any more when one of its ranks is replaced, comes or
    goes. */
static void test_incarnations (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    list (&f, 0, RELAY_NONE, none);
    uint64_t first = f.out[0].incarnation, other = f.out[1].incarnation;
    assert_int_equal (first, 0x5b80264060a00de6); /* nodes of all releases must agree on it */
    f.members[3].attempt = 1;
    list (&f, 0, RELAY_NONE, none);
    assert_int_not_equal (f.out[0].incarnation, first);
    assert_int_equal (f.out[1].incarnation, other);
    f.members[3].attempt = 0;
    f.members[2].node = worker (1);
    list (&f, 0, RELAY_NONE, none);
    assert_int_not_equal (f.out[0].incarnation, first);
    assert_false (f.out[2].exists);
    /*  It is done when all its ranks are. */
    f.members[0].done = f.members[2].done = true;
    list (&f, 0, RELAY_NONE, none);
    assert_false (f.out[0].done);
    f.members[3].done = true;
    list (&f, 0, RELAY_NONE, none);
    assert_true (f.out[0].done);
}

/*  Ranks without a worker are members of their own, not of a common relay. */
static void test_waiting_ranks (void **state)
{
    (void)state;
    fixture_t f;
    set_up (&f);
    f.members[1].node = f.members[4].node = none;
    f.members[1].key = f.members[4].key = none;
    list (&f, 0, RELAY_NONE, none);
    assert_true (f.out[1].exists && f.out[4].exists);
    assert_true (record_key_is_zero (&f.out[1].key));
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_copies),          cmocka_unit_test (test_relays_of_workers),
        cmocka_unit_test (test_relays_of_sites), cmocka_unit_test (test_no_relays),
        cmocka_unit_test (test_incarnations),    cmocka_unit_test (test_waiting_ranks),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
