/*  link_anonymous_test - which connection is closed if there are too many anonymous ones */
#include "transport/link/link_anonymous.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <cmocka.h>
#include <arpa/inet.h>
#include <netinet/in.h>
#include <sys/socket.h>
#include <unistd.h>

/*  These descriptors are not open. Their address is unknown, so they share one limit. */
enum { FIRST = 5000 };

static void fill (link_anonymous_t *self, int64_t now_ms)
{
    for (int i = 0; i < ANONYMOUS_ADDRESS_MAX; i++)
        assert_int_equal (link_anonymous_add (self, FIRST + i, now_ms), -1);
}

static void the_oldest_goes_if_it_had_its_time (void **state)
{
    (void)state;
    link_anonymous_t *self = link_anonymous_new ();
    fill (self, 0);
    assert_int_equal (link_anonymous_add (self, 4000, 999), 4000);
    assert_int_equal (link_anonymous_add (self, 4000, 1000), FIRST);
    assert_int_equal (link_anonymous_add (self, 4001, 1000), FIRST + 1);
    link_anonymous_remove (self, FIRST + 7); /* it has sent a hello */
    assert_int_equal (link_anonymous_add (self, 4002, 1000), -1);
    assert_int_equal (link_anonymous_add (self, 4003, 1000), FIRST + 2);
    link_anonymous_destroy (&self);
}

/*  Connects to this machine from that address. Returns the accepted descriptor. */
static int from (const char *text)
{
    struct sockaddr_in here = {.sin_family = AF_INET}, there = here;
    socklen_t size = sizeof here;
    inet_pton (AF_INET, "127.0.0.1", &here.sin_addr);
    inet_pton (AF_INET, text, &there.sin_addr);
    int listener = socket (AF_INET, SOCK_STREAM, 0), client = socket (AF_INET, SOCK_STREAM, 0);
    assert_int_equal (bind (listener, (struct sockaddr *)&here, sizeof here), 0);
    assert_int_equal (listen (listener, 1), 0);
    assert_int_equal (getsockname (listener, (struct sockaddr *)&here, &size), 0);
    assert_int_equal (bind (client, (struct sockaddr *)&there, sizeof there), 0);
    assert_int_equal (connect (client, (struct sockaddr *)&here, sizeof here), 0);
    int accepted = accept (listener, NULL, NULL);
    assert_true (accepted >= 0);
    close (listener);
    close (client);
    return accepted;
}

static void an_address_takes_nobody_elses_room (void **state)
{
    (void)state;
    link_anonymous_t *self = link_anonymous_new ();
    fill (self, 0);
    int one = from ("127.0.0.1"), two = from ("127.0.0.2");
    assert_int_equal (link_anonymous_add (self, one, 5000), -1);
    assert_int_equal (link_anonymous_add (self, two, 5000), -1);
    assert_int_equal (link_anonymous_add (self, 4000, 5000), FIRST);
    link_anonymous_destroy (&self);
    close (one);
    close (two);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (the_oldest_goes_if_it_had_its_time),
        cmocka_unit_test (an_address_takes_nobody_elses_room),
    };
    return cmocka_run_group_tests_name ("link_strangers", tests, NULL, NULL);
}
