/*  planner - decides the next step of the autoscaler */
#include "cli/autoscale/planner.h"

#include "actors/scheduler/demand.h"
#include "actors/scheduler/resources.h"
#include "cli/autoscale/packing.h"

#include <inttypes.h>

enum { BACKOFF_MS_MIN = 10000, BACKOFF_MS_MAX = 600000, FAILURES_MAX = 100 };
enum { MOVE_MS = 600000 }; /* for parked aggregators to leave a drained machine */

/*  Sets of phases. */
enum {
    STARTING = 1 << MACHINE_ADDING | 1 << MACHINE_JOINING,
    STAYING = STARTING | 1 << MACHINE_RUNNING | 1 << MACHINE_LOST | 1 << MACHINE_RESUMING,
    EXISTING = STAYING | 1 << MACHINE_DRAINING | 1 << MACHINE_REMOVING
};

/*  A machine, and what the input says about it. */
typedef struct {
    machine_t machine;
    const machine_pool_t *pool;
    const worker_status_t *status; /* NULL: the cluster has no such worker */
    const idle_worker_t *idle;     /* NULL: it is not idle */
    parked_t parked;
    const pool_command_t *command;
    const bin_t *bin; /* NULL: it can take no work */
    bool finished;    /* it leaves the fleet */
} member_t;

typedef struct {
    const planner_input_t *input;
    planner_output_t *output;
    arena_t *arena;
    int64_t now_ms;
    member_t *members;
    size_t count;
    pool_backoff_t backoffs[POOLS_MAX]; /* in the order of the pools */
    pool_mismatch_t *mismatches;        /* has room for FLEET_MISMATCHES_MAX */
    size_t mismatch_count;
} planner_t;

static const worker_status_t *find_worker (const planner_t *self, const char *name)
{
    const worker_list_t *list = &self->input->workers;
    for (size_t i = 0; i < list->workers.count; i++)
        if (strcmp (list->workers.items[i].worker.name, name) == 0)
            return &list->workers.items[i];
    return NULL;
}

static bool has_work (const worker_status_t *status)
{
    return status->tasks || status->shards || status->keeps.count;
}

static member_t make_member (const planner_t *self, const machine_t *machine)
{
    const planner_input_t *input = self->input;
    const worker_status_t *status = find_worker (self, machine->name);
    member_t member = {
        .machine = *machine, .pool = pools_find (input->file, machine->pool), .status = status};
    if (status && input->parked && !status->keeps.count)
        member.parked = input->parked[status - input->workers.workers.items];
    bool empty = status && !has_work (status);
    for (size_t i = 0; empty && i < input->scaling.idle.count; i++)
        if (strcmp (input->scaling.idle.items[i].name, machine->name) == 0)
            member.idle = &input->scaling.idle.items[i];
    for (size_t i = 0; i < input->command_count; i++)
        if (strcmp (input->commands[i].machine, machine->name) == 0)
            member.command = &input->commands[i];
    return member;
}

static bool is_in (const member_t *member, unsigned phases)
{
    return phases >> member->machine.phase & 1;
}

static size_t count_in (const planner_t *self, const machine_pool_t *pool, unsigned phases)
{
    size_t count = 0;
    for (size_t i = 0; i < self->count; i++)
        count += self->members[i].pool == pool && is_in (&self->members[i], phases);
    return count;
}

/*  Returns whether the pool may start one more command of this kind. */
static bool may_start (const planner_t *self, const machine_pool_t *pool, action_kind_t kind)
{
    size_t count = 0;
    for (size_t i = 0; i < self->count; i++) {
        const pool_command_t *command = self->members[i].command;
        count +=
            self->members[i].pool == pool && command && command->kind == kind && !command->ended;
    }
    for (size_t i = 0; i < self->output->actions.count; i++)
        count += self->output->actions.items[i].pool == pool &&
                 self->output->actions.items[i].kind == kind;
    return count < PLANNER_COMMANDS_MAX;
}

static void act (planner_t *self, const member_t *member, action_kind_t kind)
{
    *array_add (&self->output->actions) = (action_t){kind, member->machine.name, member->pool};
}

static void note (planner_t *self, const member_t *member, const char *text)
{
    *array_add (&self->output->changes) =
        arena_printf (self->arena, "%s %s: %s", member->machine.name,
                      record_choice_name (&machine_phase_choices, member->machine.phase), text);
}

static void enter (planner_t *self, member_t *member, machine_phase_t phase, uint64_t wait_ms,
                   const char *why)
{
    member->machine.phase = (int)phase;
    member->machine.due_ms = wait_ms ? self->now_ms + (int64_t)wait_ms : 0;
    note (self, member, why);
}

static bool is_due (const planner_t *self, const member_t *member)
{
    return self->now_ms >= member->machine.due_ms;
}

/*  Counts a failure, and returns the time until the next attempt. */
static uint64_t back_off (uint64_t *failures)
{
    uint64_t wait_ms = (uint64_t)BACKOFF_MS_MIN << (*failures < 10 ? *failures : 10);
    *failures += *failures < FAILURES_MAX;
    return wait_ms < BACKOFF_MS_MAX ? wait_ms : BACKOFF_MS_MAX;
}

static pool_backoff_t *backoff_of (planner_t *self, const machine_pool_t *pool)
{
    return &self->backoffs[pool - self->input->file->pools.items];
}

/*  Counts a failure. Machines that fail together count once. Returns the seconds of the pause. */
static int64_t pause_pool (const planner_t *self, pool_backoff_t *backoff)
{
    if (self->now_ms >= backoff->until_ms)
        backoff->until_ms = self->now_ms + (int64_t)back_off (&backoff->failures);
    return (backoff->until_ms - self->now_ms + 999) / 1000;
}

/*  ---- machines that differ from the file ------------------------------------------------- */

static pool_backoff_t *find_mismatch (const planner_t *self, const machine_pool_t *pool,
                                      const demand_t *demand)
{
    for (size_t i = 0; i < self->mismatch_count; i++)
        if (!strcmp (self->mismatches[i].backoff.pool, pool->name) &&
            self->mismatches[i].demand == demand_hash (demand))
            return &self->mismatches[i].backoff;
    return NULL;
}

/*  Without room for another mismatch, returns the pause of the whole pool. */
static pool_backoff_t *upsert_mismatch (planner_t *self, const machine_pool_t *pool,
                                        const demand_t *demand)
{
    pool_backoff_t *found = find_mismatch (self, pool, demand);
    if (found || self->mismatch_count == FLEET_MISMATCHES_MAX)
        return found ? found : backoff_of (self, pool);
    pool_mismatch_t *mismatch = &self->mismatches[self->mismatch_count++];
    *mismatch = (pool_mismatch_t){.backoff.pool = pool->name, .demand = demand_hash (demand)};
    return &mismatch->backoff;
}

static bool is_mismatched (const planner_t *self, const machine_pool_t *pool,
                           const demand_t *demand)
{
    const pool_backoff_t *backoff = find_mismatch (self, pool, demand);
    return backoff && self->now_ms < backoff->until_ms;
}

/*  Returns the first demand that suits the machine as the file describes it, but not as it is. */
static const demand_t *find_disappointed (const planner_t *self, const member_t *member)
{
    const scaling_t *scaling = &self->input->scaling;
    for (size_t i = 0; i < scaling->demand.count; i++)
        if (packing_disappoints (member->pool, &member->status->worker, &scaling->demand.items[i]))
            return &scaling->demand.items[i];
    return NULL;
}

static const char *explain_mismatch (const planner_t *self, const member_t *member,
                                     const demand_t *demand)
{
    const char *text = pool_compare (member->pool, &member->status->worker, self->arena);
    const char *lane = member->status->worker.lane;
    const char *refusal = packing_find_refusal (&member->status->worker, demand);
    if (refusal)
        text = arena_printf (self->arena, "%s%s%s", text, *text ? "; " : "", refusal);
    if (demand->aggregators && !(lane && *lane))
        text = arena_printf (self->arena, "%s%sit hosts no aggregators", text, *text ? "; " : "");
    return arena_printf (self->arena, "job %s cannot use it: %s", demand->oldest_job, text);
}

/*  Only a new machine pauses its pool. An old one, whose GPU may have broken, says little about the
    next one. */
static void check_new_machine (planner_t *self, const member_t *member)
{
    const worker_t *worker = &member->status->worker;
    const scaling_t *scaling = &self->input->scaling;
    const char *differences = pool_compare (member->pool, worker, self->arena);
    if (*differences)
        note (self, member,
              arena_printf (self->arena, "warning: %s. Correct the file or the add command",
                            differences));
    for (size_t i = 0; i < scaling->demand.count; i++) {
        const demand_t *demand = &scaling->demand.items[i];
        if (packing_disappoints (member->pool, worker, demand))
            note (self, member,
                  arena_printf (self->arena,
                                "the pool %s pauses for %" PRId64 " s for jobs such as %s",
                                member->pool->name,
                                pause_pool (self, upsert_mismatch (self, member->pool, demand)),
                                demand->oldest_job));
    }
}

/*  ---- the phases of one machine --------------------------------------------------------- */

static void give_up (planner_t *self, member_t *member, const char *why)
{
    const machine_pool_t *pool = member->pool;
    member->machine.watch_ms =
        self->now_ms + (int64_t)(pool->command_timeout_ms + pool->join_timeout_ms);
    enter (self, member, MACHINE_REMOVING, 0,
           arena_printf (self->arena, "%s; the pool %s pauses for %" PRId64 " s", why, pool->name,
                         pause_pool (self, backoff_of (self, pool))));
}

/*  A worker is listed as lost from its admission, until it reports its resources a little later. */
static bool has_reported (const member_t *member)
{
    const resources_t *offered = member->status ? &member->status->worker.resources : NULL;
    return offered && (offered->cpu > 0 || offered->memory);
}

static void welcome (planner_t *self, member_t *member)
{
    pool_backoff_t *backoff = backoff_of (self, member->pool);
    if (self->now_ms >= backoff->until_ms)
        backoff->failures = 0;
    enter (self, member, MACHINE_RUNNING, 0, "it has joined");
    check_new_machine (self, member);
}

/*  Returns whether its worker has come and gone between two plans, as an ephemeral one can. */
static bool has_left (const planner_t *self, const member_t *member)
{
    const event_list_t *list = &self->input->events;
    for (size_t i = 0; !member->status && i < list->events.count; i++)
        if (strcmp (list->events.items[i].name, member->machine.name) == 0)
            return true;
    return false;
}

static void step_adding (planner_t *self, member_t *member)
{
    const pool_command_t *command = member->command;
    if (command ? !command->ended : !is_due (self, member))
        return;
    if (has_reported (member))
        welcome (self, member);
    else if (command && *command->failure)
        give_up (self, member, arena_printf (self->arena, "the add command %s", command->failure));
    else
        enter (self, member, MACHINE_JOINING, member->pool->join_timeout_ms,
               command ? "the add command has succeeded"
                       : "the result of the add command is unknown");
}

static void step_joining (planner_t *self, member_t *member)
{
    if (has_reported (member))
        welcome (self, member);
    else if (has_left (self, member))
        enter (self, member, MACHINE_REMOVING, 0,
               arena_printf (
                   self->arena, "its worker has left at once; the pool %s pauses for %" PRId64 " s",
                   member->pool->name, pause_pool (self, backoff_of (self, member->pool))));
    else if (is_due (self, member))
        give_up (self, member, "no worker of this name has joined within join_timeout");
}

/*  Lets a drained machine work again, unless its work is about to leave. */
static void resume_if_busy (planner_t *self, member_t *member)
{
    const bool is_moving = member->parked.state == PARKED_MOVABLE && !is_due (self, member);
    if (member->status->worker.state == WORKER_LOST ||
        (has_work (member->status) && !is_moving &&
         count_in (self, member->pool, STAYING) < member->pool->max))
        enter (self, member, MACHINE_RESUMING, 0,
               member->parked.state == PARKED_NO
                   ? "work arrived before the drain"
                   : "no other worker has taken the aggregators of its preempted jobs");
}

/*  Handles the phases between joining and removing. */
static void step_joined (planner_t *self, member_t *member)
{
    const worker_t *worker = member->status ? &member->status->worker : NULL;
    machine_phase_t phase = (machine_phase_t)member->machine.phase;
    if (!worker)
        enter (self, member, MACHINE_REMOVING, 0, "its worker was removed from the cluster");
    else if (phase == MACHINE_DRAINING && !worker->drain)
        act (self, member, ACTION_DRAIN);
    else if (phase == MACHINE_DRAINING && member->idle)
        enter (self, member, MACHINE_REMOVING, 0, "it is drained");
    else if (phase == MACHINE_DRAINING)
        resume_if_busy (self, member);
    else if (phase == MACHINE_RESUMING && worker->drain)
        act (self, member, ACTION_UNDRAIN);
    else if (worker->state != WORKER_LOST) {
        if (phase != MACHINE_RUNNING)
            enter (self, member, MACHINE_RUNNING, 0, "it is back in service");
    } else if (phase != MACHINE_LOST)
        enter (self, member, MACHINE_LOST, member->pool->lost_timeout_ms,
               "its worker sends no heartbeats");
    else if (is_due (self, member))
        enter (self, member, MACHINE_REMOVING, 0,
               "its worker has not returned within lost_timeout");
}

static void step_removing (planner_t *self, member_t *member)
{
    const pool_command_t *command = member->command;
    if (command && !command->ended)
        return;
    if (!command || command->kind != ACTION_REMOVE) {
        if (!is_due (self, member))
            return;
        if (member->machine.watch_ms && member->status) {
            member->machine.watch_ms = 0;
            enter (self, member, MACHINE_DRAINING, 0, "it has joined too late");
        } else if (may_start (self, member->pool, ACTION_REMOVE)) {
            member->machine.due_ms = self->now_ms + (int64_t)member->pool->command_timeout_ms;
            act (self, member, ACTION_REMOVE);
        }
    } else if (*command->failure) {
        uint64_t wait_ms = back_off (&member->machine.failures);
        enter (self, member, MACHINE_REMOVING, wait_ms,
               arena_printf (self->arena, "the remove command %s; next attempt in %" PRIu64 " s",
                             command->failure, wait_ms / 1000));
    } else {
        member->machine.failures = 0;
        enter (self, member, MACHINE_REMOVED, 0, "the remove command has succeeded");
    }
}

/*  A provider may create a machine after both commands have ended, and the remove command has found
    nothing. So a machine that never joined is watched, and then removed once more. */
static void step_removed (planner_t *self, member_t *member)
{
    int64_t watch_ms = member->machine.watch_ms;
    if (watch_ms && member->status) {
        member->machine.watch_ms = 0;
        enter (self, member, MACHINE_DRAINING, 0, "it has joined too late");
    } else if (watch_ms && self->now_ms >= watch_ms) {
        member->machine.watch_ms = 0;
        enter (self, member, MACHINE_REMOVING, 0, "once more, in case it was created late");
    } else if (member->status)
        act (self, member, ACTION_REVOKE);
    else
        member->finished = !watch_ms;
}

static void (*const steps[]) (planner_t *, member_t *) = {
    [MACHINE_ADDING] = step_adding,     [MACHINE_JOINING] = step_joining,
    [MACHINE_RUNNING] = step_joined,    [MACHINE_LOST] = step_joined,
    [MACHINE_DRAINING] = step_joined,   [MACHINE_RESUMING] = step_joined,
    [MACHINE_REMOVING] = step_removing, [MACHINE_REMOVED] = step_removed,
};

/*  ---- growing and shrinking -------------------------------------------------------------- */

static bool takes_work (const worker_status_t *status)
{
    return status->worker.state == WORKER_ACTIVE && !*status->suspended;
}

static resources_t free_of (const worker_status_t *status)
{
    if (status->worker.protection.one_user && status->jobs.count) /* perhaps of another user */
        return (resources_t){.cpu = 0};
    return (resources_t){
        .cpu = status->free.cpu, .memory = status->free.memory, .gpus = status->free.gpus};
}

/*  Lists other workers first and machines by age, so that each plan packs as the one before. */
static void list_bins (planner_t *self, packing_t *packing)
{
    const worker_list_t *list = &self->input->workers;
    bool *in_fleet = arena_alloc (self->arena, list->workers.count + 1);
    packing->bins = arena_alloc (
        self->arena, (list->workers.count + self->count + POOLS_MACHINES_MAX) * sizeof (bin_t));
    for (size_t i = 0; i < self->count; i++)
        if (self->members[i].status)
            in_fleet[self->members[i].status - list->workers.items] = true;
    for (size_t i = 0; i < list->workers.count; i++) {
        const worker_status_t *status = &list->workers.items[i];
        if (!in_fleet[i] && takes_work (status))
            packing->bins[packing->bin_count++] =
                (bin_t){.worker = &status->worker, .free = free_of (status)};
    }
    for (size_t i = 0; i < self->count; i++) {
        member_t *member = &self->members[i];
        const worker_status_t *status = member->status;
        const bool is_coming = is_in (member, STARTING) && !(status && status->tasks);
        if (!is_coming && !(status && is_in (member, STAYING) && takes_work (status)))
            continue;
        bin_t *bin = &packing->bins[packing->bin_count++];
        *bin = is_coming
                   ? (bin_t){.pool = member->pool, .free = pool_resources (member->pool)}
                   : (bin_t){.pool = member->pool,
                             .worker = &status->worker,
                             .free = status->tasks || status->worker.protection.one_user
                                         ? free_of (status)
                                         : status->worker.resources};
        member->bin = bin;
    }
}

static double price_of (const planner_t *self, const machine_pool_t *pool)
{
    const site_list_t *list = &self->input->sites;
    for (size_t i = 0; pool->price_hour < 0 && i < list->sites.count; i++)
        if (strcmp (list->sites.items[i].name, pool->site) == 0)
            return list->sites.items[i].price_hour;
    return pool->price_hour < 0 ? 0 : pool->price_hour;
}

static offer_t make_offer (planner_t *self, const machine_pool_t *pool)
{
    size_t existing = count_in (self, pool, EXISTING);
    bool open = existing < pool->max && self->now_ms >= backoff_of (self, pool)->until_ms;
    return (offer_t){
        .pool = pool, .price_hour = price_of (self, pool), .room = open ? pool->max - existing : 0};
}

static void add_machines (planner_t *self, const packing_t *packing, size_t first, const char *why)
{
    uint64_t *serial = &self->output->fleet.serial;
    for (size_t i = first; i < packing->bin_count && self->count < FLEET_MACHINES_MAX; i++) {
        const machine_pool_t *pool = packing->bins[i].pool;
        if (!may_start (self, pool, ACTION_ADD))
            continue; /* a later plan adds it */
        member_t *member = &self->members[self->count++];
        *member = (member_t){.machine.pool = pool->name, .pool = pool};
        do {
            member->machine.name = arena_printf (self->arena, "%s-%08" PRIx64, pool->name, *serial);
            *serial = (*serial + 1) & UINT32_MAX;
        } while (find_worker (self, member->machine.name));
        enter (self, member, MACHINE_ADDING, pool->command_timeout_ms, why);
        act (self, member, ACTION_ADD);
    }
}

static void explain (planner_t *self, const demand_t *demand)
{
    const autoscale_file_t *file = self->input->file;
    bool suits = false, pauses = false, differs = false;
    for (size_t i = 0; i < file->pools.count; i++)
        if (packing_suits (&file->pools.items[i], demand)) {
            suits = true;
            pauses = pauses || self->now_ms < self->backoffs[i].until_ms;
            differs = differs || is_mismatched (self, &file->pools.items[i], demand);
        }
    *array_add (&self->output->unserved) = arena_printf (
        self->arena, "not enough machines for jobs of %" PRIu64 " x (%s): %s", demand->gang,
        resources_text (&demand->resources, &demand->resources, self->arena),
        !suits    ? "no pool has the size, site, labels and GPUs that they need"
        : differs ? "a pool pauses, because they could not use its last machine"
        : pauses  ? "a pool pauses after a failure"
                  : "the pools would exceed their max");
}

static void grow (planner_t *self, packing_t *packing)
{
    const planner_input_t *input = self->input;
    for (size_t i = 0; i < input->file->pools.count; i++) {
        offer_t *offer = &packing->offers[packing->offer_count++];
        *offer = make_offer (self, &input->file->pools.items[i]);
        size_t first = packing->bin_count;
        for (size_t n = count_in (self, offer->pool, STAYING); n < offer->pool->min && offer->room;
             n++)
            (void)packing_add (packing, offer);
        add_machines (self, packing, first, "the pool is below its min");
    }
    for (size_t i = 0; i < input->scaling.demand.count; i++) {
        const demand_t *demand = &input->scaling.demand.items[i];
        size_t first = packing->bin_count;
        for (size_t k = 0; k < packing->offer_count; k++)
            packing->offers[k].is_paused = is_mismatched (self, packing->offers[k].pool, demand);
        if (!packing_place (packing, demand) && !demand->optional)
            explain (self, demand);
        add_machines (self, packing, first,
                      arena_printf (self->arena, "job %s %s%s", demand->oldest_job,
                                    demand->optional ? "can use more ranks" : "waits",
                                    demand->jobs > 1 ? ", and others like it" : ""));
    }
}

/*  Returns true if the machine has had no work but parked aggregators for its pool's idle time. The
    masters do not count that time, so the fleet does. */
static bool has_rested (planner_t *self, member_t *member)
{
    if (member->parked.state == PARKED_NO) {
        member->machine.due_ms = 0;
        return member->idle && member->idle->idle_ms >= member->pool->idle_ms;
    }
    if (!member->machine.due_ms)
        member->machine.due_ms = self->now_ms + (int64_t)member->pool->idle_ms;
    return is_due (self, member);
}

static void shrink (planner_t *self)
{
    for (size_t i = self->count; i-- > 0;) {
        member_t *member = &self->members[i];
        if (member->machine.phase != MACHINE_RUNNING)
            continue;
        const bool rested = has_rested (self, member);
        if (!member->idle && member->parked.state == PARKED_NO)
            continue;
        const machine_pool_t *pool = member->pool;
        bool surplus = count_in (self, pool, STAYING) > pool->max;
        const bool is_needed = member->bin && member->bin->needed;
        const demand_t *disappointed = member->idle ? find_disappointed (self, member) : NULL;
        const char *mismatch = disappointed ? explain_mismatch (self, member, disappointed) : NULL;
        /*  Machines that are starting or lost may never work, so they do not let this one go. */
        bool spare = (rested || mismatch) && !is_needed &&
                     count_in (self, pool, 1 << MACHINE_RUNNING) > pool->min;
        if (!surplus && !spare) {
            if (mismatch && !is_needed)
                *array_add (&self->output->unserved) =
                    arena_printf (self->arena, "%s stays for the min of its pool, but %s",
                                  member->machine.name, mismatch);
            continue;
        }
        if (member->parked.state == PARKED_STUCK) {
            *array_add (&self->output->unserved) = arena_printf (
                self->arena,
                "%s stays: no other worker can take the aggregators of the preempted job %s",
                member->machine.name, member->parked.job_id);
            continue;
        }
        enter (self, member, MACHINE_DRAINING, member->idle ? 0 : MOVE_MS,
               surplus        ? "the pool is above its max"
               : mismatch     ? mismatch
               : member->idle ? "it is idle"
                              : "it only has aggregators of preempted jobs");
        act (self, member, ACTION_DRAIN);
    }
}

/*  ---- a plan --------------------------------------------------------------------------------- */

/*  Forgets a mismatch when its pause is over and no such job waits. */
static void read_mismatches (planner_t *self)
{
    const planner_input_t *input = self->input;
    self->mismatches = arena_alloc (self->arena, FLEET_MISMATCHES_MAX * sizeof (pool_mismatch_t));
    for (size_t i = 0; i < input->fleet.mismatches.count; i++) {
        const pool_mismatch_t *mismatch = &input->fleet.mismatches.items[i];
        bool matters = self->now_ms < mismatch->backoff.until_ms;
        for (size_t k = 0; !matters && k < input->scaling.demand.count; k++)
            matters = demand_hash (&input->scaling.demand.items[k]) == mismatch->demand;
        if (matters)
            self->mismatches[self->mismatch_count++] = *mismatch;
    }
}

static void read_fleet (planner_t *self)
{
    const fleet_t *fleet = &self->input->fleet;
    self->members =
        arena_alloc (self->arena, (fleet->machines.count + POOLS_MACHINES_MAX) * sizeof (member_t));
    for (; self->count < fleet->machines.count; self->count++)
        self->members[self->count] = make_member (self, &fleet->machines.items[self->count]);
    for (size_t i = 0; i < fleet->backoffs.count; i++) {
        const machine_pool_t *pool = pools_find (self->input->file, fleet->backoffs.items[i].pool);
        if (pool)
            *backoff_of (self, pool) = fleet->backoffs.items[i];
    }
}

static void write_fleet (const planner_t *self, fleet_t *fleet)
{
    const autoscale_file_t *file = self->input->file;
    fleet->machines.items = arena_alloc (self->arena, (self->count + 1) * sizeof (machine_t));
    fleet->backoffs.items = arena_alloc (self->arena, POOLS_MAX * sizeof (pool_backoff_t));
    fleet->machines.count = fleet->backoffs.count = 0;
    fleet->mismatches.items = self->mismatches;
    fleet->mismatches.count = self->mismatch_count;
    for (size_t i = 0; i < self->count; i++)
        if (!self->members[i].finished)
            fleet->machines.items[fleet->machines.count++] = self->members[i].machine;
    for (size_t i = 0; i < file->pools.count; i++)
        if (self->backoffs[i].failures)
            fleet->backoffs.items[fleet->backoffs.count++] = (pool_backoff_t){
                file->pools.items[i].name, self->backoffs[i].failures, self->backoffs[i].until_ms};
}

void planner_plan (const planner_input_t *input, arena_t *arena, planner_output_t *output)
{
    planner_t self = {.input = input, .output = output, .arena = arena, .now_ms = input->now_ms};
    packing_t packing = {.bin_count = 0};
    *output = (planner_output_t){.fleet = input->fleet};
    read_fleet (&self);
    read_mismatches (&self);
    for (size_t i = 0; i < self.count; i++)
        steps[self.members[i].machine.phase](&self, &self.members[i]);
    list_bins (&self, &packing);
    grow (&self, &packing);
    shrink (&self);
    write_fleet (&self, &output->fleet);
}

void planner_output_free (planner_output_t *output)
{
    array_free (&output->actions);
    array_free (&output->changes);
    array_free (&output->unserved);
}
