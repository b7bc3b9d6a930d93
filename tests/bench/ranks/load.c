#include "tests/bench/ranks/load.h"

#include "runtime/key_table.h"

#include <malloc.h>
#include <time.h>

/*  Of an actor, or of a kind of message. */
typedef struct {
    char name[40];
    double messages, bytes, cpu_s;
} tally_t;

typedef struct {
    tally_t all;
    ARRAY (tally_t) parts;
    bool is_known; /* by its key */
} load_t;

static struct {
    load_t *loads; /* by node */
    key_table_t by_key;
    int64_t since_ns;
    double turn_s; /* when the current turn began, plus the time of counting */
    buffer_t bytes;
} watch;

static double read_cpu_s (void)
{
    struct timespec now;
    clock_gettime (CLOCK_THREAD_CPUTIME_ID, &now);
    return (double)now.tv_sec + (double)now.tv_nsec / 1e9;
}

static void add (load_t *self, const char *name, double messages, double bytes, double cpu_s)
{
    size_t i = 0;
    while (i < self->parts.count && strcmp (self->parts.items[i].name, name) != 0)
        i++;
    if (i == self->parts.count) {
        array_extend (&self->parts, i + 1);
        snprintf (self->parts.items[i].name, sizeof (self->all.name), "%s", name);
    }
    tally_t *const tallies[] = {&self->all, &self->parts.items[i]};
    for (size_t k = 0; k < 2; k++) {
        tallies[k]->messages += messages;
        tallies[k]->bytes += bytes;
        tallies[k]->cpu_s += cpu_s;
    }
}

static void count_message (simulator_t *sim, void *context, unsigned node, bool received,
                           const message_t *message)
{
    (void)sim, (void)context;
    if (received || record_key_is_zero (&message->to.node))
        return;
    const double begun_s = read_cpu_s ();
    load_t *receiver = key_table_find (&watch.by_key, &message->to.node);
    buffer_clear (&watch.bytes);
    record_encode (message->kind, message->body, &watch.bytes);
    const size_t size = watch.bytes.size + (message->payload ? message->payload->size : 0);
    if (receiver != &watch.loads[node])
        add (&watch.loads[node], message->kind->name, 1, (double)size, 0);
    if (receiver && receiver != &watch.loads[node])
        add (receiver, message->kind->name, 1, (double)size, 0);
    watch.turn_s += read_cpu_s () - begun_s;
}

static int count_turn (simulator_t *sim, void *context, nexus_error_t *error)
{
    (void)context, (void)error;
    const unsigned node = simulator_last_node (sim);
    const double now_s = read_cpu_s ();
    if (!watch.loads[node].is_known)
        key_table_add (&watch.by_key, simulator_key (sim, node), &watch.loads[node]);
    watch.loads[node].is_known = true;
    add (&watch.loads[node], simulator_last_actor (sim)->actor, 0, 0, now_s - watch.turn_s);
    watch.turn_s = now_s;
    return 0;
}

void load_watch (simulator_t *sim, unsigned nodes)
{
    watch.loads = memory_new (nodes * sizeof (load_t));
    watch.since_ns = simulator_now (sim);
    watch.turn_s = read_cpu_s ();
    simulator_watch (sim, count_message, NULL);
    simulator_observe (sim, count_turn, NULL);
}

static double count_memory (void)
{
    const struct mallinfo2 heap = mallinfo2 ();
    return (double)(heap.uordblks + heap.hblkhd);
}

static void print_tally (const char *title, const tally_t *tally, double seconds)
{
    printf ("%-24s %10.1f %10.1f %10.2f", title, tally->messages / seconds,
            tally->bytes / seconds / 1e3, 1e3 * tally->cpu_s / seconds);
}

void load_print (simulator_t *sim, const char *title, unsigned first, unsigned end, bool details)
{
    const double seconds = (double)(simulator_now (sim) - watch.since_ns) / 1e9;
    unsigned busiest = first;
    for (unsigned node = first; node < end; node++)
        if (!simulator_is_up (sim, busiest) ||
            (simulator_is_up (sim, node) &&
             watch.loads[node].all.cpu_s > watch.loads[busiest].all.cpu_s))
            busiest = node;
    const load_t *load = &watch.loads[busiest];
    const double before = count_memory ();
    simulator_watch (sim, NULL, NULL);
    simulator_crash (sim, busiest);
    print_tally (title, &load->all, seconds);
    printf (" %10.2f\n", (before - count_memory ()) / 1e6);
    for (size_t i = 0; details && i < load->parts.count; i++) {
        printf ("  ");
        print_tally (load->parts.items[i].name, &load->parts.items[i], seconds);
        putchar ('\n');
    }
}
