/*  roles_test - what each role may do */
#include "actors/gateway/api/operations.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

static bool may (const char *operation, api_role_t role)
{
    const operation_t *found = operations_find (operation);
    assert_non_null (found);
    return operation_check_role (found, role, "alice", NULL) == 0;
}

/*  An operation that changes something is a POST, PUT or DELETE. Those without a role need a join
    token or an invitation. */
static void test_viewers_change_nothing (void **state)
{
    size_t changes = 0;
    (void)state;
    for (size_t i = 0; i < operations_count; i++) {
        const operation_t *operation = &operations[i];
        bool reads = strncmp (operation->http, "GET ", 4) == 0;
        if (reads || strcmp (operation->name, "enrolWorker") == 0 ||
            strcmp (operation->name, "joinMaster") == 0)
            continue;
        changes++;
        if (may (operation->name, API_VIEWER) || may (operation->name, API_NO_ROLE))
            fail_msg ("a viewer may call %s", operation->name);
    }
    assert_true (changes > 12);
}

/*  Each role may do everything that the role below it may. */
static void test_order (void **state)
{
    (void)state;
    for (size_t i = 0; i < operations_count; i++) {
        for (api_role_t role = API_VIEWER; role < API_ADMIN; role++)
            if (may (operations[i].name, role) && !may (operations[i].name, role + 1))
                fail_msg ("%s", operations[i].name);
        assert_true (may (operations[i].name, API_ADMIN));
    }
}

static void test_examples (void **state)
{
    static const struct {
        const char *operation;
        api_role_t lowest;
    } rows[] = {
        {"livez", API_NO_ROLE},        {"listJobs", API_VIEWER},
        {"submitJob", API_SUBMITTER},  {"putChunk", API_SUBMITTER},
        {"drainWorker", API_OPERATOR}, {"putEntry", API_OPERATOR},
        {"removeMaster", API_ADMIN},   {"createBackup", API_ADMIN},
        {"readBackup", API_ADMIN},     {"createJoinToken", API_OPERATOR},
    };
    (void)state;
    for (size_t i = 0; i < sizeof (rows) / sizeof (rows[0]); i++)
        for (api_role_t role = API_VIEWER; role <= API_ADMIN; role++)
            if (may (rows[i].operation, role) != (role >= rows[i].lowest))
                fail_msg ("%s, role %d", rows[i].operation, (int)role);
    assert_true (may ("createJoinToken", API_JOINER));
    assert_true (may ("enrolWorker", API_JOINER));
    assert_false (may ("listJobs", API_JOINER));
}

static void test_reason (void **state)
{
    nexus_error_t error;
    (void)state;
    assert_int_equal (
        operation_check_role (operations_find ("drainWorker"), API_SUBMITTER, "alice", &error), -1);
    assert_int_equal (error.code, NEXUS_DENIED);
    assert_string_equal (error.text, "\"alice\" may not call drainWorker: it has the role "
                                     "submitter, and this needs operator");
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_viewers_change_nothing),
        cmocka_unit_test (test_order),
        cmocka_unit_test (test_examples),
        cmocka_unit_test (test_reason),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
