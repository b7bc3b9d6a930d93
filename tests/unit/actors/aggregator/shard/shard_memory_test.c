/*  shard_memory_test - what two copies of merges hold in memory and on disk, and what they do without */
#include "actors/aggregator/kernels/codec.h"
#include "actors/protocol/rules/aggregator_memory.h"
#include "actors/protocol/messages/replica.h"
#include "runtime/fnv.h"
#include "shard_fixture.h"
#include "spill_file.h"
#include "temp_dir.h"

#include <fcntl.h>
#include <sched.h>

enum { SMALL = 16, LARGE_CHUNK = 256 << 10, LARGE = 36 << 20 };

typedef struct {
    fixture_t copies[2];
    shard_host_t offers[2];
    char dirs[2][64];
    group_host_t hosts[2];
    size_t chunks, elements; /* elements of a chunk */
    uint64_t results;        /* a hash of all that ranks have got */
    size_t answers;
    double peaks[2];
} pair_t;

static uint64_t spares[2];

static uint64_t find_first_spare (void)
{
    return spares[0];
}

static uint64_t find_second_spare (void)
{
    return spares[1];
}

static void prepare_pair (pair_t *p, bool is_elastic, size_t chunks, size_t chunk_bytes)
{
    static const uint8_t all = 7;
    *p = (pair_t){.chunks = chunks, .elements = chunk_bytes / sizeof (float), .results = FNV_EMPTY};
    for (unsigned i = 0; i < 2; i++) {
        fixture_t *f = &p->copies[i];
        prepare_copies (f, i);
        spares[i] = UINT32_MAX;
        p->offers[i] = (shard_host_t){spill_file_new_dir (p->dirs[i]), 0,
                                      i ? find_second_spare : find_first_spare};
        p->hosts[i] = (group_host_t){.node = f->shards[i].node};
        f->args.host = &p->offers[i];
        f->view.hosts.items = p->hosts;
        f->view.hosts.count = 2;
        f->view.min_ranks = is_elastic;
        f->view.aggregation.chunk_bytes = chunk_bytes;
        set_count (f, chunks * p->elements);
        f->push.terms.operation = OPERATION_UPDATE;
        f->push.terms.timeline = is_elastic;
        f->push.terms.codec = CODEC_INT4;
        f->push.terms.update =
            (update_terms_t){OPTIMIZER_NESTEROV, .learning_rate = 0.7, .momentum = 0.9};
        f->push.grace_us = 1000000;
        f->push.expected = (record_bytes_t){&all, 1};
    }
}

static void tear_down_pair (pair_t *p)
{
    for (unsigned i = 0; i < 2; i++) {
        tear_down (&p->copies[i]);
        assert_int_equal (spill_file_find (p->dirs[i]), -1);
        temp_dir_remove (p->dirs[i]);
    }
}

/*  Takes the next message of that kind from a copy: to the other one, or to a rank. */
static bool carry (pair_t *p, unsigned from, const record_t *kind)
{
    fixture_t *sender = &p->copies[from], *receiver = &p->copies[1 - from];
    if (!sender->h || !harness_count (sender->h, kind))
        return false;
    const void *body = harness_find_kind (sender->h, kind);
    const message_t *message = harness_message (sender->h);
    payload_t *payload = message->payload ? payload_retain (message->payload) : NULL;
    address_t address =
        address_remote (&sender->shards[from].node, "shard", shard_instance ("job-1", from));
    if (strcmp (message->to.actor, "shard") != 0) {
        assert_int_equal (((const chunk_result_t *)body)->status, CHUNK_DONE);
        p->results = payload ? fnv_add (p->results, payload->data, payload->size) : p->results;
        p->answers++;
    } else if (receiver->h) {
        harness_set_role (receiver->h, ROLE_WORKER);
        harness_deliver_payload (receiver->h, &address, kind, body, &payload);
        harness_set_role (receiver->h, ROLE_TASK);
    }
    payload_release (&payload);
    return true;
}

static void exchange (pair_t *p)
{
    static const record_t *const kinds[] = {
        &replica_update_record,     &replica_state_record,       &replica_probe_record,
        &replica_merge_step_record, &replica_merge_state_record, &replica_merge_probe_record,
        &replica_complete_record,   &chunk_result_record};
    for (bool any = true; any;) {
        any = false;
        for (unsigned from = 0; from < 2; from++) {
            double held = p->copies[from].h ? held_bytes (&p->copies[from]) : 0;
            p->peaks[from] = held > p->peaks[from] ? held : p->peaks[from];
            for (size_t i = 0; i < sizeof (kinds) / sizeof (kinds[0]); i++)
                any |= carry (p, from, kinds[i]);
        }
    }
}

static payload_t *make_values (const pair_t *p, uint64_t seed)
{
    uint8_t *data;
    payload_t *payload = payload_alloc (p->elements * sizeof (float), &data);
    memset (data, 0, payload->size);
    for (size_t i = 0; i < ELEMENTS; i++)
        ((float *)(void *)data)[i] = (float)((i + 1) * (seed + 7) % 101) / 50;
    return payload;
}

/*  Round 0 sets the parameters. */
static void send_chunk (pair_t *p, fixture_t *f, unsigned rank, uint64_t round, size_t chunk)
{
    f->push.terms.step = f->view.min_ranks && round ? 1 : round;
    f->push.round = f->push.sequence = round;
    f->push.base_version = round ? round - 1 : 0;
    f->push.has_base = true;
    f->push.chunk = chunk;
    bool has_values = round || !rank;
    push (f, rank, PUSH_CONTRIBUTE,
          has_values ? make_values (p, round * 1000 + chunk * WORLD + rank) : NULL);
}

/*  In an elastic job all chunks are open at once. In a fixed one, the ranks have a window. */
static void run_round (pair_t *p, unsigned in_use, uint64_t round)
{
    fixture_t *f = &p->copies[in_use];
    size_t answers = p->answers;
    for (size_t i = 0; i < WORLD * p->chunks; i++) {
        if (f->view.min_ranks)
            send_chunk (p, f, (unsigned)(i / p->chunks), round, i % p->chunks);
        else
            send_chunk (p, f, (unsigned)(i % WORLD), round, i / WORLD);
        exchange (p);
    }
    assert_int_equal (p->answers - answers, WORLD * p->chunks);
}

static void run_rounds (pair_t *p, uint64_t last)
{
    for (unsigned i = 0; i < 2; i++)
        start (&p->copies[i]);
    for (unsigned i = 0; i < 2; i++) {
        p->copies[i].shards[1].ready = true;
        give_view (&p->copies[i]);
    }
    for (uint64_t round = 0; round <= last; round++)
        run_round (p, 0, round);
}

static void test_figures_are_true (void **state)
{
    (void)state;
    aggregator_memory_t needs = aggregator_memory (LARGE / sizeof (float));
    for (int is_elastic = 0; is_elastic < 2; is_elastic++) {
        pair_t p;
        prepare_pair (&p, is_elastic, LARGE / LARGE_CHUNK, LARGE_CHUNK);
        p.offers[0].resident_bytes = p.offers[1].resident_bytes = AGGREGATOR_RESIDENT_BYTES;
        run_rounds (&p, 2);
        for (unsigned i = 0; i < 2; i++) {
            assert_in_range (p.peaks[i], LARGE, LARGE * 1.1);
            assert_true (p.peaks[i] <= (double)(i ? needs.second : needs.in_use));
            assert_in_range (spill_file_length (p.dirs[i]), 2 * LARGE, needs.disk);
        }
        tear_down_pair (&p);
    }
}

static void test_files_do_not_grow (void **state)
{
    (void)state;
    for (int is_elastic = 0; is_elastic < 2; is_elastic++) {
        pair_t p;
        prepare_pair (&p, is_elastic, SMALL, CHUNK_BYTES);
        run_rounds (&p, 12);
        uint64_t length = spill_file_length (p.dirs[0]);
        for (uint64_t round = 13; round < 60; round++)
            run_round (&p, 0, round);
        assert_in_range (spill_file_length (p.dirs[0]), length, length + length / 10);
        tear_down_pair (&p);
    }
}

static void take_over (pair_t *p)
{
    fixture_t *f = &p->copies[1];
    tear_down (&p->copies[0]);
    f->shards[0] = (group_shard_t){0};
    give_view (f);
    harness_clear (f->h);
}

/*  Stops the only copy, and starts its next generation from what it has saved. */
static void restart (fixture_t *f)
{
    harness_stop (f->h);
    tear_down (f);
    f->push.generation = f->shards[1].generation = ++f->args.generation;
    f->h = harness_new (&shard_behaviour, &f->args, &f->shards[1].node, NULL);
    harness_set_role (f->h, ROLE_TASK);
    while (!harness_count (f->h, &shard_ready_note_record)) {
        harness_clear (f->h);
        sched_yield (); /* the thread of the store reads */
        harness_advance (f->h, 100);
    }
    harness_advance (f->h, 61000);
    harness_clear (f->h);
}

/*  Returns the hash of all results of a job with a takeover and a restart. */
static uint64_t run_job (bool is_elastic, const char *dir)
{
    pair_t p;
    fixture_t *second = &p.copies[1];
    log_t *log = log_new (open ("/dev/null", O_WRONLY | O_CLOEXEC), false, LOG_LEVEL_INFO, "test");
    prepare_pair (&p, is_elastic, SMALL, CHUNK_BYTES);
    p.offers[0].dir = p.offers[1].dir = dir;
    second->args.store = state_store_new (p.dirs[1], log, NULL);
    run_rounds (&p, 3);
    harness_advance (p.copies[0].h, 20000);
    exchange (&p); /* the second copy learns that it has everything */
    take_over (&p);
    run_round (&p, 1, 4);
    restart (second);
    for (size_t chunk = 0; chunk < SMALL && !is_elastic; chunk++) {
        second->push.chunk = chunk;
        second->push.terms.step = 4; /* version 3, for a rank that repeats its merge */
        push (second, 0, PUSH_READ, NULL);
        exchange (&p);
    }
    run_round (&p, 1, 5);
    tear_down (second);
    state_store_destroy (&second->args.store);
    log_destroy (&log);
    tear_down_pair (&p);
    return p.results;
}

static void test_same_bits (void **state)
{
    (void)state;
    for (int is_elastic = 0; is_elastic < 2; is_elastic++) {
        uint64_t in_memory = run_job (is_elastic, NULL);
        assert_int_equal (run_job (is_elastic, "/var/tmp"), in_memory);
        assert_int_equal (run_job (is_elastic, "/nonexistent"), in_memory);
    }
}

static void test_damaged_file (void **state)
{
    (void)state;
    for (int i = 0; i < 4; i++) {
        pair_t p;
        nexus_error_t error;
        fixture_t *damaged = &p.copies[i / 2];
        prepare_pair (&p, i % 2, 1, CHUNK_BYTES);
        run_rounds (&p, 1);
        assert_int_equal (ftruncate (spill_file_find (p.dirs[i / 2]), 0), 0);
        for (unsigned rank = 0; rank < WORLD; rank++)
            send_chunk (&p, &p.copies[0], rank, 2, 0);
        bool is_sent = carry (&p, 0, i % 2 ? &replica_merge_step_record : &replica_update_record);
        assert_int_equal (is_sent, i / 2);
        assert_int_equal (harness_count (damaged->h, &chunk_result_record), 0);
        assert_true (harness_ended (damaged->h, &error));
        assert_non_null (strstr (error.text, "check that disk"));
        tear_down_pair (&p);
    }
}

/*  Both copies have more than what is never refused. */
static void set_up_shortage (pair_t *p, bool is_elastic, unsigned copy)
{
    prepare_pair (p, is_elastic, 40, LARGE_CHUNK);
    run_rounds (p, 0);
    spares[copy] = 0;
    harness_advance (p->copies[copy].h, 1000);
    exchange (p);
    harness_clear (p->copies[copy].h);
}

static void test_worker_lacks_memory (void **state)
{
    (void)state;
    for (int is_elastic = 0; is_elastic < 2; is_elastic++) {
        pair_t p;
        set_up_shortage (&p, is_elastic, 0);
        send_chunk (&p, &p.copies[0], 0, 1, 0);
        expect_refusal (
            &p.copies[0], 0, NEXUS_EXHAUSTED,
            "aggregator 0 holds 10 MiB, and its worker can spare only 0 MiB more: free memory");
        spares[0] = UINT32_MAX;
        run_round (&p, 0, 1);
        tear_down_pair (&p);
    }
}

static void test_second_copy_lacks_memory (void **state)
{
    (void)state;
    for (int is_elastic = 0; is_elastic < 2; is_elastic++) {
        pair_t p;
        fixture_t *first = &p.copies[0];
        set_up_shortage (&p, is_elastic, 1);
        for (unsigned rank = 0; rank < WORLD; rank++)
            send_chunk (&p, first, rank, 1, 0);
        size_t answers = p.answers;
        exchange (&p);
        harness_clear (first->h);
        push (first, 0, PUSH_ASK, NULL);
        expect_refusal (first, 0, NEXUS_EXHAUSTED, "the second copy of aggregator 0 holds 10 MiB");

        spares[1] = UINT32_MAX;
        harness_advance (first->h, 5000);
        exchange (&p);
        assert_int_equal (p.answers, answers + WORLD);
        send_chunk (&p, first, 0, 1, 1);
        assert_int_equal (harness_count (first->h, &chunk_result_record), 0);
        tear_down_pair (&p);
    }
}

/*  The job is worth more than a copy that has never been ready. */
static void test_new_copy_lacks_memory (void **state)
{
    (void)state;
    for (int is_elastic = 0; is_elastic < 2; is_elastic++) {
        pair_t p;
        set_up_shortage (&p, is_elastic, 1);
        tear_down (&p.copies[1]);
        for (unsigned i = 0; i < 2; i++) {
            p.copies[i].shards[1].ready = false;
            p.copies[i].shards[1].generation = p.copies[1].args.generation = 6;
        }
        start (&p.copies[1]);
        give_view (&p.copies[0]);
        size_t answers = p.answers;
        for (unsigned rank = 0; rank < WORLD; rank++)
            send_chunk (&p, &p.copies[0], rank, 1, p.chunks - 1);
        for (int i = 0; i < 50; i++) {
            harness_advance (p.copies[0].h, 100);
            exchange (&p);
        }
        assert_int_equal (p.answers, answers + WORLD);
        assert_true (held_bytes (&p.copies[1]) < 9 << 20);
        assert_int_equal (harness_count (p.copies[1].h, &shard_ready_note_record), 0);
        tear_down_pair (&p);
    }
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_figures_are_true),
        cmocka_unit_test (test_files_do_not_grow),
        cmocka_unit_test (test_same_bits),
        cmocka_unit_test (test_damaged_file),
        cmocka_unit_test (test_worker_lacks_memory),
        cmocka_unit_test (test_second_copy_lacks_memory),
        cmocka_unit_test (test_new_copy_lacks_memory),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
