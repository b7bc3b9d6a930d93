/*  wan_link - two nodes over a slow link: how long they take to connect, and how long a small
    message takes while bulk data fills the link

        wan_link serve CONTROL LANE                    endpoints to bind
        wan_link load CONTROL LANE SECONDS LANES KIB   endpoints to dial

    load connects, asks on the control link for 3 s while nothing else happens, then for SECONDS
    while LANES data connections carry payloads of KIB each, as many at a time as the link takes. It
    prints a line of NAME=VALUE. serve prints every second how many bytes have arrived. */
#include "tests/unit/link_node.h"

#include <sodium.h>

#define LANES_MAX 8

/*  Both sides know each other's key: it follows from the name. */
static void named_node (node_t *self, const char *name, const char *endpoint,
                        const char *lane_endpoint)
{
    uint8_t seed[32] = {0};
    node_init (self, name, endpoint);
    self->lane_endpoint = lane_endpoint;
    snprintf ((char *)seed, sizeof seed, "%s", name);
    crypto_box_seed_keypair (self->pair.public_key.bytes, self->pair.secret_key.bytes, seed);
}

static void serve (const char *control, const char *lane)
{
    node_t server, peer;
    char name[16];
    named_node (&server, "server", control, lane);
    for (int i = 0; i <= LANES_MAX; i++) {
        snprintf (name, sizeof name, "load%d", i);
        named_node (&peer, name, NULL, NULL);
        node_trust (&server, &peer, ROLE_WORKER);
        node_free (&peer);
    }
    node_start (&server);
    for (;;) {
        printf ("%llu\n", (unsigned long long)atomic_load (&server.seen.bytes));
        fflush (stdout);
        sleep (1);
    }
}

/*  ---- load ------------------------------------------------------------------------- */

static int compare (const void *a, const void *b)
{
    return *(const int64_t *)a < *(const int64_t *)b ? -1 : 1;
}

/*  Asks every 50 ms or, if the answer takes longer, when it is there. */
static void ask_for (node_t *self, const node_t *server, const char *what, int64_t seconds)
{
    enum { TRIPS_MAX = 20000 };
    static int64_t trips[TRIPS_MAX];
    size_t count = 0, failed = 0;
    int64_t end = test_now_ms () + seconds * 1000;
    while (test_now_ms () < end && count < TRIPS_MAX) {
        nexus_error_t error;
        int64_t began = test_now_ms ();
        message_t *reply = node_ask (self, server, &(ping_t){.number = count}, 10000, &error);
        int64_t took = test_now_ms () - began;
        if (reply)
            trips[count++] = took;
        else
            failed++;
        message_release (&reply);
        if (took < 50)
            usleep ((useconds_t)(50 - took) * 1000);
    }
    qsort (trips, count, sizeof *trips, compare);
    printf ("%s_median_ms=%lld %s_p95_ms=%lld %s_max_ms=%lld %s_failed=%zu ", what,
            count ? (long long)trips[count / 2] : -1, what,
            count ? (long long)trips[count * 95 / 100] : -1, what,
            count ? (long long)trips[count - 1] : -1, what, failed);
    fflush (stdout);
}

/*  What a lane has taken from us: libzmq lets a payload go when the kernel has its bytes. */
typedef struct {
    node_t *node;
    _Atomic uint64_t sent, taken;
} lane_t;

typedef struct {
    lane_t lanes[LANES_MAX];
    size_t count, size;
    const node_t *server;
    _Atomic bool ended;
} load_t;

static const uint8_t zeros[16 << 20];

static void release (void *context)
{
    lane_t *lane = context;
    atomic_fetch_add (&lane->taken, 1);
}

/*  Keeps each lane busy until it is told to end. */
static void *keep_busy (void *context)
{
    load_t *self = context;
    while (!atomic_load (&self->ended)) {
        for (size_t i = 0; i < self->count; i++) {
            lane_t *lane = &self->lanes[i];
            for (; lane->sent < atomic_load (&lane->taken) + 4; lane->sent++) {
                payload_t *payload = payload_new (zeros, self->size, release, lane);
                node_send (lane->node, self->server, &chunk_record, &(chunk_t){0}, &payload);
            }
        }
        usleep (2000);
    }
    return NULL;
}

static int load (const char *control, const char *lane, int64_t seconds, size_t lanes, size_t kib)
{
    static node_t nodes[LANES_MAX + 1];
    node_t server;
    char name[16];
    named_node (&server, "server", NULL, NULL);
    for (size_t i = 0; i <= lanes; i++) {
        snprintf (name, sizeof name, "load%zu", i);
        named_node (&nodes[i], name, NULL, NULL);
        node_trust (&nodes[i], &server, ROLE_MASTER);
        node_start (&nodes[i]);
    }
    int64_t began = test_now_ms ();
    node_dial_at (&nodes[0], "link", &server, control);
    for (size_t i = 1; i <= lanes; i++)
        node_dial_at (&nodes[i], "lane", &server, lane);
    nexus_error_t error;
    message_t *reply = node_ask (&nodes[0], &server, &(ping_t){0}, 120000, &error);
    for (int i = 0; i < 10 && !reply; i++) /* what waits for a connection waits for 10 s */
        reply = node_ask (&nodes[0], &server, &(ping_t){0}, 120000, &error);
    printf ("connect_ms=%lld ", reply ? (long long)(test_now_ms () - began) : -1);
    fflush (stdout);
    if (!reply)
        return 1;
    message_release (&reply);
    ask_for (&nodes[0], &server, "idle", 3);

    static load_t load;
    load.count = lanes;
    load.size = kib << 10;
    load.server = &server;
    for (size_t i = 0; i < lanes; i++)
        load.lanes[i].node = &nodes[i + 1];
    pthread_t thread;
    pthread_create (&thread, NULL, keep_busy, &load);
    ask_for (&nodes[0], &server, "starting", 3);
    ask_for (&nodes[0], &server, "busy", seconds);
    printf ("downs=%llu\n", (unsigned long long)atomic_load (&nodes[0].seen.downs));
    fflush (stdout);
    atomic_store (&load.ended, true);
    pthread_join (thread, NULL);
    _exit (0); /* what is on its way is not waited for */
}

int main (int argc, char **argv)
{
    if (argc == 4 && strcmp (argv[1], "serve") == 0)
        serve (argv[2], argv[3]);
    if (argc == 7 && strcmp (argv[1], "load") == 0 && atoi (argv[5]) <= LANES_MAX)
        return load (argv[2], argv[3], atoi (argv[4]), (size_t)atoi (argv[5]),
                     (size_t)atoi (argv[6]));
    fprintf (stderr, "usage: wan_link serve CONTROL LANE | load CONTROL LANE SECONDS LANES KIB\n");
    return 64;
}
