#include "tests/simulation/training/world.h"

#include "actors/aggregator/aggregator.h"
#include "actors/chunks/worker/group_plan.h"
#include "actors/collective/p2p/forwarder.h"
#include "actors/protocol/messages/part_save.h"
#include "tests/simulation/training/shell.h"

#include <assert.h>
#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

world_t world;

static void require (bool holds, const char *text)
{
    if (holds)
        return;
    (void)fprintf (stderr, "%s\n", text);
    abort ();
}

/*  ---- records as JSON ------------------------------------------------------------------------ */

/*  Takes over the value. */
static const char *to_text (json_t *value)
{
    static char *text;
    free (text);
    text = json_dumps (value, JSON_COMPACT);
    json_decref (value);
    return text;
}

static const void *from_text (const record_t *kind, const char *text, arena_t *arena)
{
    json_t *json = json_loads (text, 0, NULL);
    void *body = arena_alloc (arena, kind->size);
    record_faults_t faults = {0};
    if (record_from_json (kind, json, RECORD_ALLOW_READONLY, arena, body, &faults) < 0)
        require (false, record_faults_text (&faults, kind->name, arena));
    json_decref (json);
    return body;
}

void world_post (unsigned node, const char *kind, json_t *body)
{
    world.mail = world.mail ? world.mail : json_array ();
    json_array_append_new (world.mail, json_pack ("[iso]", (int)node, kind, body));
    world.has_news = true;
}

const char *world_take_mail (void)
{
    json_t *mail = world.mail;
    world.mail = NULL;
    return mail ? to_text (mail) : NULL;
}

void world_tell (unsigned node, const char *actor, const char *kind, const char *json)
{
    static const record_t *const kinds[] = {&group_view_record, &shard_orders_record,
                                            &task_stop_record};
    const unsigned worker = world.worker_of[node];
    const address_t to = address_local (actor, 0);
    const address_t from = worker == node
                               ? address_local ("agent", 0)
                               : address_remote (simulator_key (world.sim, worker), "agent", 0);
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    message_t *message = NULL;
    for (size_t i = 0; i < sizeof (kinds) / sizeof (kinds[0]); i++)
        if (!strcmp (kinds[i]->name, kind))
            message = message_new (kinds[i], from_text (kinds[i], json, &arena), NULL, &to, &from);
    assert (message);
    simulator_inject (world.sim, node, ROLE_WORKER, &message);
    arena_reset (&arena);
}

/*  ---- nodes ---------------------------------------------------------------------------------- */

static unsigned node_of (const record_key_t *key)
{
    return key->bytes[1];
}

static unsigned add_node (role_t role, unsigned worker)
{
    char name[16];
    const unsigned node = world.nodes++;
    assert (node < WORLD_NODES_MAX);
    world.worker_of[node] = worker;
    snprintf (name, sizeof (name), "%c%u", role == ROLE_WORKER ? 'w' : 'r', node);
    return simulator_add_node (
        world.sim, &(simulator_node_t){name, {{1, (uint8_t)node}}, role, .site = worker + 1});
}

/*  Python plays the agent. */
static void agent_receive (void *state, context_t *ctx, const message_t *message)
{
    (void)state;
    const task_metrics_t *metrics = message_body (message, task_metrics);
    const unsigned from =
        node_of (message->role == ROLE_LOCAL ? context_node (ctx) : &message->from.node);
    if (metrics)
        world_post (from, "trained", record_to_json (&trained_record, &metrics->trained, 0));
    else if (message_body (message, task_join) || message_body (message, shard_states))
        world_post (from, message->kind->name, record_to_json (message->kind, message->body, 0));
    context_reply (ctx, message, &done_record, &(done_t){0});
}

unsigned world_add_worker (uint64_t bytes_per_s, int64_t delay_ns)
{
    static const behaviour_t agent = {.name = "agent", .state_size = 1, .receive = agent_receive};
    static const aggregator_args_t aggregator = {.forwarder = FORWARDER_ACTOR, .threads_max = 1};
    static const forwarder_args_t forwarder = {0};
    const child_t actors[] = {{&agent, "agent"},
                              {&forwarder_behaviour, FORWARDER_ACTOR, .args = &forwarder},
                              {&aggregator_behaviour, "aggregator", .args = &aggregator}};
    const unsigned node = add_node (ROLE_WORKER, world.nodes);
    nexus_error_t error = {0};
    world.machines[node] = (world_machine_t){bytes_per_s, delay_ns};
    for (size_t i = 0; i < sizeof (actors) / sizeof (actors[0]); i++)
        require (simulator_spawn (world.sim, node, &actors[i], &error) == 0, error.text);
    return node;
}

unsigned world_add_rank (unsigned worker)
{
    return add_node (ROLE_TASK, worker);
}

void world_crash (unsigned node)
{
    simulator_crash (world.sim, node);
}

void world_pause (unsigned node, bool is_paused)
{
    (is_paused ? simulator_pause : simulator_resume) (world.sim, node);
}

/*  ---- links ---------------------------------------------------------------------------------- */

static int64_t latest (int64_t a_ns, int64_t b_ns)
{
    return a_ns > b_ns ? a_ns : b_ns;
}

void world_cut (unsigned worker, int64_t until_ns)
{
    world.machines[worker].cut_until_ns = until_ns;
}

/*  Tensors share the uplink of their machine. Other messages wait only for those on their connection. */
static void delay_message (simulator_t *sim, void *context, unsigned node, bool received,
                           const message_t *message)
{
    (void)context;
    if (received || record_key_is_zero (&message->to.node))
        return;
    const unsigned peer = node_of (&message->to.node);
    world_machine_t *from = &world.machines[world.worker_of[node]];
    const world_machine_t *to = &world.machines[world.worker_of[peer]];
    if (from == to)
        return;
    int64_t sent_ns = latest (simulator_now (sim), from->cut_until_ns);
    if (message->payload && from->bytes_per_s) {
        sent_ns = latest (sent_ns, from->busy_until_ns);
        sent_ns += MS_TO_NS (1000 * message->payload->size / from->bytes_per_s);
        from->busy_until_ns = sent_ns;
    }
    const int64_t arrival_ns = latest (sent_ns, to->cut_until_ns) + from->delay_ns + to->delay_ns;
    simulator_clog (sim, node, peer, arrival_ns - simulator_now (sim));
}

/*  ---- running -------------------------------------------------------------------------------- */

void world_start (uint64_t seed, world_block_fn *block, bool traces)
{
    static const simulator_outside_t outside = {.message = shell_take_reply};
    world = (world_t){.sim = simulator_new (seed, simulator_profile ("calm")), .block = block};
    simulator_set (world.sim, SIMULATOR_QUEUE, 1e6);
    simulator_set (world.sim, SIMULATOR_SHUFFLE, 0.2);
    simulator_set_outside (world.sim, &outside, NULL);
    simulator_watch (world.sim, delay_message, NULL);
    simulator_trace (world.sim, traces ? stderr : NULL);
}

static bool has_news (simulator_t *sim, void *context)
{
    (void)sim, (void)context;
    return world.has_news;
}

int64_t world_run (int64_t until_ns)
{
    const simulator_result_t result =
        simulator_run (world.sim, until_ns - simulator_now (world.sim), 0, has_news, NULL);
    require (result != SIMULATOR_FAILED, simulator_error (world.sim));
    world.has_news = false;
    return simulator_now (world.sim);
}

/*  ---- checkpoints ---------------------------------------------------------------------------- */

const char *world_plan_copy (const char *dir, const char *path, bool is_last, bool has_failed)
{
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    const int fd = open (path, O_RDONLY | O_CLOEXEC);
    const bundle_file_t file = {.path = path, .size = (uint64_t)lseek (fd, 0, SEEK_END)};
    const save_look_t look = {.dir = dir,
                              .ended = is_last || has_failed,
                              .is_last = is_last,
                              .has_failed = has_failed,
                              .arena = &arena};
    const group_plan_t plan = group_plan_make (&look, &file, fd);
    close (fd);
    json_t *stored = json_array ();
    for (size_t i = 0; i < plan.base.count; i++)
        json_array_append_new (stored, json_integer ((json_int_t)plan.base.parts[i].stored));
    arena_reset (&arena);
    return to_text (json_pack ("{sosbsIsI}", "stored", stored, "has_newer_base",
                               plan.source == BASE_NEWER, "progress",
                               (json_int_t)plan.newer.progress, "step", (json_int_t)plan.base.step));
}

const char *world_read_chunk (unsigned worker, const char *job_id, uint64_t shard, const char *json)
{
    const address_t to = address_local ("shard", shard_instance (job_id, shard));
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    const void *request = from_text (&part_chunk_get_record, json, &arena);
    message_t *reply = shell_ask (worker, &to, &part_chunk_get_record, request, 1000);
    const part_chunk_t *chunk = reply ? message_body (reply, part_chunk) : NULL;
    const char *text = chunk ? to_text (record_to_json (&part_chunk_record, chunk, 0)) : NULL;
    message_release (&reply);
    arena_reset (&arena);
    return text;
}
