/*  The leader writes the checkpoints, so it is no rank whose uplink is much slower than another one. */
#include "actors/aggregator/coordinator/roles.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

enum { RANKS = 3, KBIT = 125 };

static void test_the_lowest_rank_with_a_good_uplink_leads (void **state)
{
    (void)state;
    static const struct {
        uint64_t kbits[RANKS]; /* 0: the link is not slow */
        int former, leader;
    } cases[] = {
        {{0, 0, 0}, PEER_NONE, 0},
        {{1000, 1000, 1000}, 2, 0},
        {{1000, 10000, 10000}, 0, 1},
        {{1000, 1000, 0}, 0, 2},
        {{20000, 0, 0}, 1, 0},
        {{2700, 10000, 10000}, 0, 0}, /* near the limit, the leader stays */
        {{2700, 10000, 10000}, 1, 1},
    };
    for (size_t i = 0; i < sizeof (cases) / sizeof (*cases); i++) {
        peer_t items[RANKS];
        for (size_t rank = 0; rank < RANKS; rank++)
            items[rank] =
                (peer_t){.is_present = true, .state.link_rate = cases[i].kbits[rank] * KBIT};
        const peers_t peers = {.items = items, .count = RANKS, .leader = cases[i].former};
        assert_int_equal (roles_choose_leader (&peers), cases[i].leader);
    }
}

static void test_only_a_present_and_prompt_rank_leads (void **state)
{
    (void)state;
    peer_t items[RANKS] = {{.is_present = true, .role = RANK_LATE}, {.is_present = false}};
    const peers_t peers = {.items = items, .count = RANKS};
    assert_int_equal (roles_choose_leader (&peers), PEER_NONE);
    items[2] = (peer_t){.is_present = true, .state.link_rate = KBIT};
    assert_int_equal (roles_choose_leader (&peers), 2);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_the_lowest_rank_with_a_good_uplink_leads),
        cmocka_unit_test (test_only_a_present_and_prompt_rank_leads),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
