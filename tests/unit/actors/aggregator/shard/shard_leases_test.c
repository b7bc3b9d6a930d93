/*  shard_leases_test - a result in shared memory stays until a stalled rank has read it */
#include "shard_fixture.h"
#include "transport/memory_knock.h"
#include "transport/shared_memory_private.h"

enum { SLOW = 2 };

typedef struct {
    fixture_t f;
    shared_memory_t *memory;
    const uint8_t *results; /* what the ranks map */
} machine_t;

/*  All ranks run on the worker of the shard. Two of them complete an update. */
static void set_up_machine (machine_t *m)
{
    memory_offer_t offer;
    nexus_error_t error;
    prepare (&m->f);
    m->f.args.memory = m->memory = shared_memory_new ();
    m->f.view.aggregation.quorum = 2;
    for (unsigned rank = 0; rank < WORLD; rank++) {
        m->f.members[rank].node = m->f.shards[0].node;
        assert_int_equal (
            shared_memory_offer (m->memory, &m->f.members[rank].key, "job-1", &offer, &error), 0);
        for (memory_knock_t knock = {0}; knock.mapped < 2; knock.mapped++) {
            memcpy (knock.ticket, offer.ticket.bytes, sizeof (knock.ticket));
            shared_memory_answer (m->memory, &knock, sizeof (knock));
        }
    }
    m->results = m->memory->results.items[0]->memory.data;
    start (&m->f);
    m->f.push.terms.operation = OPERATION_UPDATE;
    m->f.push.terms.update.learning_rate = 1;
    m->f.push.terms.step = 0;
}

static void tear_down_machine (machine_t *m)
{
    if (m->f.h)
        tear_down (&m->f);
    shared_memory_destroy (&m->memory); /* asserts that no result is left */
}

/*  The next push is that transfer in slot 0 of its rank. */
static void set_serial (machine_t *m, uint64_t serial)
{
    m->f.tickets = (serial << 32) - 1;
}

static float read_at (const machine_t *m, uint64_t place)
{
    float value;
    assert_true (place);
    memcpy (&value, m->results + place, sizeof (value));
    return value;
}

/*  Sets the parameters to 1000. Returns where the slow rank will read them. */
static uint64_t begin (machine_t *m)
{
    uint64_t place = 0;
    for (unsigned rank = 0; rank < WORLD; rank++) {
        set_serial (m, 1);
        push (&m->f, rank, PUSH_CONTRIBUTE, rank ? NULL : floats (ELEMENTS, 1000));
    }
    for (unsigned rank = 0; rank < WORLD; rank++)
        place = expect (&m->f, rank, CHUNK_DONE)->place;
    return place;
}

/*  The other ranks do 50 updates. Returns whether one of the results is at this place. */
static bool go_on (machine_t *m, uint64_t watched)
{
    bool is_reused = false;
    for (int i = 0; i < 50; i++) {
        uint64_t step = ++m->f.push.terms.step;
        for (unsigned rank = 0; rank < SLOW; rank++) {
            set_serial (m, step + 1);
            contribute (&m->f, rank, 1);
        }
        for (unsigned rank = 0; rank < SLOW; rank++) {
            uint64_t place = expect (&m->f, rank, CHUNK_DONE)->place;
            assert_true (read_at (m, place) == (float)(1000 - step));
            is_reused |= place == watched;
        }
    }
    return is_reused;
}

static void test_stalled_rank (void **state)
{
    (void)state;
    machine_t m;
    set_up_machine (&m);
    uint64_t place = begin (&m);
    go_on (&m, place);
    assert_true (read_at (&m, place) == 1000);
    /*  A question of the same transfer, or a delayed one, does not say that it has read. */
    uint64_t step = m.f.push.terms.step;
    m.f.push.terms.step = 0;
    m.f.push.lost = true;
    for (uint64_t serial = 0; serial <= 1; serial++) {
        set_serial (&m, serial);
        push (&m.f, SLOW, PUSH_ASK, NULL);
        expect_floats (&m.f, SLOW, 50, 950); /* in the message */
    }
    m.f.push.terms.step = step;
    assert_false (go_on (&m, place));
    /*  Its next transfer does. */
    step = m.f.push.terms.step;
    m.f.push.terms.step = 0;
    set_serial (&m, 2);
    push (&m.f, SLOW, PUSH_READ, NULL);
    assert_true (read_at (&m, expect (&m.f, SLOW, CHUNK_DONE)->place) == 900);
    m.f.push.terms.step = step;
    assert_true (go_on (&m, place));
    tear_down_machine (&m);
}

/*  Returns whether the memory hands out this place again. */
static bool is_free (machine_t *m, uint64_t place)
{
    uint8_t *data;
    payload_t *payload = shared_memory_alloc (m->memory, "job-1", ELEMENTS * sizeof (float), &data);
    bool is_there = data == m->results + place;
    payload_release (&payload);
    return is_there;
}

/*  The shard moves to another worker. The result stays until the last of its readers ends. */
static void test_shard_stops (void **state)
{
    (void)state;
    machine_t m;
    set_up_machine (&m);
    uint64_t place = begin (&m);
    go_on (&m, place);
    tear_down (&m.f);
    assert_false (is_free (&m, place));
    shared_memory_forget (m.memory, &m.f.members[SLOW].key);
    assert_true (is_free (&m, place));
    tear_down_machine (&m);
}

static void test_rank_ends (void **state)
{
    (void)state;
    machine_t m;
    set_up_machine (&m);
    uint64_t place = begin (&m);
    assert_false (go_on (&m, place));
    shared_memory_forget (m.memory, &m.f.members[SLOW].key);
    m.f.members[SLOW].key = (record_key_t){{0}};
    give_view (&m.f);
    assert_true (go_on (&m, place));
    tear_down_machine (&m);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_stalled_rank),
        cmocka_unit_test (test_shard_stops),
        cmocka_unit_test (test_rank_ends),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
