/*  doctor_test - findings of nexus doctor that the topology tests cannot cause */
#include "cli/local/doctor_findings.h"

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>

#include <cmocka.h>

static doctor_survey_t survey;
static doctor_probe_t *const direct = survey.probes[ROUTE_DIRECT];

static int make_healthy (void **state)
{
    (void)state;
    survey = (doctor_survey_t){.master = {"master.example", 7443},
                               .now_s = 1000,
                               .addresses = "192.0.2.1",
                               .has_bbr = true,
                               .lane_port_free = true,
                               .door_port_free = true};
    for (int kind = 0; kind < PROBES; kind++)
        direct[kind] = (doctor_probe_t){.connected = true, .passed = true, .echoed = true};
    direct[PROBE_API].status = 200;
    direct[PROBE_API].has_date = true;
    direct[PROBE_API].certificate = (doctor_certificate_t){.has_host = true, .ends_s = 2000};
    return 0;
}

/*  Expects one finding that is not ok, and then makes the survey healthy again. */
static void expect (finding_level_t level, const char *check, const char *text)
{
    static findings_t findings;
    size_t count = 0;
    doctor_judge (&survey, &findings);
    for (const finding_t *at = findings.items; at < findings.items + findings.count; at++) {
        assert_int_equal (at->level == FINDING_OK, !*at->remedy);
        if (at->level == FINDING_OK)
            continue;
        if (at->level != level || strcmp (at->check, check) != 0 || !strstr (at->text, text))
            fail_msg ("expected %s: %s, got %s: %s", check, text, at->check, at->text);
        count++;
    }
    assert_int_equal (count, 1);
    assert_int_equal (findings.ready, level != FINDING_FAILED);
    make_healthy (NULL);
}

static void test_this_machine (void **state)
{
    (void)state;
    survey.has_bbr = false;
    expect (FINDING_WARNING, "bbr", "may not use BBR");
    survey.door_port_free = false;
    expect (FINDING_WARNING, "ports", "7501 is in use");
    direct[PROBE_API].clock_ahead_s = -61;
    expect (FINDING_WARNING, "clock", "61 s behind");
    direct[PROBE_API].round_trip_ns = 600000000;
    expect (FINDING_WARNING, "round-trip", "600 ms");
}

static void test_the_master (void **state)
{
    (void)state;
    survey.now_s = 3000;
    expect (FINDING_WARNING, "certificate", "has expired");
    direct[PROBE_API].certificate = (doctor_certificate_t){.authority = "firewall"};
    expect (FINDING_WARNING, "certificate", "comes from \"firewall\"");
    direct[PROBE_API].status = 503;
    expect (FINDING_FAILED, "api", "knows no leader");
    direct[PROBE_API].status = 404;
    expect (FINDING_FAILED, "api", "is no master");
}

static void test_earlier_release (void **state)
{
    (void)state;
    direct[PROBE_CURVE].passed = direct[PROBE_WEBSOCKET].passed = false;
    expect (FINDING_FAILED, "link", "neither");
    direct[PROBE_CURVE].passed = direct[PROBE_WEBSOCKET].passed = false;
    survey.node_port.passed = true;
    expect (FINDING_WARNING, "link", "only to port 7400");
}

static void test_unusable_proxies (void **state)
{
    (void)state;
    survey.proxy_only_for_command = true;
    survey.proxy_variable = "all_proxy";
    survey.probes[ROUTE_PROXY][PROBE_API].error = (nexus_error_t){NEXUS_INVALID, "cannot use it"};
    expect (FINDING_WARNING, "proxy", "cannot use it");
    survey.proxy_variable = "all_proxy";
    survey.probes[ROUTE_PROXY][PROBE_API].error = (nexus_error_t){NEXUS_INVALID, "malformed"};
    expect (FINDING_FAILED, "proxy", "malformed");
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_this_machine), cmocka_unit_test (test_the_master),
        cmocka_unit_test (test_earlier_release), cmocka_unit_test (test_unusable_proxies)};
    return cmocka_run_group_tests (tests, make_healthy, NULL);
}
