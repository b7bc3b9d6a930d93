/*  torchrun_check - the I/O actor that finds ranks with launch: torchrun that cannot connect */
#include "actors/agent/torchrun_check.h"

#include "transport/connect/host_port.h"
#include "transport/connect/url.h"
#include "transport/origin.h"

#include <stdio.h>
#include <string.h>

/* clang-format off */
#define RECORD_SELF torchrun_faults_t
RECORD_DEFINE (torchrun_faults, 0, 0, "Connections of ranks that are missing.", TORCHRUN_FAULTS)
#undef RECORD_SELF
/* clang-format on */

enum {
    CHECK_MS = 2000,
    PAUSE_MS = 15000, /* between two attempts of a program */
    ALONE_MS = 60000,
    EPHEMERAL_PORT_MIN = 32768 /* gloo and NCCL listen on ports that the kernel chooses */
};

/*  A run of a job on this worker. */
typedef struct {
    char job_id[64];
    uint64_t port;                         /* of rank 0; each run has another one */
    int64_t listens_ns;                    /* since when rank 0 listens here; 0: it does not */
    bool has_met;                          /* all ranks have connected to it */
    char target[HOST_PORT_TEXT_SIZE + 16]; /* what did not answer, as in missing_path.failures */
    record_key_t node;                     /* its worker */
    char name[64];
    int64_t first_ns, last_ns; /* when that was seen; 0: never */
    bool is_current;
} run_t;

typedef struct {
    void (*read) (tcp_table_t *table);
    message_t *assignment; /* retained; or NULL */
    ARRAY (run_t) runs;
    bool has_faults; /* as the agent knows */
} check_t;

/*  ---- connections without an answer ----------------------------------------------------- */

static bool is_address (const char *host, const uint8_t address[16])
{
    uint8_t bytes[16];
    return host_port_address (host, bytes) && !memcmp (bytes, address, sizeof (bytes));
}

/*  Returns true if a socket leads to this worker, and not to its lane or its door. */
static bool leads_to (const tcp_socket_t *socket, const group_host_t *host, host_port_t *ret_server)
{
    if (socket->remote_port < EPHEMERAL_PORT_MIN || socket->remote_port == host->door)
        return false;
    for (size_t i = 0; i < host->addresses.count; i++)
        if (url_parse_server (host->addresses.items[i], ret_server) &&
            is_address (ret_server->host, socket->remote))
            return ret_server->port != socket->remote_port;
    return false;
}

static void find_unanswered (run_t *run, context_t *ctx, const task_order_t *order,
                             const group_view_t *view, const tcp_socket_t *socket)
{
    for (size_t i = 0; i < view->hosts.count; i++) {
        const group_host_t *host = &view->hosts.items[i];
        char text[HOST_PORT_TEXT_SIZE];
        host_port_t server;
        bool to_first = socket->remote_port == run->port && view->members.count &&
                        record_key_equal (&host->node, &view->members.items[0].node);
        if (record_key_equal (&host->node, context_node (ctx)) ||
            !(to_first || leads_to (socket, host, &server)))
            continue;
        (void)snprintf (run->target, sizeof (run->target), "%s: no answer",
                        host_port_text (to_first ? order->place.address : server.host,
                                        socket->remote_port, text));
        (void)snprintf (run->name, sizeof (run->name), "%s", host->name ? host->name : "");
        run->node = host->node;
        run->last_ns = context_now (ctx);
        run->first_ns = run->first_ns ? run->first_ns : run->last_ns;
        return;
    }
}

/*  ---- rank 0 ---------------------------------------------------------------------------- */

/*  Returns true if the workers of a job have public addresses, and no two have the same. Private
    ones say nothing: two homes may have the same. */
static bool has_several_machines (const group_view_t *view)
{
    size_t with_public = 0;
    ARRAY (origin_t) seen = {0};
    bool shared = false;
    for (const group_host_t *host = view->hosts.items; host < view->hosts.items + view->hosts.count;
         host++) {
        size_t before = seen.count;
        for (size_t i = 0; i < host->addresses.count; i++) {
            host_port_t server;
            origin_t origin;
            if (!url_parse_server (host->addresses.items[i], &server) ||
                !origin_of_host (server.host, &origin) ||
                origin_is_private (&origin))
                continue;
            for (size_t k = 0; k < before; k++)
                shared |= !memcmp (seen.items[k].address, origin.address, sizeof (origin.address));
            *array_add (&seen) = origin;
        }
        with_public += seen.count > before;
    }
    array_free (&seen);
    return with_public > 1 && !shared;
}

/*  Each rank connects to rank 0 at least once, with PyTorch 1.13 twice. Workers on one machine have one
    address. */
static void count_arrivals (run_t *run, int64_t now_ns, const task_order_t *order, bool is_spread,
                            const tcp_table_t *table)
{
    uint64_t all = 0, foreign = 0;
    bool listens = false;
    for (size_t i = 0; i < table->count; i++) {
        const tcp_socket_t *socket = &table->items[i];
        if (socket->local_port != run->port)
            continue;
        listens |= socket->state == TCP_LISTEN;
        if (socket->state == TCP_LISTEN || socket->state == TCP_SYN_RECV)
            continue;
        all++;
        foreign += memcmp (socket->local, socket->remote, sizeof (socket->local)) != 0;
    }
    run->has_met |= (all >= order->world && (foreign || !is_spread)) ||
                    foreign >= order->world - order->place.local_world;
    if (!listens || run->has_met)
        run->listens_ns = 0;
    else if (!run->listens_ns)
        run->listens_ns = now_ns;
}

/*  ---- the actor ------------------------------------------------------------------------- */

static run_t *find_or_add_run (check_t *self, const task_order_t *order)
{
    for (size_t i = 0; i < self->runs.count; i++)
        if (self->runs.items[i].port == order->place.port &&
            !strcmp (self->runs.items[i].job_id, order->job_id))
            return &self->runs.items[i];
    run_t *run = array_add (&self->runs);
    *run = (run_t){.port = order->place.port};
    (void)snprintf (run->job_id, sizeof (run->job_id), "%s", order->job_id);
    return run;
}

static void check_run (check_t *self, context_t *ctx, const task_order_t *order,
                       const tcp_table_t *table)
{
    const assignment_t *assignment = self->assignment->body;
    int64_t now_ns = context_now (ctx);
    run_t *run = find_or_add_run (self, order);
    bool is_spread = false;
    run->is_current = true;
    if (now_ns - run->last_ns > MS_TO_NS (PAUSE_MS))
        run->first_ns = 0;
    for (size_t g = 0; g < assignment->groups.count; g++) {
        const group_view_t *view = &assignment->groups.items[g];
        if (!order->rank && !run->has_met && !strcmp (view->job_id, run->job_id))
            is_spread = has_several_machines (view);
        for (size_t i = 0; !strcmp (view->job_id, run->job_id) && i < table->count; i++)
            if (table->items[i].state == TCP_SYN_SENT)
                find_unanswered (run, ctx, order, view, &table->items[i]);
    }
    if (order->rank)
        return;
    count_arrivals (run, now_ns, order, is_spread, table);
    if (!run->first_ns)
        (void)host_port_text (order->place.address, (uint16_t)run->port, run->target);
}

static void send_faults (check_t *self, context_t *ctx)
{
    missing_path_t paths[MISSING_PATHS_MAX];
    size_t count = 0;
    for (size_t i = 0; i < self->runs.count && count < MISSING_PATHS_MAX; i++) {
        const run_t *run = &self->runs.items[i];
        missing_path_t path = {.name = "", .failures = run->target, .job_id = run->job_id};
        if (run->first_ns && run->last_ns > run->first_ns) {
            path.node = run->node;
            path.name = run->name;
            path.down_ms = (uint64_t)NS_TO_MS (run->last_ns - run->first_ns);
        } else if (run->listens_ns && !run->first_ns &&
                   context_now (ctx) - run->listens_ns >= MS_TO_NS (ALONE_MS))
            path.down_ms = (uint64_t)NS_TO_MS (context_now (ctx) - run->listens_ns);
        else
            continue;
        paths[count++] = path;
    }
    address_t agent = address_local ("agent", 0);
    if (count || self->has_faults)
        context_send (ctx, &agent, &torchrun_faults_record,
                      &(torchrun_faults_t){.paths = {paths, count}});
    self->has_faults = count > 0;
}

static void check_timer (void *state, context_t *ctx, uint64_t id, uint64_t data)
{
    check_t *self = state;
    const assignment_t *assignment = self->assignment ? self->assignment->body : NULL;
    tcp_table_t table = {.items = NULL};
    (void)id;
    (void)data;
    for (size_t i = 0; assignment && i < assignment->tasks.count; i++) {
        const task_order_t *order = &assignment->tasks.items[i];
        if (order->place.group_world < 2 || order->place.local_rank || order->stop || order->hold)
            continue;
        if (!table.count)
            self->read (&table);
        check_run (self, ctx, order, &table);
    }
    array_free (&table);
    for (size_t i = self->runs.count; i > 0; i--)
        if (self->runs.items[i - 1].is_current)
            self->runs.items[i - 1].is_current = false;
        else
            array_remove_unordered (&self->runs, i - 1);
    send_faults (self, ctx);
    context_after (ctx, MS_TO_NS (CHECK_MS), 0);
}

static void check_receive (void *state, context_t *ctx, const message_t *message)
{
    check_t *self = state;
    (void)ctx;
    if (message->role != ROLE_LOCAL || !message_body (message, assignment))
        return;
    message_release (&self->assignment);
    self->assignment = message_retain ((message_t *)message);
}

static int check_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    check_t *self = state;
    (void)error;
    self->read = args ? ((const torchrun_check_args_t *)args)->read : tcp_table_read;
    context_after (ctx, MS_TO_NS (CHECK_MS), 0);
    return 0;
}

static void check_stop (void *state, context_t *ctx)
{
    check_t *self = state;
    (void)ctx;
    message_release (&self->assignment);
    array_free (&self->runs);
}

const behaviour_t torchrun_check_behaviour = {
    .name = "torchrun",
    .state_size = sizeof (check_t),
    .start = check_start,
    .receive = check_receive,
    .timer = check_timer,
    .stop = check_stop,
};
