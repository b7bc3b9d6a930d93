#include "tests/simulation/training/shell.h"

#include "bindings/c/group_private.h"
#include "runtime/simulator/simulator_private.h"

#include <assert.h>
#include <errno.h>

#define SECOND_NS MS_TO_NS (1000)
/*  Declares virtual_NAME, which the linker uses for NAME. */
#define REPLACES(name) extern __typeof__ (name) virtual_##name __asm__ ("__wrap_" #name)

REPLACES (clock_gettime);
REPLACES (pthread_cond_wait);
REPLACES (pthread_cond_timedwait);
REPLACES (pthread_cond_broadcast);
REPLACES (log_new);
REPLACES (runtime_new);
REPLACES (runtime_destroy);
REPLACES (runtime_route);
REPLACES (runtime_send);
REPLACES (runtime_call);
REPLACES (host_new);
REPLACES (zactor_destroy);
REPLACES (link_behaviour);

/*  A thread that waits for a condition variable or for a reply. */
typedef struct {
    uint64_t key;
    bool is_woken;
    message_t *reply;
} waiter_t;

static ARRAY (waiter_t *) waiters;
static group_process_t processes[WORLD_NODES_MAX];
static unsigned current;

void shell_enter (unsigned node)
{
    memcpy (&processes[current], &group_process, sizeof (group_process));
    memcpy (&group_process, &processes[node], sizeof (group_process));
    current = node;
}

static unsigned find_running_node (void)
{
    return world.sim->running ? world.sim->running->node : current;
}

/*  ---- time and waits ------------------------------------------------------------------------- */

/*  libnexus uses CLOCK_MONOTONIC only for the ends of its waits. */
int virtual_clock_gettime (clockid_t clock, struct timespec *time)
{
    const int64_t ns = clock == CLOCK_MONOTONIC ? simulator_now (world.sim)
                                                : sim_node_now (world.sim, find_running_node ());
    *time = (struct timespec){ns / SECOND_NS, ns % SECOND_NS};
    return 0;
}

static waiter_t await (uint64_t key, int64_t until_ns)
{
    waiter_t waiter = {.key = key};
    *array_add (&waiters) = &waiter;
    world.block (&waiter.is_woken, until_ns);
    for (size_t i = waiters.count; i-- > 0;)
        if (waiters.items[i] == &waiter)
            array_remove (&waiters, i);
    return waiter;
}

static void wake (uint64_t key, message_t *reply)
{
    for (size_t i = 0; i < waiters.count; i++) {
        waiter_t *waiter = waiters.items[i];
        if (waiter->key != key)
            continue;
        waiter->is_woken = world.has_news = true;
        waiter->reply = reply ? message_retain (reply) : NULL;
    }
}

int virtual_pthread_cond_timedwait (pthread_cond_t *condition, pthread_mutex_t *lock,
                                    const struct timespec *until)
{
    pthread_mutex_unlock (lock);
    const waiter_t waiter = await ((uintptr_t)condition, until->tv_sec * SECOND_NS + until->tv_nsec);
    pthread_mutex_lock (lock);
    return waiter.is_woken ? 0 : ETIMEDOUT;
}

int virtual_pthread_cond_wait (pthread_cond_t *condition, pthread_mutex_t *lock)
{
    return virtual_pthread_cond_timedwait (condition, lock, &(struct timespec){.tv_sec = INT32_MAX});
}

int virtual_pthread_cond_broadcast (pthread_cond_t *condition)
{
    wake ((uintptr_t)condition, NULL);
    return 0;
}

message_t *shell_ask (unsigned node, const address_t *to, const record_t *kind, const void *body,
                      int64_t timeout_ms)
{
    static uint64_t calls;
    const address_t from = address_local ("call", ++calls);
    message_t *request = message_new (kind, body, NULL, to, &from);
    request->flags = MESSAGE_REQUEST;
    request->correlation = calls;
    simulator_inject (world.sim, node, ROLE_LOCAL, &request);
    return await (calls, simulator_now (world.sim) + MS_TO_NS (timeout_ms)).reply;
}

bool shell_take_reply (void *context, unsigned node, message_t *message)
{
    (void)context, (void)node;
    if (strcmp (message->to.actor, "call") != 0)
        return false;
    wake (message->correlation, message);
    return true;
}

/*  ---- the runtime ---------------------------------------------------------------------------- */

runtime_t *virtual_runtime_new (const runtime_config_t *config, nexus_error_t *error)
{
    (void)config, (void)error;
    return (runtime_t *)&world; /* nothing looks into it */
}

void virtual_runtime_destroy (runtime_t **self_p)
{
    *self_p = NULL;
    simulator_crash (world.sim, current);
}

void virtual_runtime_route (runtime_t *self, bool data_plane, const char *actor)
{
    (void)self, (void)data_plane, (void)actor;
}

void virtual_runtime_send (runtime_t *self, message_t **message_p)
{
    (void)self;
    simulator_inject (world.sim, current, ROLE_LOCAL, message_p);
}

message_t *virtual_runtime_call (runtime_t *self, const address_t *to, const record_t *kind,
                                 const void *body, int64_t timeout_ms, nexus_error_t *error)
{
    (void)self;
    message_t *reply = shell_ask (current, to, kind, body, timeout_ms);
    assert (reply);
    const failure_t *failure = message_body (reply, failure);
    if (failure) {
        nexus_error_set (error, (nexus_code_t)failure->code, "%s", failure->text);
        message_release (&reply);
    }
    return reply;
}

zactor_t *virtual_host_new (runtime_t *runtime, const child_t *child, nexus_error_t *error)
{
    return simulator_spawn (world.sim, current, child, error) < 0 ? NULL : (zactor_t *)runtime;
}

/*  The actors end with their runtime. */
void virtual_zactor_destroy (zactor_t **self_p)
{
    *self_p = NULL;
}

static void post_line (void *context, log_level_t level, const char *actor, const char *text,
                       const log_field_t *fields, size_t count)
{
    (void)context, (void)level, (void)actor;
    json_t *line = json_pack ("{ss}", "text", text);
    for (size_t i = 0; i < count; i++)
        if (fields[i].type == LOG_FIELD_TEXT)
            json_object_set_new (line, fields[i].key, json_string (fields[i].text));
    world_post (find_running_node (), "log", line);
}

log_t *virtual_log_new (int fd, bool json, log_level_t level, const char *node)
{
    extern __typeof__ (log_new) real_log_new __asm__ ("__real_log_new");
    const bool is_for_sink = fd < 0;
    return is_for_sink ? real_log_new (fd, json, level, node) : log_new_sink (level, post_line, NULL);
}

/*  ---- links: the simulator connects all nodes, so they only tell their rate ------------------- */

static link_load_t find_load (void)
{
    const uint64_t rate = world.machines[world.worker_of[find_running_node ()]].bytes_per_s;
    return (link_load_t){.bytes_per_s = rate, .sent = rate};
}

static void tell_load (void *state, context_t *ctx, uint64_t timer, uint64_t data)
{
    (void)state, (void)timer, (void)data;
    const address_t contributor = address_local ("contributor", 0);
    const link_load_t load = find_load ();
    context_send (ctx, &contributor, &link_load_record, &load);
    context_after (ctx, 5 * SECOND_NS, 0);
}

static void link_receive (void *state, context_t *ctx, const message_t *message)
{
    (void)state;
    const link_load_t load = find_load ();
    if (message_body (message, link_subscribe) && load.bytes_per_s)
        context_after (ctx, 5 * SECOND_NS, 0);
    if (message_body (message, link_measure))
        context_reply (ctx, message, &link_load_record, &load);
    else
        context_reply (ctx, message, &done_record, &(done_t){0});
}

const behaviour_t virtual_link_behaviour = {
    .name = "link", .state_size = 1, .receive = link_receive, .timer = tell_load};
