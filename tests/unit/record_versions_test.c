/*  record_versions_test - documents between programs of different releases */
#include "runtime/record/record.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdint.h>
#include <cmocka.h>
#include <stdlib.h>
#include <string.h>

/* clang-format off */
#define PAUSE(F) \
    F (UINT, grace_ms, _, .name = "grace", .def = "10s", .unit = "ms", .doc = "Time.") \
    F (UINT, tries, _, .since = 2, .def = "3", .doc = "Tries.")
RECORD_DECLARE (pause, PAUSE)
#define RECORD_SELF pause_t
RECORD_DEFINE (pause, 0, 0, "A pause.", PAUSE)
#undef RECORD_SELF

#define PLAN(F) \
    F (STRING, name, _, .flags = RECORD_REQUIRED, .since = 1, .doc = "Name.") \
    F (RECORDS, pauses, pause, .max = 100000, .doc = "Pauses.")
RECORD_DECLARE (plan, PLAN)
#define RECORD_SELF plan_t
RECORD_DEFINE (plan, 0, 0, "A plan.", PLAN)
#undef RECORD_SELF
/* clang-format on */

static arena_t arena;
static record_faults_t faults;
static plan_t plan;

static int teardown (void **state)
{
    (void)state;
    arena_reset (&arena);
    return 0;
}

/*  Reads a plan. Returns its errors as text. */
static const char *read_plan (const char *text, unsigned flags)
{
    faults.count = 0;
    record_from_yaml (&plan_record, text, strlen (text), flags, &arena, &plan, &faults);
    return faults.count ? record_faults_text (&faults, "f", &arena) : "";
}

static const char *write_plan (unsigned flags)
{
    json_t *json = record_to_json (&plan_record, &plan, flags);
    char *text = json_dumps (json, JSON_COMPACT);
    const char *copy = arena_strdup (&arena, text);
    free (text);
    json_decref (json);
    return copy;
}

static void test_a_renamed_field_gets_its_new_name_as_a_hint (void **state)
{
    (void)state;
    const char *said = read_plan ("{name: a, pauses: [{grace_ms: 1500}]}", 0);
    assert_non_null (strstr (said, "pauses[0].grace_ms: unknown field"));
    assert_non_null (strstr (said, "did you mean \"grace\""));
    assert_non_null (strstr (read_plan ("{name: a, pauses: [{grace: 1500}]}", 0), "no unit"));
}

static void test_a_request_lacks_new_fields_that_have_their_default (void **state)
{
    (void)state;
    assert_string_equal (read_plan ("{name: a, pauses: [{grace: 1s}, {tries: 4}]}", 0), "");
    assert_string_equal (write_plan (0), "{\"name\":\"a\",\"pauses\":[{\"grace\":1000,\"tries\":3},"
                                         "{\"grace\":10000,\"tries\":4}]}");
    assert_string_equal (
        write_plan (RECORD_REQUEST),
        "{\"name\":\"a\",\"pauses\":[{\"grace\":1000},{\"grace\":10000,\"tries\":4}]}");
}

static void test_unknown_fields_are_skipped_on_request (void **state)
{
    (void)state;
    const char *newer = "{name: a, colour: [red], pauses: [{size: {x: 1}, tries: 5}]}";
    assert_non_null (strstr (read_plan (newer, RECORD_ALLOW_READONLY), "unknown field"));
    assert_string_equal (read_plan (newer, RECORD_IGNORE_UNKNOWN), "");
    assert_int_equal (plan.pauses.items[0].tries, 5);
}

static void test_an_answer_may_have_more_values_than_a_request (void **state)
{
    (void)state;
    enum { COUNT = 70000 };
    json_t *pauses = json_array ();
    for (int i = 0; i < COUNT; i++)
        json_array_append_new (pauses, json_object ());
    json_t *json = json_pack ("{s:s,s:o}", "name", "a", "pauses", pauses);
    faults.count = 0;
    assert_int_equal (
        record_from_json (&plan_record, json, RECORD_ALLOW_READONLY, &arena, &plan, &faults), 0);
    assert_int_equal (plan.pauses.count, COUNT);
    assert_int_equal (record_from_json (&plan_record, json, 0, &arena, &plan, &faults), -1);
    json_decref (json);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_teardown (test_a_renamed_field_gets_its_new_name_as_a_hint, teardown),
        cmocka_unit_test_teardown (test_a_request_lacks_new_fields_that_have_their_default,
                                   teardown),
        cmocka_unit_test_teardown (test_unknown_fields_are_skipped_on_request, teardown),
        cmocka_unit_test_teardown (test_an_answer_may_have_more_values_than_a_request, teardown),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
