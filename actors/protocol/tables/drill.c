/*  drill - a partition that an operator causes on purpose, and its report */
#include "actors/protocol/tables/drill.h"

#include <stdlib.h>

/* clang-format off */
RECORD_ENUM_DEFINE (drill_phase, DRILL_PHASES)
#define RECORD_SELF drill_job_t
RECORD_DEFINE (drill_job, 0, 0, "What a drill has done to a job.", DRILL_JOB)
#undef RECORD_SELF
#define RECORD_SELF drill_t
RECORD_DEFINE (drill, 0, 0, "A drill, and its report.", DRILL)
#undef RECORD_SELF
#define RECORD_SELF drill_request_t
RECORD_DEFINE (drill_request, 0, 0, "Which site to cut off, and for how long.", DRILL_REQUEST)
#undef RECORD_SELF
#define RECORD_SELF drill_query_t
RECORD_DEFINE (drill_query, 0, 0, "Which drill to read.", DRILL_QUERY)
#undef RECORD_SELF
#define RECORD_SELF drill_list_t
RECORD_DEFINE (drill_list, 0, 0, "The last drills.", DRILL_LIST)
#undef RECORD_SELF
#define RECORD_SELF drill_baseline_t
RECORD_DEFINE (drill_baseline, 0, 0, "A job at the start of a drill.", DRILL_BASELINE)
#undef RECORD_SELF
#define RECORD_SELF drill_entry_t
RECORD_DEFINE (drill_entry, 0, 0, "A drill in the ledger.", DRILL_ENTRY)
#undef RECORD_SELF
#define RECORD_SELF start_drill_t
RECORD_DEFINE (start_drill, 730, 0, "Add a drill, unless one runs.", START_DRILL)
#undef RECORD_SELF
#define RECORD_SELF advance_drill_t
RECORD_DEFINE (advance_drill, 731, 0, "Move a drill to a later phase.", ADVANCE_DRILL)
#undef RECORD_SELF
#define RECORD_SELF drill_launch_t
RECORD_DEFINE (drill_launch, 0, 0, "Sends the orders of a drill.", DRILL_LAUNCH)
#undef RECORD_SELF
#define RECORD_SELF drill_order_t
RECORD_DEFINE (drill_order, 732, 0, "Cuts a node off from other sites for a time.", DRILL_ORDER)
#undef RECORD_SELF
#define RECORD_SELF drill_ask_t
RECORD_DEFINE (drill_ask, 733, 0, "What has a node seen of a drill?", DRILL_ASK)
#undef RECORD_SELF
#define RECORD_SELF drill_outage_t
RECORD_DEFINE (drill_outage, 0, 0, "A time without a leader.", DRILL_OUTAGE)
#undef RECORD_SELF
#define RECORD_SELF drill_pause_t
RECORD_DEFINE (drill_pause, 0, 0, "How long a rank has waited.", DRILL_PAUSE)
#undef RECORD_SELF
#define RECORD_SELF drill_observation_t
RECORD_DEFINE (drill_observation, 734, 0, "What a node has seen of a drill.", DRILL_OBSERVATION)
#undef RECORD_SELF
/* clang-format on */

ledger_key_t drill_key (const char *id)
{
    size_t digits = strspn (id, "0123456789");
    return ledger_key_number ("", digits < 10 && !id[digits] ? strtoull (id, NULL, 10) : 0);
}

static bool copy_key (void *context, slice_t key, slice_t value)
{
    (void)value;
    ledger_key_t *last = context;
    last->size = key.size < sizeof last->bytes ? key.size : sizeof last->bytes;
    memcpy (last->bytes, key.data, last->size);
    return true;
}

int drill_find_newest (tables_txn_t *txn, arena_t *arena, drill_entry_t *ret_entry,
                       nexus_error_t *error)
{
    ledger_key_t last = {.size = 0};
    tables_each (txn, LEDGER_DRILLS, (slice_t){NULL, 0}, (slice_t){NULL, 0}, copy_key, &last);
    return last.size ? ledger_get (txn, LEDGER_DRILLS, last, arena, ret_entry, error) : 0;
}

bool drill_is_running (tables_txn_t *txn)
{
    arena_t arena;
    drill_entry_t entry;
    nexus_error_t error;
    arena_init (&arena, 0, NULL, 0);
    bool runs =
        drill_find_newest (txn, &arena, &entry, &error) == 1 && !drill_has_ended (&entry.drill);
    arena_reset (&arena);
    return runs;
}

int drill_check_ended (const drill_t *drill, nexus_error_t *error)
{
    if (drill_has_ended (drill))
        return 0;
    return nexus_error_set (error, NEXUS_CONFLICT,
                            "drill %s of the site %s has not ended, and only one runs at "
                            "a time: wait for it with nexus drill show --wait",
                            drill->id, drill->site);
}

drill_baseline_t drill_count (const job_state_t *job)
{
    drill_baseline_t count = {.attempts = 0};
    for (size_t i = 0; i < job->task_count; i++) {
        const task_t *task = &job->tasks[i];
        count.attempts += task->attempt;
        count.ranks +=
            task->phase == TASK_SUCCEEDED || (task->phase == TASK_RUNNING && !task->lost);
    }
    for (size_t i = 0; i < job->shard_count; i++)
        count.shards += job->shards[i].phase == SHARD_READY && !job->shards[i].lost;
    return count;
}
