#include "actors/agent/addresses.h"

#include "transport/origin.h"
#include "transport/own_address.h"
#include "transport/resolve.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* clang-format off */
#define RECORD_SELF lane_addresses_t
RECORD_DEFINE (lane_addresses, 333, 0, "The addresses of this worker.", LANE_ADDRESSES)
#undef RECORD_SELF
/* clang-format on */

enum {
    INTERFACES_MAX = 64,
    SETTLE_MS = 200, /* changes come in bursts */
    LOOK_MS = 10000  /* for machines that report none */
};

/*  ---- the list --------------------------------------------------------------------- */

/*  libzmq reports an IPv4 address as ::ffff:a.b.c.d, which a machine without IPv6 cannot dial. */
static const char *endpoint_of (const char *host, uint64_t port, arena_t *arena)
{
    origin_t origin;
    char plain[ORIGIN_TEXT_MAX];
    if (origin_of_host (host, &origin))
        host = origin_host (&origin, plain);
    return arena_printf (arena, strchr (host, ':') ? "tcp://[%s]:%u" : "tcp://%s:%u", host,
                         (unsigned)port);
}

static bool contains (const char *const *items, size_t count, const char *text)
{
    for (size_t i = 0; i < count; i++)
        if (strcmp (items[i], text) == 0)
            return true;
    return false;
}

static void add (record_strings_t *list, const char *endpoint, size_t max, arena_t *arena)
{
    if (!*endpoint || list->count >= max || contains (list->items, list->count, endpoint))
        return;
    const char **items = arena_alloc (arena, (list->count + 1) * sizeof *items);
    for (size_t i = 0; i < list->count; i++)
        items[i] = list->items[i];
    items[list->count++] = endpoint;
    list->items = items;
}

static bool is_loopback (const char *host)
{
    origin_t origin;
    return origin_of_host (host, &origin) && origin_is_local (&origin);
}

/*  The address towards the masters stays the first one as long as the machine has it. */
static const char *main_address (const char *toward, const char *const *interfaces, size_t count)
{
    return !count || is_loopback (toward) || contains (interfaces, count, toward) ? toward
                                                                                  : interfaces[0];
}

lane_addresses_t addresses_list (const addresses_args_t *args, const char *const *interfaces,
                                 size_t count, arena_t *arena)
{
    const size_t max = PATH_ADDRESSES_MAX - 1;
    const char *first = main_address (args->toward, interfaces, count);
    lane_addresses_t list = {.address = first};
    char host[256], port[16];
    if (resolve_split (args->bound, host, port) != -1) {
        uint64_t number = strtoul (port, NULL, 10);
        bool everywhere = resolve_is_wildcard (args->bound);
        list.port = is_loopback (host) ? 0 : number;
        add (&list.endpoints, args->advertise, max, arena);
        const char *own = !everywhere ? host : *first ? first : "127.0.0.1";
        add (&list.endpoints, endpoint_of (own, number, arena), max, arena);
        for (size_t i = 0; everywhere && i < count; i++)
            add (&list.endpoints, endpoint_of (interfaces[i], number, arena), max, arena);
    }
    if (*args->address)
        list.address = args->address;
    else if (list.endpoints.count && resolve_split (list.endpoints.items[0], host, port) != -1)
        list.address = arena_strdup (arena, host);
    return list;
}

void addresses_add_seen (record_strings_t *endpoints, const char *seen, uint64_t port,
                         arena_t *arena)
{
    origin_t origin;
    if (port && seen && origin_of_host (seen, &origin) && !origin_is_local (&origin))
        add (endpoints, endpoint_of (seen, port, arena), PATH_ADDRESSES_MAX, arena);
}

lane_addresses_t addresses_find (const addresses_args_t *args, arena_t *arena)
{
    const char *interfaces[INTERFACES_MAX];
    size_t count = own_address_list (interfaces, INTERFACES_MAX, arena);
    return addresses_list (args, interfaces, count, arena);
}

/*  ---- the actor ---------------------------------------------------------------------- */

typedef struct {
    const addresses_args_t *args;
    int watch; /* -1: the kernel reports no changes */
    uint64_t timer;
} addresses_t;

static void addresses_timer (void *state, context_t *ctx, uint64_t timer, uint64_t data)
{
    (void)timer, (void)data;
    addresses_t *self = state;
    address_t agent = address_local ("agent", 0);
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    lane_addresses_t list = addresses_find (self->args, &arena);
    context_send (ctx, &agent, &lane_addresses_record, &list);
    arena_reset (&arena);
    self->timer = context_after (ctx, MS_TO_NS (LOOK_MS), 0);
}

static void changed (void *state, context_t *ctx, void *socket, int fd, short events)
{
    (void)socket, (void)events;
    addresses_t *self = state;
    own_address_drain (fd);
    context_cancel (ctx, self->timer);
    self->timer = context_after (ctx, MS_TO_NS (SETTLE_MS), 0);
}

static int addresses_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    (void)error;
    addresses_t *self = state;
    self->args = args;
    self->watch = own_address_watch ();
    if (self->watch != -1)
        context_poll (ctx, NULL, self->watch, POLLIN, changed);
    self->timer = context_after (ctx, 0, 0);
    return 0;
}

static void addresses_receive (void *state, context_t *ctx, const message_t *message)
{
    (void)state, (void)ctx, (void)message;
}

static void addresses_stop (void *state, context_t *ctx)
{
    addresses_t *self = state;
    if (self->watch == -1)
        return;
    context_poll (ctx, NULL, self->watch, 0, NULL);
    close (self->watch);
}

const behaviour_t addresses_behaviour = {
    .name = "addresses",
    .state_size = sizeof (addresses_t),
    .start = addresses_start,
    .receive = addresses_receive,
    .timer = addresses_timer,
    .stop = addresses_stop,
};
