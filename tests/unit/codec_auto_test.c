/*  codec_auto_test - which codec is chosen on which link

    A worker trains: it computes for a while, then sends its gradient, and so on. */
#include "actors/aggregator/codec_auto.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

static const round_terms_t gradient = {
    .operation = OPERATION_UPDATE, .step = 5, .type = TYPE_FLOAT32, .codec = CODEC_AUTO};

/*  Reports the load of a link on which sending a gradient without loss takes that many times as
    long as computing it. Returns the codec for the next gradient. */
static data_codec_t train (codec_auto_t *self, double times, size_t reports)
{
    static const double parts[] = {
        [CODEC_NONE] = 1, [CODEC_BFLOAT16] = 0.5, [CODEC_INT8] = 0.254, [CODEC_INT4] = 0.133};
    data_codec_t codec = codec_auto_for (self, &gradient);
    for (size_t i = 0; i < reports; i++) {
        double sending = times * parts[codec];
        link_load_t load = {.bytes_per_s = 2500000,
                            .sent = (uint64_t)(2500000 * sending / (1 + sending))};
        codec_auto_report (self, &load);
        codec = codec_auto_for (self, &gradient);
    }
    return codec;
}

static void test_least_loss_that_is_enough (void **state)
{
    (void)state;
    assert_int_equal (train (&(codec_auto_t){0}, 0.2, 100), CODEC_NONE);
    assert_int_equal (train (&(codec_auto_t){0}, 0.4, 1), CODEC_BFLOAT16);
    assert_int_equal (train (&(codec_auto_t){0}, 0.4, 100), CODEC_BFLOAT16);
    assert_int_equal (train (&(codec_auto_t){0}, 0.9, 1), CODEC_INT8);
    assert_int_equal (train (&(codec_auto_t){0}, 5, 1), CODEC_INT4);
    assert_int_equal (train (&(codec_auto_t){0}, 100, 100), CODEC_INT4);
}

static void test_a_link_becomes_fast_again (void **state)
{
    (void)state;
    codec_auto_t self = {0};
    assert_int_equal (train (&self, 5, 1), CODEC_INT4);
    assert_int_equal (train (&self, 0.1, 14), CODEC_INT4);
    assert_int_equal (train (&self, 0.1, 1), CODEC_INT8);
    assert_int_equal (train (&self, 0.1, 30), CODEC_NONE);
}

static void test_what_is_never_encoded (void **state)
{
    (void)state;
    codec_auto_t self = {0};
    round_terms_t terms = gradient;
    assert_int_equal (train (&self, 5, 1), CODEC_INT4);
    terms.step = 0; /* the first parameters */
    assert_int_equal (codec_auto_for (&self, &terms), CODEC_NONE);
    terms = gradient;
    terms.type = TYPE_FLOAT64;
    assert_int_equal (codec_auto_for (&self, &terms), CODEC_NONE);
    terms = gradient;
    terms.operation = OPERATION_ALL_REDUCE;
    terms.reduction = REDUCTION_MAX;
    assert_int_equal (codec_auto_for (&self, &terms), CODEC_NONE);
    terms.reduction = REDUCTION_SUM; /* may be of exact numbers */
    assert_int_equal (codec_auto_for (&self, &terms), CODEC_NONE);
    terms.codec = CODEC_INT8;
    assert_int_equal (codec_auto_for (&self, &terms), CODEC_INT8);
    terms.codec = CODEC_AUTO;
    terms.reduction = REDUCTION_MEAN;
    assert_int_equal (codec_auto_for (&self, &terms), CODEC_INT4);
}

/*  Parameters, or state for a new copy, also fill a link. */
static void test_other_data_does_not_count (void **state)
{
    (void)state;
    codec_auto_t self = {0};
    link_load_t full = {.bytes_per_s = 1000, .sent = 1000};
    assert_false (codec_auto_report (&self, &full));
    assert_int_equal (codec_auto_for (&self, &gradient), CODEC_NONE);
    assert_true (codec_auto_report (&self, &full));
    assert_int_equal (codec_auto_choice (&self), CODEC_INT4);
}

/*  A gradient is handed over just before a report, and fills the link afterwards. */
static void test_a_round_that_lasts_several_reports (void **state)
{
    (void)state;
    codec_auto_t self = {0};
    link_load_t begins = {.bytes_per_s = 1000, .sent = 50};
    link_load_t full = {.bytes_per_s = 1000, .sent = 1000};
    codec_auto_for (&self, &gradient);
    assert_false (codec_auto_report (&self, &begins));
    assert_true (codec_auto_report (&self, &full));
    assert_int_equal (codec_auto_choice (&self), CODEC_INT4);

    self = (codec_auto_t){0};
    codec_auto_for (&self, &gradient);
    assert_false (codec_auto_report (&self, &begins));
    assert_false (codec_auto_report (&self, &begins));
    assert_false (codec_auto_report (&self, &full)); /* of other data */
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_least_loss_that_is_enough),
        cmocka_unit_test (test_a_link_becomes_fast_again),
        cmocka_unit_test (test_what_is_never_encoded),
        cmocka_unit_test (test_other_data_does_not_count),
        cmocka_unit_test (test_a_round_that_lasts_several_reports),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
