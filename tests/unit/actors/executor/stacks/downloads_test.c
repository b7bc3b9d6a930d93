/*  downloads_test - bytes that arrive on a socket count, unless as many go back */
#include "actors/executor/stacks/downloads.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>
#include <netinet/in.h>
#include <sys/socket.h>
#include <unistd.h>

static void transfer (int from, int to, int kilobytes)
{
    char data[1000] = {0};
    for (int i = 0; i < kilobytes; i++) {
        assert_int_equal (send (from, data, sizeof (data), 0), sizeof (data));
        assert_int_equal (recv (to, data, sizeof (data), MSG_WAITALL), sizeof (data));
    }
}

static void test_a_download_counts_and_a_conversation_does_not (void **state)
{
    (void)state;
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr = {htonl (INADDR_LOOPBACK)}};
    socklen_t size = sizeof (address);
    const int listener = socket (AF_INET, SOCK_STREAM, 0);
    const int client = socket (AF_INET, SOCK_STREAM, 0);
    assert_true (listener >= 0 && client >= 0);
    assert_false (bind (listener, (void *)&address, size) || listen (listener, 1) ||
                  getsockname (listener, (void *)&address, &size) ||
                  connect (client, (void *)&address, size));
    const int server = accept (listener, NULL, NULL);

    transfer (server, client, 100);
    assert_int_equal (downloads_count_bytes (getpid ()), 100000);
    transfer (client, server, 100);
    assert_int_equal (downloads_count_bytes (getpid ()), 0);
    close (server);
    close (client);
    close (listener);
}

int main (void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test (test_a_download_counts_and_a_conversation_does_not)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}
