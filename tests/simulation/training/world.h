/*  world - the nodes of a simulated training, and the links between their machines

    A worker runs the real aggregator and forwarder. A rank runs the real libnexus (shell.c). world.py
    calls the exported functions, from one thread at a time. A process has one world.
*/
#pragma once

#include "runtime/simulator/simulator.h"

#include <jansson.h>

#define WORLD_EXPORT __attribute__ ((visibility ("default")))

enum { WORLD_NODES_MAX = 64 };

/*  Lets other threads run, until the flag is set or the time of the simulator has come. */
typedef void (world_block_fn) (const bool *flag, int64_t until_ns);

typedef struct {
    uint64_t bytes_per_s; /* of its uplink; 0: no limit */
    int64_t delay_ns;
    int64_t busy_until_ns, cut_until_ns;
} world_machine_t;

typedef struct {
    simulator_t *sim;
    world_block_fn *block;
    bool has_news; /* for Python: a thread can go on, or there is mail */
    json_t *mail;
    unsigned nodes;
    unsigned worker_of[WORLD_NODES_MAX];
    world_machine_t machines[WORLD_NODES_MAX]; /* by the node of their worker */
} world_t;
extern world_t world;

/*  Adds to the mail, and takes over the body. */
void world_post (unsigned node, const char *kind, json_t *body);

WORLD_EXPORT void world_start (uint64_t seed, world_block_fn *block, bool traces);
/*  Runs the actors until that time, or until there is news. Returns the time. */
WORLD_EXPORT int64_t world_run (int64_t until_ns);
/*  Returns a list of [node, kind, body] in JSON, or NULL. Each text is valid until the next call. */
WORLD_EXPORT const char *world_take_mail (void);

/*  These return the new node. The bytes of its key are 1, that number, and zeros. */
WORLD_EXPORT unsigned world_add_worker (uint64_t bytes_per_s, int64_t delay_ns);
WORLD_EXPORT unsigned world_add_rank (unsigned worker);
WORLD_EXPORT void world_crash (unsigned node);
WORLD_EXPORT void world_pause (unsigned node, bool is_paused);
/*  Holds back all that leaves or enters a machine, as TCP does while a link is down. */
WORLD_EXPORT void world_cut (unsigned worker, int64_t until_ns);
/*  Delivers a message of the node's agent. */
WORLD_EXPORT void world_tell (unsigned node, const char *actor, const char *kind, const char *json);

/*  Returns in JSON how a worker copies this checkpoint of a rank (group_plan.h). */
WORLD_EXPORT const char *world_plan_copy (const char *dir, const char *path, bool is_last,
                                          bool has_failed);
/*  Sends a part_chunk_get to a shard, and waits. Returns the part_chunk in JSON, or NULL. */
WORLD_EXPORT const char *world_read_chunk (unsigned worker, const char *job_id, uint64_t shard,
                                           const char *json);
