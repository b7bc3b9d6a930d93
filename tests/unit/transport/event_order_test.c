/*  event_order_test - events of connections that overtake each other */
#include "transport/event_order.h"

#include <netinet/in.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/socket.h>
#include <unistd.h>
#include <cmocka.h>

static void an_end_before_the_start_hides_both (void **state)
{
    (void)state;
    event_order_t *order = event_order_new ();
    assert_false (event_order_ended (order, 7));
    assert_true (event_order_accepted (order, 8));
    assert_false (event_order_accepted (order, 7));
    assert_true (event_order_accepted (order, 7)); /* the descriptor is used again */
    assert_true (event_order_ended (order, 7));
    assert_true (event_order_accepted (order, 8)); /* the last one ended without an event */
    assert_true (event_order_ended (order, 8));
    event_order_destroy (&order);
}

static void only_an_open_connection_of_the_server_is_due (void **state)
{
    (void)state;
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr = {htonl (INADDR_LOOPBACK)}};
    int listener = socket (AF_INET, SOCK_STREAM, 0), client = socket (AF_INET, SOCK_STREAM, 0);
    assert_int_equal (bind (listener, (struct sockaddr *)&address, sizeof address), 0);
    assert_int_equal (listen (listener, 1), 0);
    getsockname (listener, (struct sockaddr *)&address, &(socklen_t){sizeof address});
    assert_int_equal (connect (client, (struct sockaddr *)&address, sizeof address), 0);
    int accepted = accept (listener, NULL, NULL);

    event_order_t *order = event_order_new ();
    event_order_listening (order, listener);
    assert_true (event_order_is_due (order, accepted));
    assert_false (event_order_is_due (order, client));
    assert_false (event_order_is_due (order, listener));
    assert_true (event_order_accepted (order, accepted));
    assert_false (event_order_is_due (order, accepted));
    assert_true (event_order_ended (order, accepted));
    close (accepted);
    assert_false (event_order_is_due (order, accepted));
    event_order_destroy (&order);
    close (client);
    close (listener);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (an_end_before_the_start_hides_both),
        cmocka_unit_test (only_an_open_connection_of_the_server_is_due),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
