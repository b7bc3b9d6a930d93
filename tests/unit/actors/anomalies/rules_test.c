/*  The limits of the rules' memory. tests/simulation/anomalies_test.c raises each rule. */
#include "actors/anomalies/rules.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>

#include <cmocka.h>

static void test_many_addresses_hide_no_guesser (void **state)
{
    (void)state;
    rules_t rules = {.minute = 0};
    char address[32];
    for (unsigned minute = 0; minute < 5; minute++) {
        for (unsigned i = 0; i < 3 * RULES_GUESSERS_MAX; i++) {
            snprintf (address, sizeof address, "10.%u.%u.%u", minute, i / 256, i % 256);
            rules_note_refusal (&rules, &(refusal_t){address, .keys = 1});
            if (i % 400 == 0)
                rules_note_refusal (&rules, &(refusal_t){"203.0.113.9", .keys = 1});
        }
        assert_int_equal (rules.guessers.count, RULES_GUESSERS_MAX);
        rules_end_minute (&rules);
    }
    assert_int_equal (rules.findings.count, 1);
    assert_string_equal (rules.findings.items[0].anomaly.subject, "203.0.113.9");
    rules_free (&rules);
}

/*  A worker can report any numbers, and names are as long as they may be. */
static void test_extreme_input_gives_valid_findings (void **state)
{
    (void)state;
    rules_t rules = {.minute = 0};
    char a[64] = {0}, b[64] = {0};
    memset (a, 'a', 63);
    memset (b, 'b', 63);
    traffic_row_t row = {b, .limited_peers = 65536,
                         .counts = {.sent = UINT64_MAX, .limited_us = 1000000}};
    rules_note_refusal (&rules, &(refusal_t){"no address", .keys = 1});
    for (int minute = 0; minute < 20; minute++) {
        row.counts.limited_bytes = minute < 6 ? UINT64_MAX : 0;
        rules_note_traffic (&rules, a, &(site_traffic_t){.site = a, .rows = {&row, 1}});
        rules_note_path (&rules,
                         &(rules_path_t){a, a, b, b, minute ? PATH_WORKER : PATH_DIRECT, b});
        rules_note_connection (&rules, &(rules_connection_t){a, b, .up = true}, minute * 60000);
        rules_end_minute (&rules);
    }
    unsigned found = 0;
    for (size_t i = 0; i < rules.findings.count; i++) {
        const finding_t *finding = &rules.findings.items[i];
        assert_in_range (strlen (finding->anomaly.message), 1, 440); /* the ledger cuts it there */
        found |= 1u << (record_choice_value (&anomaly_rule_choices, finding->anomaly.rule) +
                        8 * (*finding->detail == 'r'));
    }
    assert_int_equal (found, 1 << ANOMALY_TRAFFIC | 1 << ANOMALY_WORSE_PATH |
                                 256 << ANOMALY_WORSE_PATH | 1 << ANOMALY_FLAPPING);

    rules_note_connection (&rules, &(rules_connection_t){a, b, .up = false}, 0);
    for (int minute = 0; minute < 8 * 24 * 60; minute++)
        rules_end_minute (&rules);
    assert_int_equal (rules.found.count + rules.sites.count + rules.guessers.count +
                          rules.streams.count + rules.routes.count + rules.nodes.count,
                      0);
    rules_free (&rules);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_many_addresses_hide_no_guesser),
        cmocka_unit_test (test_extreme_input_gives_valid_findings),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
