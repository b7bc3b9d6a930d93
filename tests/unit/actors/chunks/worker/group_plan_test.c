/*  Who sends the base of a checkpoint, and when its optional region follows. */
#include "actors/chunks/worker/group_plan.h"
#include "storage/little_endian.h"
#include "temp_dir.h"

#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cmocka.h>

enum { SMALL = 70000, LARGE = 2000000, SERIES = 77, PROGRESS = 40, STEP = 5 };
enum { OPTIONAL = 40 * CHUNK_BYTES_MAX, INDEX = 80 * CHUNK_BYTES_MAX };

static char dir[64];
static arena_t arena;
static task_memory_t memory;

static int create (const char *name)
{
    const int fd = open (arena_printf (&arena, "%s/" GROUP_FOLDER "/%s", dir, name),
                         O_RDWR | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    assert_true (fd >= 0);
    return fd;
}

static int setup (void **state)
{
    (void)state;
    temp_dir_new (dir);
    arena_init (&arena, 0, NULL, 0);
    return mkdir (arena_printf (&arena, "%s/" GROUP_FOLDER, dir), 0700);
}

static int teardown (void **state)
{
    (void)state;
    arena_reset (&arena);
    temp_dir_remove (dir);
    return 0;
}

static void note_exchange (uint64_t series, uint64_t later)
{
    uint8_t note[32] = {0};
    const int fd = create (GROUP_EXCHANGE);
    put_u64 (note, series);
    put_u64 (note + 8, PROGRESS + 8 * later);
    put_u64 (note + 16, STEP + later);
    assert_int_equal (write (fd, note, sizeof (note)), sizeof (note));
    close (fd);
}

/*  Plans a file whose only tensor has two parts. facts: further keys of its index. */
static group_plan_t plan_file (save_look_t look, unsigned count, const char *facts)
{
    [[gnu::nonstring]] uint8_t end[MODEL_INDEX_END_BYTES] = "--------" MODEL_INDEX_MAGIC;
    const char *json = arena_printf (
        &arena,
        "{\"progress\":%d,\"saved_ms\":1,\"kind\":\"fixed\",\"ranks\":2,\"processes\":1,\"step\":%d,"
        "\"series\":%d,\"optional\":%d,\"parts\":[{\"name\":\"a\",\"count\":3,\"offset\":262144},"
        "{\"name\":\"b\",\"count\":%u,\"offset\":262156}],\"tensors\":[{\"name\":\"w\",\"dtype\":"
        "\"F32\",\"stored\":\"F32\",\"shape\":[%u],\"offset\":262144}]%s}",
        PROGRESS, STEP, SERIES, OPTIONAL, count, count + 3, facts);
    const size_t size = strlen (json);
    const int fd = create ("1-0.state");
    put_u64 (end, size);
    assert_int_equal (pwrite (fd, json, size, INDEX), size);
    assert_int_equal (pwrite (fd, end, sizeof (end), (off_t)(INDEX + size)), sizeof (end));
    look.dir = dir;
    look.arena = &arena;
    const bundle_file_t file = {.path = "1-0.state", .size = INDEX + size + sizeof (end)};
    const group_plan_t plan = group_plan_make (&look, &file, fd);
    close (fd);
    return plan;
}

static void test_the_source_of_the_base (void **state)
{
    (void)state;
    static const char elastic[] = ",\"timeline\":3", final[] = ",\"final\":true";
    const save_look_t slow = {.bytes_per_second = 125000}, quick = {.bytes_per_second = 1250000};
    const save_look_t runs = {0}, restarts = {.ended = true},
                      fails = {.ended = true, .has_failed = true},
                      ends = {.ended = true, .awaited = true, .is_last = true};
    const struct {
        const save_look_t *look;
        const char *facts;
        uint64_t series, later;
        unsigned count;
        base_source_t source;
    } cases[] = {
        {&runs, "", SERIES, 0, LARGE, BASE_SAME},
        {&runs, "", SERIES, 1, LARGE, BASE_SAME},
        {&runs, "", SERIES, 2, LARGE, BASE_FROM_RANK}, /* the aggregators keep two versions */
        {&runs, "", SERIES, 0, SMALL, BASE_FROM_RANK},
        {&runs, elastic, SERIES, 0, LARGE, BASE_NEWER},
        {&runs, elastic, SERIES, 2, SMALL, BASE_FROM_RANK},
        {&slow, elastic, SERIES, 2, SMALL, BASE_NEWER}, /* the rank's uplink would need 2 s */
        {&slow, final, SERIES, 2, SMALL, BASE_SAME},
        {&quick, final, SERIES, 2, SMALL, BASE_FROM_RANK},
        {&restarts, "", SERIES, 0, LARGE, BASE_FROM_RANK},
        {&fails, "", SERIES, 9, SMALL, BASE_NEWER},
        {&fails, elastic, SERIES, 9, SMALL, BASE_FROM_RANK}, /* the other ranks train on */
        {&ends, "", SERIES, 0, LARGE, BASE_SAME},
        {&ends, "", SERIES, 9, SMALL, BASE_NEWER},
        {&ends, "", SERIES + 1, 9, LARGE, BASE_FROM_RANK}, /* of other fragments */
        {&ends, final, SERIES, 9, LARGE, BASE_SAME},       /* it keeps the bits of the ranks */
    };
    for (size_t i = 0; i < sizeof (cases) / sizeof (*cases); i++) {
        note_exchange (cases[i].series, cases[i].later);
        const group_plan_t plan = plan_file (*cases[i].look, cases[i].count, cases[i].facts);
        const uint64_t later = plan.source == BASE_NEWER ? cases[i].later : 0;
        assert_int_equal (plan.source, cases[i].source);
        assert_int_equal (plan.base.step, STEP + later);
        if (plan.source == BASE_NEWER)
            assert_int_equal (plan.newer.progress, PROGRESS + 8 * later);
    }
}

static void test_each_part_begins_with_a_chunk (void **state)
{
    (void)state;
    const group_plan_t plan = plan_file ((save_look_t){0}, SMALL, "");
    uint64_t left = UINT64_MAX;
    assert_int_equal (model_base_locate (&plan.base, 100, &left), 100);
    assert_int_equal (model_base_locate (&plan.base, 262160, &left), 2 * CHUNK_BYTES_MAX + 4);
    assert_int_equal (left, 4 * (SMALL - 1));
    assert_int_equal (model_base_locate (&plan.base, 262148, &left), 262148);
    assert_int_equal (left, 8);
    assert_int_equal (plan.optional_bytes, INDEX - OPTIONAL);
    assert_null (plan_file ((save_look_t){0}, OPTIONAL / 4, "").model.kind);
}

static void test_optimizers_follow_as_far_as_the_uplink_has_room (void **state)
{
    (void)state;
    const group_plan_t plan = {.optional_bytes = 200000000};
    save_look_t look = {.memory = &memory, .bytes_per_second = 100000000, .awaited = true};
    assert_true (group_plan_completes (&plan, &look));
    look.bytes_per_second = 2000000; /* 100 s, so the pause is 1,000 s */
    memory.group_whole_ms = 1;
    look.now_ms = 1000001;
    assert_false (group_plan_completes (&plan, &look));
    look.awaited = false;
    assert_true (group_plan_completes (&plan, &look));
    look.now_ms--;
    assert_false (group_plan_completes (&plan, &look));
    look.is_last = true;
    assert_true (group_plan_completes (&plan, &look));
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_the_source_of_the_base),
        cmocka_unit_test (test_each_part_begins_with_a_chunk),
        cmocka_unit_test (test_optimizers_follow_as_far_as_the_uplink_has_room),
    };
    return cmocka_run_group_tests (tests, setup, teardown);
}
