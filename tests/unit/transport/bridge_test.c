/*  bridge_test - bytes pass a bridge unchanged, and a link sees where they come from */
#include "transport/bridge.h"

#include <arpa/inet.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

static bridges_t *bridges;
static unsigned ended;

static void count_end (void *owner, bridge_t *bridge)
{
    (void)owner, (void)bridge;
    ended++;
}

static int setup (void **state)
{
    (void)state;
    ended = 0;
    bridges = bridges_new (count_end, NULL, NULL);
    return bridges ? 0 : -1;
}

static int teardown (void **state)
{
    (void)state;
    bridges_destroy (&bridges);
    return 0;
}

/*  Serves until nothing is left to do. */
static void serve (void)
{
    struct pollfd ready = {.fd = bridges_fd (bridges), .events = POLLIN};
    for (int i = 0; poll (&ready, 1, 0) == 1; i++) {
        assert_true (i < 100000);
        bridges_serve (bridges);
    }
}

static bridge_t *join (int *ret_left, int *ret_right)
{
    int left[2], right[2];
    assert_int_equal (socketpair (AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, left), 0);
    assert_int_equal (socketpair (AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, right), 0);
    *ret_left = left[0];
    *ret_right = right[0];
    return bridge_join (bridges, left[1], right[1], NULL);
}

static void test_a_slow_receiver_gets_all_bytes_and_then_the_end (void **state)
{
    (void)state;
    enum { SIZE = 3 << 20 };
    static uint8_t sent[SIZE], got[SIZE + 1];
    int left, right;
    size_t sent_size = 0, got_size = 0;
    ssize_t size = -1;
    for (size_t i = 0; i < SIZE; i++)
        sent[i] = (uint8_t)(i * 7 + i / 251);
    assert_non_null (join (&left, &right));
    for (int i = 0; size != 0; i++) {
        assert_true (i < 100000);
        if (left != -1 && (size = write (left, sent + sent_size, SIZE - sent_size)) > 0)
            sent_size += (size_t)size;
        if (left != -1 && sent_size == SIZE) {
            close (left);
            left = -1;
        }
        serve ();
        size_t room = sizeof got - got_size;
        if ((size = read (right, got + got_size, room < 9000 ? room : 9000)) > 0)
            got_size += (size_t)size;
    }
    assert_int_equal (got_size, SIZE);
    assert_memory_equal (got, sent, SIZE);
    assert_int_equal (ended, 1);
    close (right);
}

static void test_last_words_arrive_although_their_sender_has_gone (void **state)
{
    (void)state;
    int left, right;
    char text[8] = "";
    assert_non_null (join (&left, &right));
    assert_int_equal (write (left, "unheard", 7), 7);
    assert_int_equal (write (right, "bye", 3), 3);
    close (right);
    serve ();
    assert_int_equal (read (left, text, sizeof text), 3);
    assert_string_equal (text, "bye");
    assert_int_equal (ended, 1);
    close (left);
}

static void test_an_allowance_holds_bytes_back (void **state)
{
    (void)state;
    int left, right;
    char bytes[100] = "";
    int64_t allowance = 30;
    bridge_t *bridge = join (&left, &right);
    bridge_limit (bridge, &allowance);
    assert_int_equal (write (left, bytes, 100), 100);
    serve ();
    assert_int_equal (read (right, bytes, 100), 30);
    assert_true (bridge_is_paused (bridge));
    allowance = 1000;
    bridges_resume (bridges);
    serve ();
    assert_int_equal (read (right, bytes, 100), 70);
    assert_int_equal (bridge_bytes (bridge, 0), 100);
    assert_int_equal (allowance, 930);
    close (left);
    close (right);
}

static void test_the_inner_end_finds_the_origin (void **state)
{
    (void)state;
    char endpoint[ORIGIN_TEXT_MAX], text[ORIGIN_TEXT_MAX];
    int outer[2];
    origin_t origin, found;
    assert_int_equal (socketpair (AF_UNIX, SOCK_STREAM, 0, outer), 0);
    assert_true (origin_of_host ("::1", &origin) && origin_is_local (&origin));
    origin.port = 99;
    origin.wire = outer[1];
    bridge_t *bridge = bridge_outward (bridges, outer[1], &origin, endpoint, NULL);
    char *port = strrchr (endpoint, ':');
    struct sockaddr_in to = {.sin_family = AF_INET,
                             .sin_port = htons ((uint16_t)strtoul (port + 1, NULL, 10))};
    *port = 0;
    assert_int_equal (inet_pton (AF_INET, endpoint + strlen ("tcp://"), &to.sin_addr), 1);
    int inner = socket (AF_INET, SOCK_STREAM, 0);
    assert_int_equal (connect (inner, (struct sockaddr *)&to, sizeof to), 0);
    assert_true (origin_of (inner, &found));
    assert_string_equal (origin_text (&found, text), "[::1]:99");
    assert_int_equal (found.wire, outer[1]);
    assert_false (origin_is_local (&found));
    bridge_close (&bridge);
    assert_true (origin_of_host (endpoint + strlen ("tcp://"), &found));
    assert_int_equal (found.wire, -1);
    close (inner);
    close (outer[0]);
}

static void test_kinds_of_addresses (void **state)
{
    (void)state;
    origin_t a, b;
    assert_true (origin_of_host ("::ffff:172.31.0.1", &a) && origin_is_private (&a));
    assert_true (origin_of_host ("172.31.0.1", &b) && origin_hash (&a) == origin_hash (&b));
    assert_true (origin_of_host ("172.32.0.1", &b) && !origin_is_private (&b));
    assert_true (origin_hash (&a) != origin_hash (&b));
    assert_true (origin_of_host ("2001:db8::1", &a) && origin_of_host ("2001:db8::2", &b));
    assert_true (origin_hash (&a) == origin_hash (&b) && !origin_is_private (&a));
    assert_true (origin_of_host ("fe80::1%eth0", &a) && origin_is_private (&a));
    assert_false (origin_of_host ("example.org", &a));
}

int main (void)
{
#define TEST(name) cmocka_unit_test_setup_teardown (name, setup, teardown)
    const struct CMUnitTest tests[] = {
        TEST (test_a_slow_receiver_gets_all_bytes_and_then_the_end),
        TEST (test_last_words_arrive_although_their_sender_has_gone),
        TEST (test_an_allowance_holds_bytes_back),
        TEST (test_the_inner_end_finds_the_origin),
        TEST (test_kinds_of_addresses),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
