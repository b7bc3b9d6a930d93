/*  planner - decides the next step of the autoscaler

    Pure: the stored fleet, the cluster and the commands of this process give the next fleet and
    actions. The caller stores that fleet, and only then acts. It may die at any point, and any
    action may fail: the next plan continues from what is stored.

    - The add command runs at most once for a name. If its result is unknown, the machine has the
      usual time to join.
    - A machine counts as its pool describes it until its worker has reported, and then as it is. If
      waiting jobs cannot use it after all, the pool pauses for these jobs, but serves others.
    - A machine leaves the fleet only after a remove command has succeeded.
    - Two commands for one machine never run together, if each one ends within command_timeout of
      now_ms.
    - A worker that answers is removed only when it is drained and idle. Aggregators of preempted
      jobs (parked.h) do not keep a machine from being drained, if other workers can take them.
*/
#pragma once

#include "actors/protocol/messages/api.h"
#include "actors/protocol/tables/api_sites.h"
#include "actors/protocol/messages/scaling.h"
#include "cli/autoscale/fleet.h"
#include "cli/autoscale/pools.h"
#include "cli/common/parked.h"
#include "runtime/array.h"

/*  Commands of one kind that run together, for each pool. */
enum { PLANNER_COMMANDS_MAX = 16 };

typedef enum {
    ACTION_ADD,    /* create a join token and start the add command */
    ACTION_REMOVE, /* start the remove command */
    ACTION_DRAIN,
    ACTION_UNDRAIN,
    ACTION_REVOKE /* nexus worker remove */
} action_kind_t;

typedef struct {
    action_kind_t kind;
    const char *machine;
    const machine_pool_t *pool;
} action_t;

/*  A command of this process. Pass it to each plan until one that saw its end is stored. */
typedef struct {
    char machine[32];
    action_kind_t kind;
    bool ended;
    char failure[200]; /* "": it runs, or has succeeded */
} pool_command_t;

typedef struct {
    const autoscale_file_t *file; /* has the pool of each machine of the fleet */
    fleet_t fleet;
    worker_list_t workers;
    const parked_t *parked; /* for each of the workers; NULL: none has parked aggregators */
    scaling_t scaling; /* read after workers: else a job that starts between both counts twice */
    site_list_t sites;
    event_list_t events; /* the newest of workers, if a machine is joining; read before workers */
    const pool_command_t *commands;
    size_t command_count;
    int64_t now_ms; /* since 1970 */
} planner_input_t;

typedef struct {
    fleet_t fleet;
    ARRAY (action_t) actions;
    ARRAY (const char *) changes; /* a line for the log: what has changed, and why */
    ARRAY (const char *)
    unserved; /* a line for each machine that is not added or not removed, and why */
} planner_output_t;

/*  Fills *output, which points into the input and the arena. The arena must have no limit. */
void planner_plan (const planner_input_t *input, arena_t *arena, planner_output_t *output);
void planner_output_free (planner_output_t *output);
