/*  cut_test - muted sockets, on real connections */
#include "transport/cut.h"

#include <netdb.h>
#include <poll.h>
#include <setjmp.h>
#include <stdarg.h>
#include <sys/socket.h>
#include <unistd.h>

#include <cmocka.h>

enum { BEGIN_NS = 100, END_NS = 200, SILENCE_MS = 100, PATIENCE_MS = 30000 };

static const record_key_t far[] = {{{9}}, {{3}}, {{5}}}, near = {{4}};

static cut_t begin (void)
{
    cut_t cut = {0};
    cut_take (&cut, &(cut_order_t){{(const uint8_t *)far, sizeof far}, BEGIN_NS, END_NS});
    return cut;
}

/*  Links listen on IPv6 sockets that also take IPv4. Returns false if the machine lacks the address. */
static bool connect_at (const char *host, int fds[2])
{
    struct addrinfo *found = NULL;
    const struct addrinfo hints = {.ai_flags = AI_NUMERICHOST, .ai_socktype = SOCK_STREAM};
    assert_int_equal (getaddrinfo (host, "0", &hints, &found), 0);
    int listener = socket (found->ai_family, SOCK_STREAM, 0);
    bool exists = bind (listener, found->ai_addr, found->ai_addrlen) == 0;
    if (exists) {
        assert_int_equal (listen (listener, 1), 0);
        assert_int_equal (getsockname (listener, found->ai_addr, &found->ai_addrlen), 0);
        fds[0] = socket (found->ai_family, SOCK_STREAM, 0);
        assert_int_equal (connect (fds[0], found->ai_addr, found->ai_addrlen), 0);
        fds[1] = accept (listener, NULL, NULL);
    }
    close (listener);
    freeaddrinfo (found);
    return exists;
}

static void connect_pair (int fds[2])
{
    assert_true (connect_at ("127.0.0.1", fds));
}

/*  Returns the next byte; 0 at the end of the connection; -1 if nothing comes. */
static int receive (int fd, int wait_ms)
{
    char byte = 0;
    if (poll (&(struct pollfd){.fd = fd, .events = POLLIN}, 1, wait_ms) != 1)
        return -1;
    return recv (fd, &byte, 1, 0) == 1 ? byte : 0;
}

static void test_blocks_only_those_nodes_in_that_time (void **state)
{
    (void)state;
    cut_t cut = begin ();
    for (size_t i = 0; i < sizeof far / sizeof far[0]; i++) {
        assert_false (cut_blocks (&cut, &far[i], BEGIN_NS - 1));
        assert_true (cut_blocks (&cut, &far[i], BEGIN_NS));
        assert_false (cut_blocks (&cut, &far[i], END_NS));
    }
    assert_false (cut_blocks (&cut, &near, BEGIN_NS));
    assert_false (cut_update (&cut, BEGIN_NS - 1));
    assert_true (cut_update (&cut, BEGIN_NS));
    assert_false (cut_update (&cut, END_NS));
}

static void expect_silence_without_loss (const int fds[2])
{
    cut_t cut = begin ();
    cut_mute (&cut, -1);
    cut_mute (&cut, fds[1]);
    cut_mute (&cut, fds[1]);
    assert_int_equal (send (fds[0], "a", 1, 0), 1);
    assert_int_equal (receive (fds[1], SILENCE_MS), -1);
    assert_int_equal (receive (fds[0], 0), -1);
    cut_update (&cut, END_NS);
    assert_int_equal (receive (fds[1], PATIENCE_MS), 'a');
    close (fds[0]);
    close (fds[1]);
}

static void test_is_silent_and_loses_nothing (void **state)
{
    (void)state;
    int fds[2];
    connect_pair (fds);
    expect_silence_without_loss (fds);
    if (connect_at ("::ffff:127.0.0.1", fds))
        expect_silence_without_loss (fds);
    if (connect_at ("::1", fds))
        expect_silence_without_loss (fds);
}

static void test_needs_no_privilege (void **state)
{
    enum { NOBODY = 65534 };
    if (geteuid () != 0 || seteuid (NOBODY))
        skip (); /* the other tests run without it, or there is no other user */
    test_is_silent_and_loses_nothing (state);
    assert_int_equal (seteuid (0), 0);
}

static void test_ends_a_refused_connection_afterwards (void **state)
{
    (void)state;
    cut_t cut = begin ();
    int fds[2];
    connect_pair (fds);
    cut_refuse (&cut, fds[1]);
    assert_int_equal (receive (fds[0], SILENCE_MS), -1);
    cut_update (&cut, END_NS);
    assert_int_equal (receive (fds[0], PATIENCE_MS), 0);
    close (fds[0]);
    close (fds[1]);
}

static void test_spares_another_socket_with_the_descriptor (void **state)
{
    (void)state;
    cut_t cut = begin ();
    int old[2], new[2];
    connect_pair (old);
    connect_pair (new);
    cut_refuse (&cut, old[1]);
    assert_int_equal (dup2 (new[1], old[1]), old[1]);
    cut_update (&cut, END_NS);
    assert_int_equal (send (old[1], "b", 1, MSG_NOSIGNAL), 1);
    assert_int_equal (receive (new[0], PATIENCE_MS), 'b');
    for (int i = 0; i < 2; i++) {
        close (old[i]);
        close (new[i]);
    }
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_blocks_only_those_nodes_in_that_time),
        cmocka_unit_test (test_is_silent_and_loses_nothing),
        cmocka_unit_test (test_needs_no_privilege),
        cmocka_unit_test (test_ends_a_refused_connection_afterwards),
        cmocka_unit_test (test_spares_another_socket_with_the_descriptor),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
