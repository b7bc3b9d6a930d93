/*  links_world - gives the ranks of coordinator_world.h links with rates and queues

    Tensors are only sizes here. Each rank has a queue in each direction, and all share the link of the
    aggregators equally. The product's rule says whether an answer has changes or parameters. */
#pragma once

#include "actors/protocol/rules/kept_changes.h"
#include "coordinator_world.h"

#include <math.h>

/*  The pieces of a fragment are read at different times, so each has its own version, as chunks do. */
enum { PIECES = 4, CHUNK_BYTES = 1 << 20 };
/*  What a rank has on its way at most, as in contributor_merge.c. */
enum { MODEL_WINDOW_BYTES = 8 << 20, MERGE_WINDOW_BYTES = 256 << 20 };

typedef enum { UP, DOWN, DIRECTIONS } direction_t;

typedef struct {
    double model_bytes;              /* in float32 */
    double encoded_share;            /* of these bytes, in a push or a change */
    double rates[RANKS][DIRECTIONS]; /* bytes a second */
    double shard_rate;               /* of all aggregators, in each direction */
    bool is_in_order;                /* reports and directives do not overtake the queues */
} wiring_t;

typedef struct {
    size_t fragment, piece;
    double bytes; /* that have not arrived */
    bool is_model, has_begun;
} load_t;

typedef ARRAY (load_t) queue_t;

/*  The link of one process. */
typedef struct {
    queue_t queues[DIRECTIONS];
    uint64_t timeline;  /* of the model that travels, or has travelled */
    double model_bytes; /* of that, which have arrived */
    uint64_t versions[FRAGMENTS_MAX][PIECES];
    double pulled;      /* bytes before its first step */
    int64_t reading_ns; /* when it has begun to read; 0: not yet */
} home_t;

typedef struct {
    wiring_t wiring;
    home_t homes[PROCESSES_MAX];
    double given; /* bytes of models that founders have sent */
} network_t;

static home_t *home_of (const process_t *self)
{
    return &((network_t *)self->world->network)->homes[self->index];
}

static const wiring_t *wiring_of (const world_t *world)
{
    return &((network_t *)world->network)->wiring;
}

static double piece_bytes (const world_t *world)
{
    return wiring_of (world)->model_bytes / (double)(world->plan.fragments * PIECES);
}

/*  ---- what travels --------------------------------------------------------------------------- */

static void queue_push (process_t *self, size_t fragment)
{
    const double bytes = PIECES * piece_bytes (self->world) * wiring_of (self->world)->encoded_share;
    *array_add (&home_of (self)->queues[UP]) =
        (load_t){fragment, .bytes = self->flights[fragment].weight ? bytes : 0};
}

static void queue_answer (process_t *self, size_t fragment)
{
    home_t *home = home_of (self);
    const double plain = piece_bytes (self->world);
    const double encoded = plain * wiring_of (self->world)->encoded_share;
    const uint64_t version = self->world->shards[fragment].base.version;
    size_t kept = 0;
    double bytes = 0;
    for (uint64_t i = 0; i < least_of (version, 2 * KEPT_CHANGES_MAX); i++)
        kept = 1 + kept_changes_retain (kept, true, (size_t)plain, (size_t)encoded);
    for (size_t piece = 0; piece < PIECES; piece++) {
        const size_t changes = kept_changes_select (kept, home->versions[fragment][piece], version);
        bytes += changes == KEPT_CHANGES_LACKING ? plain : (double)changes * encoded;
        home->versions[fragment][piece] = version;
    }
    *array_add (&home->queues[DOWN]) = (load_t){fragment, .bytes = bytes};
}

static bool move_model (process_t *self, uint64_t timeline, bool gives)
{
    home_t *home = home_of (self);
    const world_t *world = self->world;
    if (home->timeline == timeline)
        return !home->queues[UP].count && !home->queues[DOWN].count;
    home->timeline = timeline;
    home->model_bytes = 0;
    home->queues[UP].count = home->queues[DOWN].count = 0;
    home->reading_ns = simulator_now (world->sim);
    memset (home->versions, 0, sizeof (home->versions));
    for (size_t piece = 0; piece < PIECES; piece++)
        for (size_t i = 0; i < world->plan.fragments; i++)
            *array_add (&home->queues[gives ? UP : DOWN]) =
                (load_t){i, piece, piece_bytes (world), .is_model = true};
    for (size_t i = 0; gives && i < world->plan.fragments; i++)
        self->bases[i] = world->shards[i].base;
    return false;
}

/*  ---- the links ------------------------------------------------------------------------------ */

static void begin_load (process_t *self, load_t *load, direction_t direction)
{
    const base_t *base = &self->world->shards[load->fragment].base;
    load->has_begun = true;
    if (!load->is_model || direction == UP)
        return;
    home_of (self)->versions[load->fragment][load->piece] = base->version;
    if (!load->piece)
        self->bases[load->fragment] = *base;
}

static void end_load (process_t *self, const load_t *load, direction_t direction)
{
    const int64_t now_ns = simulator_now (self->world->sim);
    flight_t *flight = &self->flights[load->fragment];
    if (load->is_model)
        return;
    flight->at_ns = now_ns;
    if (direction == UP && flight->phase == FLIGHT_PUSHING && reaches_shards (self))
        take_push (self, load->fragment, now_ns);
}

static void carry (process_t *self, direction_t direction, double bytes)
{
    network_t *network = self->world->network;
    home_t *home = home_of (self);
    queue_t *queue = &home->queues[direction];
    while (queue->count) {
        load_t *first = &queue->items[0];
        const double part = fmin (bytes, first->bytes);
        if (!first->has_begun)
            begin_load (self, first, direction);
        first->bytes -= part;
        bytes -= part;
        home->model_bytes += first->is_model ? part : 0;
        home->pulled += direction == DOWN && !self->has_stepped ? part : 0;
        network->given += direction == UP && first->is_model ? part : 0;
        if (first->bytes > 0)
            return;
        const load_t load = *first;
        array_remove (queue, 0);
        end_load (self, &load, direction);
    }
}

static void delay_messages (const process_t *self, direction_t direction, double rate)
{
    const queue_t *queue = &home_of (self)->queues[direction];
    double bytes = 0;
    if (!queue->count || !wiring_of (self->world)->is_in_order)
        return;
    for (size_t i = 0; i < queue->count; i++)
        bytes += queue->items[i].bytes;
    bytes = fmin (bytes, queue->items[0].is_model ? MODEL_WINDOW_BYTES : MERGE_WINDOW_BYTES);
    for (unsigned worker = 0; worker < WORKERS; worker++)
        simulator_clog (self->world->sim, direction == UP ? self->node : worker,
                        direction == UP ? worker : self->node, (int64_t)(1e9 * bytes / rate));
}

/*  The contributor sees only whole chunks. */
static void tell_progress (process_t *self)
{
    const home_t *home = home_of (self);
    bool moves = false;
    for (size_t i = 0; i < DIRECTIONS; i++)
        moves |= home->queues[i].count && home->queues[i].items[0].is_model;
    self->counters.transfer_total = moves ? (uint64_t)wiring_of (self->world)->model_bytes : 0;
    self->counters.transfer_done = (uint64_t)home->model_bytes / CHUNK_BYTES * CHUNK_BYTES;
}

static void advance_links (world_t *world, int64_t slice_ns)
{
    const wiring_t *wiring = wiring_of (world);
    for (direction_t direction = UP; direction < DIRECTIONS; direction++) {
        double users = 0;
        for (size_t rank = 0; rank < RANKS; rank++) {
            home_t *home = world->current[rank] ? home_of (world->current[rank]) : NULL;
            if (home && home->timeline != world->timeline) /* the shards refuse its calls */
                home->queues[direction].count = 0;
            users += home && home->queues[direction].count;
        }
        for (size_t rank = 0; users > 0 && rank < RANKS; rank++) {
            const double rate = fmin (wiring->rates[rank][direction], wiring->shard_rate / users);
            if (!world->current[rank])
                continue;
            carry (world->current[rank], direction, rate * (double)slice_ns / 1e9);
            delay_messages (world->current[rank], direction, rate);
        }
    }
    for (size_t rank = 0; rank < RANKS; rank++)
        if (world->current[rank])
            tell_progress (world->current[rank]);
}

/*  ---- the world ------------------------------------------------------------------------------ */

static world_t *new_wired_world (uint64_t seed, const plan_t *plan, const wiring_t *wiring)
{
    static const links_t links = {queue_push, queue_answer, move_model, advance_links};
    world_t *world = new_world (seed, plan);
    network_t *network = world->network = memory_new (sizeof (*network));
    network->wiring = *wiring;
    world->links = &links;
    return world;
}

static void free_wired_world (world_t *world)
{
    network_t *network = world->network;
    for (size_t i = 0; i < world->count; i++)
        for (size_t direction = 0; direction < DIRECTIONS; direction++)
            array_free (&network->homes[i].queues[direction]);
    free (network);
    free_world (world);
}
