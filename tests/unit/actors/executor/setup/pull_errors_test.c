/*  pull_errors_test - a refusal ends a pull in the words of each skopeo, and other errors do not */
#include "actors/executor/setup/pull_errors.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <string.h>
#include <cmocka.h>

static void test_errors (void **state)
{
    (void)state;
    static const pull_error_t cases[] = {
        {"reading manifest v1: requested access to the resource is denied", PULL_REFUSED, "secret"},
        {"bearer token: received unexpected HTTP status: 403 Forbidden", PULL_REFUSED, "secret"},
        {"invalid status code from registry 403 (Forbidden)", PULL_REFUSED, "secret"},
        {"open layers: permission denied: no", PULL_OF_WORKER, ""},
        {"v2s2 media type: application/vnd.docker.image.rootfs.diff.tar.zstd", PULL_OF_WORKER,
         "OCI"},
        {"too many requests to registry", PULL_MAY_RECOVER, "limits pulls"},
        {"pinging container registry: EOF", PULL_MAY_RECOVER, ""}};
    for (size_t i = 0; i < sizeof (cases) / sizeof (*cases); i++) {
        assert_int_equal (pull_error_find (cases[i].words)->outlook, cases[i].outlook);
        assert_non_null (strstr (pull_error_find (cases[i].words)->advice, cases[i].advice));
    }
}

int main (void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test (test_errors)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}
