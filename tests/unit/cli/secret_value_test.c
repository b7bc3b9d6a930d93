/*  secret_value_test - the value of a secret, from a file as editors and shells save it */
#include "cli/access/secret_value.h"

#include "actors/protocol/tables/secret.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

/*  expected: the value, or "!" and a part of the error. */
static void expect_read (const char *saved, size_t size, const char *expected)
{
    buffer_t value = {0};
    nexus_error_t error = {NEXUS_OK, ""};
    int rc = secret_value_from_file ((const uint8_t *)saved, size, &value, &error);
    assert_int_equal (rc, *expected == '!' ? -1 : 0);
    if (rc)
        assert_non_null (strstr (error.text, expected + 1));
    else
        assert_string_equal ((const char *)value.data, expected);
    buffer_free (&value);
}

#define EXPECT(saved, expected) expect_read (saved, sizeof (saved) - 1, expected)

static void test_saved_forms (void **state)
{
    (void)state;
    EXPECT ("hf_x", "hf_x");
    EXPECT ("hf_x\n", "hf_x");
    EXPECT ("\nhf_x\n  \n", "hf_x");
    EXPECT ("hf_x\r", "hf_x");
    EXPECT ("\xef\xbb\xbfhf_x\r\n\r\n", "hf_x");
    EXPECT (" two words \n", " two words ");
    EXPECT ("BEGIN\r\nkey\r\nEND\r\n", "BEGIN\nkey\nEND\n");
}

static void test_refused (void **state)
{
    static char large[SECRET_VALUE_MAX + 2];
    (void)state;
    EXPECT ("", "!empty");
    EXPECT ("\xef\xbb\xbf\r\n", "!empty");
    EXPECT ("a\0b", "!base64");
    EXPECT ("caf\xe9", "!UTF-8");
    EXPECT ("\xff\xfeh\0\xe4\0\r\0\n\0", "!save text as UTF-8");
    EXPECT ("\0h\0x", "!save text as UTF-8");
    memset (large, 'x', SECRET_VALUE_MAX);
    expect_read (large, SECRET_VALUE_MAX, large);
    large[SECRET_VALUE_MAX] = 'x';
    expect_read (large, SECRET_VALUE_MAX + 1, "!65537 bytes");
}

int main (void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test (test_saved_forms),
                                       cmocka_unit_test (test_refused)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}
