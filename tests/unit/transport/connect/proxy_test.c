/*  proxy_test - which connections use the proxy, and how its URL and its answers are read */
#include "transport/connect/proxy.h"

#include "transport/connect/response_head.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#define COUNT(table) (sizeof (table) / sizeof (table)[0])

static void test_host_and_port (void **state)
{
    (void)state;
    static const struct {
        const char *text, *host;
        uint16_t port;
    } good[] = {{"a.example", "a.example", 0},          {"a.example:443", "a.example", 443},
                {"10.0.0.1:65535", "10.0.0.1", 65535},  {"2001:db8::1", "2001:db8::1", 0},
                {"[2001:db8::1]", "2001:db8::1", 0},    {"[::1]:7443", "::1", 7443},
                {"[fe80::1%eth0]:1", "fe80::1%eth0", 1}};
    static const char *const bad[] = {
        "",     ":1",     "a:", "a:0", "a:65536", "a:99999999999", "a:1x", "a:1:2", "[a]:1",
        "[::1", "[::1]1", "[",  "[]",  "a b",     "a\r\nX: y",     "a/b",  "a%b"};
    host_port_t server;
    for (size_t i = 0; i < COUNT (good); i++) {
        assert_true (host_port_parse (good[i].text, strlen (good[i].text), &server));
        assert_string_equal (server.host, good[i].host);
        assert_int_equal (server.port, good[i].port);
    }
    for (size_t i = 0; i < COUNT (bad); i++)
        if (host_port_parse (bad[i], strlen (bad[i]), &server))
            fail_msg ("\"%s\" was accepted", bad[i]);
}

static void test_exemptions (void **state)
{
    (void)state;
    /* clang-format off */
    static const struct {
        const char *list, *host;
        bool has;
    } table[] = {
        {"*",                  "a.example",     true},
        {"x, *",               "10.0.0.1",      true},
        {"example",            "a.example",     true},
        {".example",           "example",       true},
        {"*.example",          "b.a.EXAMPLE.",  true},
        {"x,,y a.example.",    "a.example",     true},
        {"ample",              "a.example",     false},
        {"a.example",          "example",       false},
        {". , *. ,",           "a.example",     false},
        {"a.example:7443",     "a.example",     true},
        {"a.example:443",      "a.example",     false},
        {"10.0.0.1",           "10.0.0.1",      true},
        {"0.0.1",              "10.0.0.1",      false},
        {"10.0.0.0/8",         "10.200.0.1",    true},
        {"10.0.0.0/8",         "::ffff:10.0.0.1", true},
        {"10.0.0.0/8",         "a.example",     false},
        {"172.16.0.0/12",      "172.31.255.1",  true},
        {"172.16.0.0/12",      "172.32.0.1",    false},
        {"0.0.0.0/0",          "2001:db8::1",   false},
        {"10.0.0.0/33 10.0.0.0/ 10.0.0.0/-1", "10.0.0.0", false},
        {"2001:DB8:0::1",      "2001:db8::1",   true},
        {"[2001:db8::1]:7443", "2001:db8::1",   true},
        {"2001:db8::/32",      "2001:db8:5::1", true},
        {"2001:db8::/48",      "2001:db8:5::1", false},
    };
    /* clang-format on */
    for (size_t i = 0; i < COUNT (table); i++)
        if (proxy_list_has (table[i].list, table[i].host, 7443) != table[i].has)
            fail_msg ("wrong for %s in \"%s\"", table[i].host, table[i].list);
}

static void test_urls (void **state)
{
    (void)state;
    /* clang-format off */
    static const struct {
        const char *url, *scheme, *host;
        uint16_t port;
        const char *credentials;
    } table[] = {
        {"http://proxy:3128/",            "http",    "proxy", 3128, ""},
        {"proxy:3128",                    "http",    "proxy", 3128, ""},
        {"proxy",                         "http",    "proxy", 1080, ""},
        {"HTTPS://proxy",                 "https",   "proxy", 443,  ""},
        {"socks5h://[::1]:9",             "socks5h", "::1",   9,    ""},
        {"ann:p%40%3a%zz%@proxy:1",       "http",    "proxy", 1,    "ann:p@:%zz%"},
        {"http://ann:se/cr@et@proxy:1",   "http",    "proxy", 1,    "ann:se/cr@et"},
        {"http://ann@proxy:1",            "http",    "proxy", 1,    "ann:"},
        {"http://ann:secret",             "http",    "",      0,    ""},
        {"http://",                       "http",    "",      0,    ""},
    };
    /* clang-format on */
    for (size_t i = 0; i < COUNT (table); i++) {
        proxy_t proxy = proxy_parse (table[i].url);
        assert_string_equal (proxy.scheme, table[i].scheme);
        assert_string_equal (proxy.server.host, table[i].host);
        assert_int_equal (proxy.server.port, table[i].port);
        assert_string_equal (proxy.credentials, table[i].credentials);
    }
}

static void test_environment (void **state)
{
    (void)state;
    static const char *const own[] = {"localhost", "a.LOCALHOST", "127.77.0.1",
                                      "::1",       "0.0.0.0",     "::ffff:127.0.0.1"};
    static const char *const weakest_first[] = {"ALL_PROXY", "all_proxy", "HTTPS_PROXY",
                                                "https_proxy"};
    proxy_t proxy;
    clearenv ();
    setenv ("http_proxy", "proxy:1", 1);
    setenv ("https_proxy", "", 1);
    assert_false (proxy_applies ("a.example", 443));
    for (size_t i = 0; i < COUNT (weakest_first); i++) {
        setenv (weakest_first[i], "proxy:1", 1);
        assert_true (proxy_find ("a.example", 443, &proxy));
        assert_string_equal (proxy.variable, weakest_first[i]);
    }
    for (size_t i = 0; i < COUNT (own); i++)
        assert_false (proxy_applies (own[i], 443));
    setenv ("NO_PROXY", "a.example", 1);
    assert_false (proxy_applies ("a.example", 443));
    setenv ("no_proxy", "b.example", 1);
    assert_true (proxy_applies ("a.example", 443));
}

static response_state_t read_head (response_head_t *head, const char *text)
{
    response_state_t found = RESPONSE_INCOMPLETE;
    *head = (response_head_t){.size = 0};
    while (*text && found == RESPONSE_INCOMPLETE)
        found = response_head_add (head, *text++);
    return found;
}

static void test_answers (void **state)
{
    (void)state;
    static const char *const malformed[] = {"\xff", "SSH-2.0", "\n\n", "HTTP/1.1 20 OK",
                                            "HTTP/1.1 2000"};
    static response_head_t head;
    char value[8];
    assert_int_equal (read_head (&head, "HTTP/1.0 200\n\nmore"), RESPONSE_COMPLETE);
    assert_int_equal (head.status, 200);
    assert_int_equal (head.size, 14);
    assert_int_equal (read_head (&head, "HTTP/1.1 200 OK\r\nA: b\r\n"), RESPONSE_INCOMPLETE);
    assert_int_equal (
        read_head (&head, "HTTP/1.1 403 No\x1b[2J\r\nAB: 1\r\na:  b \r\nC: 123456789\r\n\r\n"),
        RESPONSE_COMPLETE);
    assert_string_equal (head.reason, "No?[2J");
    assert_string_equal (response_head_header (&head, "A", value, sizeof value), "b");
    assert_string_equal (response_head_header (&head, "C", value, sizeof value), "1234567");
    assert_string_equal (response_head_header (&head, "B", value, sizeof value), "");
    for (size_t i = 0; i < COUNT (malformed); i++)
        assert_int_equal (read_head (&head, malformed[i]), RESPONSE_MALFORMED);

    response_state_t found = read_head (&head, "HTTP/1.1 200 OK\r\n");
    while (found == RESPONSE_INCOMPLETE)
        found = response_head_add (&head, 'x');
    assert_int_equal (found, RESPONSE_MALFORMED);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_host_and_port), cmocka_unit_test (test_exemptions),
        cmocka_unit_test (test_urls), cmocka_unit_test (test_environment),
        cmocka_unit_test (test_answers)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}
