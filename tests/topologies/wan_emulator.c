/*  wan_emulator - slow links between network namespaces, for tests

        wan_emulator RULES SEED SITE...

    The kernel's own emulator (netem) is often missing, and needs root. This one is a program: it
    carries the packets between TUN devices. wan.sh makes the namespaces and starts it.

    Each SITE is a network namespace with a TUN device "wan" and the addresses 10.80.N.x, where N is
    1 for the first site. A site has a link to the internet, as a home or a data centre has. A
    packet passes the uplink of its sender's site, then the downlink of its receiver's site.

    RULES is a file with a line for each direction that is not perfect. It is read again whenever it
    is replaced:

        SITE up|down [rate_kbit=N] [queue_kib=N] [delay_ms=N] [loss_percent=N]

    rate_kbit     bits a second, in thousands
    queue_kib     room for packets that wait for their turn; more are dropped. Default: 256
    delay_ms      one way, added after the queue
    loss_percent  packets that are lost, chosen by the seed; 100 cuts the link

    SIGTERM ends it; then it prints what each link carried, dropped and lost.
*/
#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/if.h>
#include <linux/if_tun.h>
#include <poll.h>
#include <sched.h>
#include <signal.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#define SITES_MAX     32
#define BATCH         256 /* packets from one site before the others have their turn */
#define SECOND_NS     1000000000LL
#define RULES_LOOK_NS 10000000LL

typedef struct packet {
    struct packet *next;
    int64_t due_ns;
    size_t size;
    uint8_t data[];
} packet_t;

/*  One direction of a site's link: a queue in front of a rate limit, then a delay. How much waits
    in the queue follows from the time at which the last packet will have left it. */
typedef struct {
    double bytes_per_ns; /* 0: no limit */
    double queue_bytes;
    double loss; /* 0 to 1 */
    int64_t delay_ns;
    int64_t free_ns; /* when the last packet has left the queue */
    packet_t *first, *last;
    uint64_t carried_bytes, carried, overflowed, lost;
    double queue_bytes_max; /* the longest that the queue was */
} path_t;

typedef struct {
    const char *name;
    int tun;
    path_t up, down;
} site_t;

static site_t sites[SITES_MAX];
static size_t site_count;
static unsigned short chance[3];
static volatile sig_atomic_t ended;

static void die (const char *what, const char *where)
{
    fprintf (stderr, "wan_emulator: %s %s: %s\n", what, where, strerror (errno));
    exit (1);
}

static int64_t now_ns (void)
{
    struct timespec now;
    clock_gettime (CLOCK_MONOTONIC, &now);
    return now.tv_sec * SECOND_NS + now.tv_nsec;
}

/*  ---- a path ------------------------------------------------------------------ */

static void path_enter (path_t *path, packet_t *packet, int64_t now)
{
    if (path->loss > 0 && erand48 (chance) < path->loss) {
        path->lost++;
        free (packet);
        return;
    }
    if (path->free_ns < now)
        path->free_ns = now;
    if (path->bytes_per_ns > 0) {
        double waiting = (double)(path->free_ns - now) * path->bytes_per_ns + (double)packet->size;
        /*  A packet that finds the queue empty always passes. */
        if (waiting > path->queue_bytes && path->free_ns > now) {
            path->overflowed++;
            free (packet);
            return;
        }
        if (waiting > path->queue_bytes_max)
            path->queue_bytes_max = waiting;
        path->free_ns += (int64_t)((double)packet->size / path->bytes_per_ns);
    }
    packet->due_ns = path->free_ns + path->delay_ns;
    /*  A delay that was shortened reorders nothing. */
    if (path->first && packet->due_ns < path->last->due_ns)
        packet->due_ns = path->last->due_ns;
    packet->next = NULL;
    if (path->first)
        path->last->next = packet;
    else
        path->first = packet;
    path->last = packet;
    path->carried++;
    path->carried_bytes += packet->size;
}

static packet_t *path_leave (path_t *path, int64_t now)
{
    packet_t *packet = path->first;
    if (!packet || packet->due_ns > now)
        return NULL;
    path->first = packet->next;
    return packet;
}

/*  ---- rules ------------------------------------------------------------------- */

static void set_rule (path_t *path, char *text, int64_t now)
{
    double rate_kbit = 0, queue_kib = 256, delay_ms = 0, loss_percent = 0;
    char *rest = NULL;
    for (char *word = strtok_r (text, " \t\n", &rest); word; word = strtok_r (NULL, " \t\n", &rest))
        if (sscanf (word, "rate_kbit=%lf", &rate_kbit) != 1 &&
            sscanf (word, "queue_kib=%lf", &queue_kib) != 1 &&
            sscanf (word, "delay_ms=%lf", &delay_ms) != 1 &&
            sscanf (word, "loss_percent=%lf", &loss_percent) != 1) {
            fprintf (stderr, "wan_emulator: unknown rule \"%s\"\n", word);
            exit (1);
        }
    double before = path->bytes_per_ns;
    path->bytes_per_ns = rate_kbit * 1000 / 8 / (double)SECOND_NS;
    path->queue_bytes = queue_kib * 1024;
    path->delay_ns = (int64_t)(delay_ms * 1e6);
    path->loss = loss_percent / 100;
    /*  What waits now leaves at the new rate. */
    if (path->free_ns > now && path->bytes_per_ns > 0)
        path->free_ns =
            now + (int64_t)((double)(path->free_ns - now) * before / path->bytes_per_ns);
}

static void read_rules (const char *name, int64_t now)
{
    FILE *file = fopen (name, "re");
    if (!file)
        die ("cannot read the rules", name);
    bool ruled[SITES_MAX][2] = {0};
    char line[256], site[64], direction[8];
    int at;
    while (fgets (line, sizeof line, file)) {
        if (sscanf (line, "%63s %7s%n", site, direction, &at) != 2 || *site == '#')
            continue;
        bool up = strcmp (direction, "up") == 0;
        size_t i = 0;
        while (i < site_count && strcmp (sites[i].name, site) != 0)
            i++;
        if (i == site_count || (!up && strcmp (direction, "down") != 0)) {
            fprintf (stderr, "wan_emulator: %s: expected SITE up|down ...: %s", name, line);
            exit (1);
        }
        set_rule (up ? &sites[i].up : &sites[i].down, line + at, now);
        ruled[i][up] = true;
    }
    fclose (file);
    for (size_t i = 0; i < site_count; i++)
        for (int up = 0; up < 2; up++)
            if (!ruled[i][up])
                set_rule (up ? &sites[i].up : &sites[i].down, (char[]){""}, now);
}

/*  Reads them when another file has taken the name: a half-written file is never read. */
static void follow_rules (const char *name, int64_t now)
{
    static int64_t looked_ns;
    static ino_t inode;
    static struct timespec written;
    struct stat status;
    if (now - looked_ns < RULES_LOOK_NS || stat (name, &status) == -1)
        return;
    looked_ns = now;
    if (status.st_ino == inode && status.st_mtim.tv_sec == written.tv_sec &&
        status.st_mtim.tv_nsec == written.tv_nsec)
        return;
    inode = status.st_ino;
    written = status.st_mtim;
    read_rules (name, now);
}

/*  ---- sites --------------------------------------------------------------------- */

static void open_site (site_t *site, const char *name)
{
    char path[128];
    snprintf (path, sizeof path, "/run/netns/%s", name);
    int space = open (path, O_RDONLY | O_CLOEXEC);
    if (space == -1 || setns (space, CLONE_NEWNET) == -1)
        die ("cannot enter", path);
    close (space);
    struct ifreq device = {.ifr_flags = IFF_TUN | IFF_NO_PI};
    strcpy (device.ifr_name, "wan");
    site->name = name;
    site->tun = open ("/dev/net/tun", O_RDWR | O_NONBLOCK | O_CLOEXEC);
    if (site->tun == -1 || ioctl (site->tun, TUNSETIFF, &device) == -1)
        die ("cannot open the TUN device of", name);
}

/*  The site of an IPv4 packet's destination, 10.80.N.x; else NULL. */
static site_t *destination (const packet_t *packet)
{
    const uint8_t *to = packet->data + 16;
    bool known = packet->size >= 20 && packet->data[0] >> 4 == 4 && to[0] == 10 && to[1] == 80 &&
                 to[2] >= 1 && to[2] <= site_count;
    return known ? &sites[to[2] - 1] : NULL;
}

/*  A packet is timed when it is read. An earlier time would shorten its delay on a busy machine. */
static void take (site_t *site)
{
    for (int i = 0; i < BATCH; i++) {
        uint8_t data[65536];
        ssize_t size = read (site->tun, data, sizeof data);
        if (size <= 0)
            return;
        packet_t *packet = malloc (sizeof *packet + (size_t)size);
        if (!packet)
            die ("no memory for", "packets");
        packet->size = (size_t)size;
        memcpy (packet->data, data, (size_t)size);
        if (destination (packet))
            path_enter (&site->up, packet, now_ns ());
        else
            free (packet);
    }
}

static void deliver (int64_t now)
{
    packet_t *packet;
    for (size_t i = 0; i < site_count; i++)
        while ((packet = path_leave (&sites[i].up, now)))
            path_enter (&destination (packet)->down, packet, now);
    for (size_t i = 0; i < site_count; i++)
        while ((packet = path_leave (&sites[i].down, now))) {
            if (write (sites[i].tun, packet->data, packet->size) == -1 && errno != EAGAIN &&
                errno != EIO && errno != ENOBUFS) /* EIO: the device is down */
                die ("cannot deliver to", sites[i].name);
            free (packet);
        }
}

static void wait_for_packets (int64_t now)
{
    int64_t due = now + RULES_LOOK_NS;
    struct pollfd polled[SITES_MAX];
    for (size_t i = 0; i < site_count; i++) {
        polled[i] = (struct pollfd){.fd = sites[i].tun, .events = POLLIN};
        if (sites[i].up.first && sites[i].up.first->due_ns < due)
            due = sites[i].up.first->due_ns;
        if (sites[i].down.first && sites[i].down.first->due_ns < due)
            due = sites[i].down.first->due_ns;
    }
    int64_t wait = due > now ? due - now : 0;
    ppoll (polled, site_count, &(struct timespec){.tv_nsec = wait}, NULL);
}

/*  ---- main ------------------------------------------------------------------------ */

static void end (int signal)
{
    (void)signal;
    ended = 1;
}

static void print_path (const site_t *site, const char *direction, const path_t *path)
{
    printf ("%-12s %-4s %10.3f MB %8llu packets %7llu overflowed %7llu lost, queue at most %.0f "
            "KiB\n",
            site->name, direction, (double)path->carried_bytes / 1e6,
            (unsigned long long)path->carried, (unsigned long long)path->overflowed,
            (unsigned long long)path->lost, path->queue_bytes_max / 1024);
}

int main (int argc, char **argv)
{
    if (argc < 4 || argc - 3 > SITES_MAX) {
        fprintf (stderr, "usage: wan_emulator RULES SEED SITE...\n");
        return 64;
    }
    long seed = strtol (argv[2], NULL, 0);
    memcpy (chance, &seed, sizeof chance);
    signal (SIGTERM, end);
    signal (SIGINT, end);
    prctl (PR_SET_PDEATHSIG, SIGTERM);
    prctl (PR_SET_TIMERSLACK, 1);
    for (int i = 3; i < argc; i++)
        open_site (&sites[site_count++], argv[i]);
    read_rules (argv[1], now_ns ());
    while (!ended) {
        int64_t now = now_ns ();
        follow_rules (argv[1], now);
        for (size_t i = 0; i < site_count; i++)
            take (&sites[i]);
        now = now_ns ();
        deliver (now);
        wait_for_packets (now);
    }
    for (size_t i = 0; i < site_count; i++) {
        print_path (&sites[i], "up", &sites[i].up);
        print_path (&sites[i], "down", &sites[i].down);
    }
    return 0;
}
