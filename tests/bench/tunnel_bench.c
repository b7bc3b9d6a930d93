/*  A door and a tunnel beside direct connections, over loopback, in one process and one run: bytes a
    second of one TCP stream, and the round trip of a message between two links.

    usage: tunnel_bench

    The kernel paces the sender of a stream at the rate of the line. */
#include "tests/unit/link_node.h"
#include "tests/unit/transport/full_tunnel.h"

#include "runtime/clock.h"
#include "transport/door/door.h"
#include "transport/listener.h"

#define HOST "127.0.0.1"

enum { TRIPS = 5000, STREAM_MS = 3000, WARMUP_MS = 500, LINE_BYTES_PER_S = 12500000 };

static node_t host;
static uint16_t door_port;

static int listen_on (uint16_t *ret_port)
{
    nexus_error_t error;
    int fd = listener_open (&(listener_config_t){.bind = HOST}, ret_port, &error);
    assert (fd >= 0);
    return fd;
}

static void start_stream (flood_t *flood, bool tunnel, unsigned bytes_per_s)
{
    if (tunnel)
        open_both_ends (host.runtime, HOST, door_port, flood->fds);
    else {
        uint16_t port = 0;
        struct pollfd listener = {.fd = listen_on (&port), .events = POLLIN};
        flood->fds[0] = connect_to (HOST, port);
        poll (&listener, 1, -1);
        flood->fds[1] = accept (listener.fd, NULL, NULL);
        close (listener.fd);
    }
    if (bytes_per_s)
        setsockopt (flood->fds[0], SOL_SOCKET, SO_MAX_PACING_RATE, &bytes_per_s,
                    sizeof bytes_per_s);
    flood_start (flood);
    usleep (WARMUP_MS * 1000);
}

static double stream_mbit_per_s (bool tunnel, unsigned bytes_per_s)
{
    flood_t flood = {0};
    start_stream (&flood, tunnel, bytes_per_s);
    uint64_t before = flood.received;
    int64_t began_ns = clock_now_ns ();
    usleep (STREAM_MS * 1000);
    double rate = (double)(flood.received - before) * 8000 / (double)(clock_now_ns () - began_ns);
    flood_stop (&flood);
    return rate;
}

static int compare_times (const void *a, const void *b)
{
    return (*(const int64_t *)a > *(const int64_t *)b) -
           (*(const int64_t *)a < *(const int64_t *)b);
}

static void print_round_trips (const char *name, const char *endpoint)
{
    static int64_t times_ns[TRIPS];
    node_t peer;
    nexus_error_t error;
    node_init (&peer, "peer", NULL);
    node_start (&peer);
    node_trust (&host, &peer, ROLE_MASTER);
    node_dial_at (&peer, "link", &host, endpoint);
    for (size_t i = 0; i < TRIPS; i++) {
        int64_t began_ns = clock_now_ns ();
        message_t *reply = node_ask (&peer, &host, &(ping_t){0}, 10000, &error);
        assert (reply);
        times_ns[i] = clock_now_ns () - began_ns;
        message_release (&reply);
    }
    node_free (&peer);
    qsort (times_ns, TRIPS, sizeof *times_ns, compare_times);
    printf ("%-44s %10ld %10ld\n", name, (long)times_ns[TRIPS / 2] / 1000,
            (long)times_ns[TRIPS - TRIPS / 100] / 1000);
}

int main (void)
{
    char door_endpoint[40];
    flood_t flood = {0};
    node_init (&host, "host", "tcp://" HOST ":*");
    node_start (&host);
    door_args_t args = {.listen_fd = listen_on (&door_port), .link = "link", .tunnels = "tunnels"};
    tunnel_host_args_t no_limit = {0};
    zactor_t *tunnels = node_host (&host, &tunnel_host_behaviour, "tunnels", &no_limit);
    zactor_t *door = node_host (&host, &door_behaviour, "door", &args);
    snprintf (door_endpoint, sizeof door_endpoint, "tcp://" HOST ":%u", door_port);

    printf ("%-44s %10s %10s\n", "one stream, Mbit/s", "direct", "tunnel");
    for (int paced = 1; paced >= 0; paced--) {
        double direct = stream_mbit_per_s (false, paced ? LINE_BYTES_PER_S : 0);
        printf ("%-44s %10.1f %10.1f\n", paced ? "line of 100 Mbit/s" : "loopback", direct,
                stream_mbit_per_s (true, paced ? LINE_BYTES_PER_S : 0));
    }
    printf ("\n%-44s %10s %10s\n", "round trip, us", "median", "99 %");
    print_round_trips ("direct", host.bound);
    print_round_trips ("door", door_endpoint);
    start_stream (&flood, true, LINE_BYTES_PER_S);
    print_round_trips ("door, beside a tunnel with 100 Mbit/s", door_endpoint);
    flood_stop (&flood);

    zactor_destroy (&door);
    zactor_destroy (&tunnels);
    node_free (&host);
    close (args.listen_fd);
    return 0;
}
