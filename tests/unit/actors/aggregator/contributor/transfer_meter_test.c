/*  transfer_meter_test - calls become one transfer, with its bytes and the time that is left */
#include "actors/aggregator/contributor/transfer_meter.h"

#include <setjmp.h>
#include <stdarg.h>
#include <cmocka.h>

enum { MIB = 1 << 20 };

static const char *take (transfer_meter_t *meter, double seconds, transfer_sample_t sample)
{
    static model_transfer_text_t result;
    transfer_meter_take (meter, &sample, (int64_t)(seconds * 1e9));
    result = model_transfer_describe (&meter->transfer);
    return meter->transfer.bytes_total ? result.text : "none";
}

static void the_parts_that_arrive_at_once_do_not_count_for_the_rate (void **state)
{
    (void)state;
    transfer_meter_t meter = {0};
    assert_string_equal (take (&meter, 1, (transfer_sample_t){0}), "none");
    take (&meter, 2, (transfer_sample_t){.started = 100 * MIB, .missing = 100 * MIB});
    assert_string_equal (take (&meter, 3, (transfer_sample_t){.missing = 60 * MIB}),
                         "40.0 MiB of 100 MiB");
    assert_string_equal (take (&meter, 13, (transfer_sample_t){.missing = 40 * MIB}),
                         "60.0 MiB of 100 MiB, 20s left");
    assert_string_equal (take (&meter, 23, (transfer_sample_t){.missing = 40 * MIB}),
                         "60.0 MiB of 100 MiB, 40s left");
    assert_string_equal (take (&meter, 25, (transfer_sample_t){0}), "none");
}

static void the_estimate_ages_while_nothing_arrives (void **state)
{
    (void)state;
    transfer_meter_t meter = {0};
    const transfer_sample_t rest = {.missing = 5 * MIB};
    take (&meter, 1, (transfer_sample_t){.started = 105 * MIB, .missing = 105 * MIB});
    take (&meter, 2, (transfer_sample_t){.missing = 105 * MIB});
    assert_string_equal (take (&meter, 102, rest), "100 MiB of 105 MiB, 5s left");
    assert_string_equal (take (&meter, 153, rest), "100 MiB of 105 MiB, 51s left");
    assert_string_equal (take (&meter, 154, (transfer_sample_t){.missing = MIB}),
                         "104 MiB of 105 MiB, 2s left");
}

static void calls_that_follow_each_other_are_one_transfer_of_the_model (void **state)
{
    (void)state;
    transfer_meter_t meter = {0};
    const transfer_sample_t call = {.started = 10 * MIB, .missing = 5 * MIB, .model = 30 * MIB};
    assert_string_equal (take (&meter, 1, call), "5.00 MiB of 30.0 MiB");
    take (&meter, 1.1, (transfer_sample_t){0});
    assert_string_equal (take (&meter, 1.2, call), "15.0 MiB of 30.0 MiB");
    take (&meter, 3, (transfer_sample_t){0});
    /*  A later call reads something else, unless the rank catches up. */
    assert_string_equal (take (&meter, 4, call), "5.00 MiB of 10.0 MiB");
    transfer_meter_end (&meter);
    assert_string_equal (
        take (&meter, 5, (transfer_sample_t){.missing = MIB, .model = 30 * MIB, .is_whole = true}),
        "0 B of 30.0 MiB");
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (the_parts_that_arrive_at_once_do_not_count_for_the_rate),
        cmocka_unit_test (the_estimate_ages_while_nothing_arrives),
        cmocka_unit_test (calls_that_follow_each_other_are_one_transfer_of_the_model),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
