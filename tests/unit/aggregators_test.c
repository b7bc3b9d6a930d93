/*  aggregators_test - what nexus job show says about aggregators */
#include "cli/job/aggregators.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <cmocka.h>

/*  phases has a letter for each shard: r (ready), a (assigned) or w (waiting). */
static void expect (uint64_t parts, const char *phases, const char *text)
{
    shard_t shards[8];
    job_detail_t detail = {.shards = {shards, strlen (phases)}};
    detail.job.spec.aggregation.shards = parts;
    for (size_t i = 0; phases[i]; i++)
        shards[i] = (shard_t){.index = i,
                              .phase = phases[i] == 'r'   ? SHARD_READY
                                       : phases[i] == 'a' ? SHARD_ASSIGNED
                                                          : SHARD_WAITING};
    assert_string_equal (aggregators_describe (&detail).text, text);
}

static void test_texts (void **state)
{
    (void)state;
    expect (3, "rar", "2/3 ready");
    expect (3, "rrrwww", "3/3 ready");
    expect (3, "rrrrrr", "3/3 ready, each on 2 workers");
    expect (3, "rwrrrw", "3/3 ready, 1 of them on 2 workers");
    expect (3, "warraw", "2/3 ready");
    expect (3, "rarraw", "2/3 ready, 1 of them on 2 workers");
    expect (1, "rr", "1/1 ready, on 2 workers");
}

/*  sites has a letter for each shard: the site of its worker; a capital if that is lost; or "-". */
static void expect_warnings (uint64_t parts, const char *sites, const char *missing,
                             const char *far)
{
    shard_t shards[8];
    worker_ref_t workers[8];
    char names[8][2] = {""};
    job_detail_t detail = {.shards = {shards, strlen (sites)},
                           .workers = {workers, strlen (sites)}};
    detail.job.spec.aggregation =
        (aggregation_t){.shards = parts, .replicas = strlen (sites) / parts};
    for (size_t i = 0; sites[i]; i++) {
        names[i][0] = sites[i];
        workers[i] = (worker_ref_t){.key = {{(uint8_t)(i + 1)}}, .site = names[i]};
        shards[i] = (shard_t){.phase = sites[i] == '-' ? SHARD_WAITING : SHARD_READY,
                              .worker = workers[i].key,
                              .lost = sites[i] >= 'A' && sites[i] <= 'Z'};
    }
    const aggregators_text_t first = aggregators_warn_of_missing_copies (&detail);
    const aggregators_text_t second = aggregators_warn_of_far_copies (&detail);
    assert_true (missing ? strstr (first.text, missing) != NULL : !*first.text);
    assert_true (far ? strstr (second.text, far) != NULL : !*second.text);
}

static void test_warnings (void **state)
{
    (void)state;
    expect_warnings (2, "abab", NULL, NULL);
    expect_warnings (2, "----", NULL, NULL); /* the job is queued */
    expect_warnings (2, "aa--", "2 of 2 aggregators have no second copy", NULL);
    expect_warnings (2, "Baab", "1 of 2 aggregators has no second copy", "1 of 2 aggregators are");
    expect_warnings (1, "a", "replicas: 1", NULL);
}

int main (void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test (test_texts),
                                       cmocka_unit_test (test_warnings)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}
