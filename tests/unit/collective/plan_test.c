/*  The plans of all members fit together, also in groups that are too large for the simulator. */
#include "actors/collective/plan.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

enum { MEMBERS_MAX = 600 };

typedef struct {
    uint64_t sent, expected; /* sums of the digests of all streams, as each end sees them */
    size_t kept_max;         /* bytes that a member may have to keep */
} totals_t;

static uint64_t digest_stream (size_t from, size_t to, size_t stream, size_t count, bool wide,
                               bool paced)
{
    const size_t fields[] = {from, to, stream, count, wide, paced};
    uint64_t digest = 0;
    for (size_t i = 0; i < sizeof (fields) / sizeof (*fields); i++)
        digest = terms_digest (digest, fields[i]);
    return digest;
}

static void add_plan (totals_t *totals, const plan_t *plan, size_t rank)
{
    size_t kept = 0;
    for (size_t i = 0; i < plan->tasks.count; i++) {
        const plan_task_t *task = &plan->tasks.items[i];
        const size_t window = plan->window * plan->piece;
        for (size_t k = 0; k < task->target_count; k++)
            totals->sent +=
                digest_stream (rank, plan->targets.items[task->first_target + k], task->stream,
                               task->count, task->wide, task->paced && !k);
        for (size_t k = 0; k < task->source_count; k++) {
            const plan_source_t *source = &plan->sources.items[task->first_source + k];
            if (source->rank == rank)
                continue;
            totals->expected += digest_stream (source->rank, rank, source->stream, task->count,
                                               source->wide, source->paced);
            if (task->source_count > 1 || task->target_count)
                kept += (source->paced && task->count > window ? window : task->count) *
                        (source->wide ? 4 : 2);
        }
    }
    totals->kept_max = kept > totals->kept_max ? kept : totals->kept_max;
}

/*  Every second rank runs on one of few workers, and the others are spread over many. */
static void check_operation (int operation, size_t members, size_t count)
{
    static group_member_t records[MEMBERS_MAX];
    static int64_t ranks[MEMBERS_MAX];
    static comm_buffer_t buffers[MEMBERS_MAX];
    const group_view_t view = {.members = {records, members}};
    for (size_t i = 0; i < members; i++) {
        records[i].node.bytes[0] = (uint8_t)(i % 2 ? i % 14 : i % 122);
        ranks[i] = (int64_t)(members - 1 - i);
        buffers[i].count = count / members;
    }
    const bool is_part = operation >= COMM_ALL_GATHER;
    const comm_arguments_t arguments = {
        .terms = {operation, COMM_BFLOAT16, .root = members / 3, .count = count},
        .input = {NULL, is_part ? count / members : count},
        .output = {NULL, is_part ? count / members : count},
        .inputs = buffers,
        .outputs = buffers};
    totals_t totals = {0};
    for (size_t rank = 0; rank < members; rank++) {
        layout_t layout;
        plan_t plan = {0};
        layout_init (&layout, &view, ranks, members, rank);
        plan_make (&plan, &layout, &arguments);
        add_plan (&totals, &plan, rank);
        plan_free (&plan);
        layout_free (&layout);
    }
    assert_true (members == 1 || totals.sent);
    assert_int_equal (totals.sent, totals.expected);
    assert_in_range (totals.kept_max, 0, 4 * PLAN_WINDOW_BYTES);
}

static void each_stream_has_a_sender_and_bounded_memory (void **state)
{
    (void)state;
    static const size_t sizes[] = {1, 2, 5, 17, MEMBERS_MAX};
    for (int operation = 0; operation < COMM_BARRIER; operation++)
        for (size_t i = 0; i < sizeof (sizes) / sizeof (*sizes); i++) {
            check_operation (operation, sizes[i], 1001);
            check_operation (operation, sizes[i], (UINT64_C (1) << 35) + 77);
        }
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (each_stream_has_a_sender_and_bounded_memory)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}
