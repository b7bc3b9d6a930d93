/*  drills - the operations that start a drill and read its report */
#include "actors/gateway/api/drills.h"

#include "actors/protocol/tables/site.h"

/*  The nodes that work now. Index 1 is the site, and 0 all others. */
typedef struct {
    size_t nodes[2], voters[2];
    size_t all_voters; /* also the silent ones */
    record_key_t *absent;
    size_t absent_count;
} sides_t;

static int fail_memory (call_t *call)
{
    return nexus_error_set (&call->error, NEXUS_EXHAUSTED, "the drill does not fit into memory");
}

/*  ---- checks ------------------------------------------------------------------------------ */

static void add_absent (sides_t *sides, const record_key_t *key)
{
    if (sides->absent_count < DRILL_ABSENT_MAX)
        sides->absent[sides->absent_count++] = *key;
}

static bool is_reachable (const call_t *call, const record_key_t *key)
{
    for (size_t i = 0; i < call->masters->count; i++)
        if (record_key_equal (&call->masters->items[i].master.key, key))
            return master_states_reachable (&call->masters->items[i], call->ctx);
    return false;
}

static int count_masters (call_t *call, const char *site, sides_t *sides)
{
    void *rows = NULL;
    size_t count = 0;
    if (ledger_list (call->txn, LEDGER_MASTERS, NULL, NULL, 0, &call->arena, &rows, &count,
                     &call->error))
        return -1;
    for (const master_t *master = rows; count--; master++) {
        bool inside = strcmp (master->site, site) == 0, votes = master->role == MASTER_VOTER;
        sides->all_voters += votes;
        if (!is_reachable (call, &master->key)) {
            add_absent (sides, &master->key);
            continue;
        }
        if (!*master->site)
            return nexus_error_set (&call->error, NEXUS_UNAVAILABLE,
                                    "master %s has not told its site yet: try again in a moment",
                                    master->name);
        sides->nodes[inside]++;
        sides->voters[inside] += votes;
    }
    return 0;
}

static int count_workers (call_t *call, const char *site, sides_t *sides)
{
    worker_t *workers = NULL;
    size_t count = 0;
    if (ledger_list_workers (call->txn, &call->arena, &workers, &count, &call->error))
        return -1;
    for (const worker_t *worker = workers; count--; worker++) {
        /*  A worker that has joined and never reported has no session. */
        if (worker_is_silent (worker) || !worker->session)
            add_absent (sides, &worker->key);
        else
            sides->nodes[strcmp (worker->site, site) == 0]++;
    }
    return 0;
}

static int check_sides (call_t *call, const drill_request_t *request, const sides_t *sides)
{
    size_t majority = sides->all_voters / 2 + 1;
    if (!sides->nodes[1])
        return nexus_error_set (&call->error, NEXUS_INVALID,
                                "no master or worker runs in the site %s, so there is nothing to "
                                "cut off; nexus site list shows the sites",
                                request->site);
    if (!sides->nodes[0])
        return nexus_error_set (&call->error, NEXUS_INVALID,
                                "%s is the only site with running nodes, so there is no traffic to "
                                "cut: add a node at another site first",
                                request->site);
    if (sides->voters[0] < majority && sides->voters[1] < majority && !request->force)
        return nexus_error_set (&call->error, NEXUS_CONFLICT,
                                "no side would have a majority: %zu of the %zu voting masters run "
                                "in %s and %zu outside, "
                                "and a leader needs %zu. During the cut nothing could be "
                                "submitted, stopped or moved. To "
                                "test that, add --force",
                                sides->voters[1], sides->all_voters, request->site,
                                sides->voters[0], majority);
    return 0;
}

/*  ---- the start --------------------------------------------------------------------------- */

typedef struct {
    call_t *call;
    drill_entry_t *entry;
    int rc;
} visit_t;

/*  The table is sorted by id, and so are the jobs of a drill. */
static bool add_job (void *context, slice_t key, slice_t value)
{
    (void)value;
    static const char *too_many[] = {"the report covers only the first 4,096 jobs"};
    visit_t *visit = context;
    drill_entry_t *entry = visit->entry;
    const char *id = arena_strndup (&visit->call->arena, key.data, key.size);
    job_state_t state;
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    visit->rc =
        id ? ledger_get_job_state (visit->call->txn, id, &arena, &state, &visit->call->error)
           : fail_memory (visit->call);
    bool has_workers = id && visit->rc > 0 && state.job.phase != JOB_QUEUED;
    if (has_workers && entry->baselines.count == DRILL_JOBS_MAX)
        entry->drill.notes = (record_strings_t){too_many, 1};
    else if (has_workers) {
        entry->drill.jobs.items[entry->drill.jobs.count++] =
            (drill_job_t){.id = id, .phase = state.job.phase};
        entry->baselines.items[entry->baselines.count++] = drill_count (&state);
    }
    arena_reset (&arena);
    return visit->rc >= 0 && !entry->drill.notes.count;
}

static int add_jobs (call_t *call, drill_entry_t *entry)
{
    visit_t visit = {.call = call, .entry = entry};
    entry->drill.jobs.items = arena_alloc (&call->arena, DRILL_JOBS_MAX * sizeof (drill_job_t));
    entry->baselines.items = arena_alloc (&call->arena, DRILL_JOBS_MAX * sizeof (drill_baseline_t));
    if (call->arena.failed)
        return fail_memory (call);
    tables_each (call->txn, LEDGER_ACTIVE, (slice_t){NULL, 0}, (slice_t){NULL, 0}, add_job, &visit);
    return visit.rc < 0 ? -1 : 0;
}

static int find_drill (call_t *call, const char *id, drill_entry_t *ret_entry)
{
    int found = ledger_get (call->txn, LEDGER_DRILLS, drill_key (id), &call->arena, ret_entry,
                            &call->error);
    if (!found)
        return nexus_error_set (&call->error, NEXUS_NOT_FOUND,
                                "there is no drill %s; nexus drill list shows the last %d", id,
                                DRILLS_KEPT);
    return found < 0 ? -1 : 0;
}

/*  A repeated request gets the first one's drill. It must not begin that cut again later. */
static int launch (call_t *call)
{
    const start_drill_t *command = call->state;
    address_t drills = address_local ("drills", 0);
    drill_entry_t entry;
    if (find_drill (call, call->value, &entry))
        return -1;
    if (entry.nonce == command->entry.nonce || call->clock_ms < entry.begin_clock_ms)
        context_send (call->ctx, &drills, &drill_launch_record, &(drill_launch_t){entry.drill.id});
    *(drill_t *)call->output = entry.drill;
    return 0;
}

int api_start_drill (call_t *call)
{
    const drill_request_t *request = call->input;
    start_drill_t *command = call->state = arena_alloc (&call->arena, sizeof *command);
    sides_t sides = {.absent =
                         arena_alloc (&call->arena, DRILL_ABSENT_MAX * sizeof (record_key_t))};
    if (!command || !sides.absent)
        return fail_memory (call);
    if (site_check_known (call->txn, request->site, &call->error))
        return -1;
    /*  While a drill runs, its nodes seem to be down. The ledger refuses a second drill, and
        recognizes a repeated request for the first one. */
    if (!drill_is_running (call->txn) &&
        (count_masters (call, request->site, &sides) ||
         count_workers (call, request->site, &sides) || check_sides (call, request, &sides)))
        return -1;
    command->time_ms = context_wall_ms (call->ctx);
    command->entry = (drill_entry_t){
        .drill = {.site = request->site,
                  .user = call->request->user,
                  .duration_ms = request->duration_ms,
                  .timeout_ms = request->timeout_ms,
                  .started_ms = command->time_ms + DRILL_DELAY_MS,
                  .leader_before = master_states_leader (call->masters),
                  .leaderless_ms = -1},
        .nonce = context_random (call->ctx) >> 1 | 1,
        .begin_clock_ms = call->clock_ms + DRILL_DELAY_MS,
        .absent = {(const uint8_t *)sides.absent, sides.absent_count * sizeof (record_key_t)}};
    command->is_checked = sides.nodes[1] > 0;
    if (add_jobs (call, &command->entry))
        return -1;
    return call_propose (call, &start_drill_record, command, launch);
}

/*  ---- reports ----------------------------------------------------------------------------- */

static int show_drill (call_t *call)
{
    drill_entry_t entry;
    if (find_drill (call, ((const drill_query_t *)call->input)->drill_id, &entry))
        return -1;
    *(drill_t *)call->output = entry.drill;
    return 0;
}

typedef struct {
    int phase;
    int64_t until_ns;
} wait_t;

/*  Each change of a drill is an event. */
static int await_phase (call_t *call)
{
    const wait_t *wait = call->state;
    const drill_t *drill = call->output;
    int64_t left_ms = NS_TO_MS (wait->until_ns - context_now (call->ctx));
    if (show_drill (call))
        return -1;
    if (left_ms <= 0 || drill->phase != wait->phase || drill_has_ended (drill))
        return 0;
    return call_await_event (call, ledger_number (call->txn, LEDGER_APPLIED), (uint64_t)left_ms,
                             await_phase);
}

int api_get_drill (call_t *call)
{
    const drill_query_t *query = call->input;
    wait_t *wait = call->state = arena_alloc (&call->arena, sizeof *wait);
    if (!wait)
        return fail_memory (call);
    if (show_drill (call))
        return -1;
    *wait = (wait_t){.phase = ((const drill_t *)call->output)->phase,
                     .until_ns = context_now (call->ctx) + MS_TO_NS (query->wait_ms)};
    return await_phase (call);
}

int api_list_drills (call_t *call)
{
    drill_list_t *list = call->output;
    void *rows = NULL;
    size_t count = 0;
    if (ledger_list (call->txn, LEDGER_DRILLS, NULL, NULL, DRILLS_KEPT, &call->arena, &rows, &count,
                     &call->error))
        return -1;
    list->drills.items = arena_alloc (&call->arena, (count + 1) * sizeof (drill_t));
    if (!list->drills.items)
        return fail_memory (call);
    while (count)
        list->drills.items[list->drills.count++] = ((const drill_entry_t *)rows)[--count].drill;
    return 0;
}
