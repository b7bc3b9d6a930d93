/*  protection_text_test - what worker list, worker show and doctor say about protection */
#include "cli/local/doctor_findings.h"
#include "cli/common/protection_text.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <cmocka.h>

static arena_t arena;

static void expect_texts (const worker_t *worker, const char *word, const char *lines)
{
    char text[1000];
    FILE *file = fmemopen (text, sizeof (text), "w");
    protection_text_print (file, worker);
    assert_int_equal (fclose (file), 0);
    assert_string_equal (text, lines);
    assert_string_equal (protection_text_short (&worker->protection, &arena), word);
}

static void test_list_and_show (void **state)
{
    (void)state;
    worker_t worker = {.features = WORKER_FEATURE_IMAGES,
                       .protection = {SANDBOX_NAMESPACES, true, "", ""}};
    expect_texts (
        &worker, "namespaces,isolated",
        "Protection namespaces, isolated: jobs see only the system, Python and shared folders\n"
        "Images     yes\n"
        "Users      all\n");
    const char *users[] = {"ann", "b\nb"};
    worker =
        (worker_t){.protection = {SANDBOX_NONE, false, "\033[2J", "a\nb", true, {users, 2}, true}};
    expect_texts (
        &worker, "none,gaps,paused",
        "Paused     by its owner; to end that, on its machine: nexus worker resume\n"
        "Protection none, not isolated: jobs see the machine's home and /tmp; one user at a time\n"
        "Gaps       \\x1b[2J\n"
        "Images     no: a\\nb\n"
        "Users      only ann, b\\nb\n");
}

static void test_doctor_groups_workers (void **state)
{
    (void)state;
    enum { COUNT = FINDINGS_MAX + 10 };
    static worker_status_t workers[COUNT];
    static findings_t findings = {.ready = true};
    for (int i = 0; i < COUNT; i++) {
        const char *name = arena_printf (&arena, "w%d", i);
        workers[i].worker = (worker_t){
            .name = name, .protection = {SANDBOX_LANDLOCK, i != 1, i < 7 ? "" : name, ""}};
    }
    workers[2].worker.protection = (protection_t){SANDBOX_UNKNOWN, false, "", ""};
    doctor_judge_workers (&(worker_list_t){.workers = {workers, COUNT}}, &findings);
    assert_true (findings.ready);
    assert_int_equal (findings.items[0].level, FINDING_OK);
    assert_non_null (strstr (findings.items[0].text, "w0, w3, w4 and 2 more: landlock, isolated"));
    assert_non_null (strstr (findings.items[1].remedy, "--isolate"));
    assert_non_null (strstr (findings.items[2].remedy, "upgrade"));
    assert_int_equal (findings.items[3].level, FINDING_WARNING);
    assert_non_null (strstr (findings.items[3].text, "Gaps: w7"));
    assert_string_equal (findings.items[FINDINGS_MAX - 1].text,
                         "workers that are not shown here: 7");
}

int main (void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test (test_list_and_show),
                                       cmocka_unit_test (test_doctor_groups_workers)};
    const int rc = cmocka_run_group_tests (tests, NULL, NULL);
    arena_reset (&arena);
    return rc;
}
