/*  adopted - the items of the state that a restarting worker leaves to its next process */
#include "actors/protocol/messages/adopted.h"

#include "transport/shared_memory.h"

/* clang-format off */
#define RECORD_SELF adopted_node_t
RECORD_DEFINE (adopted_node, 0, 0, "The lock, key and ports of a worker.", ADOPTED_NODE)
#undef RECORD_SELF
#define RECORD_SELF adopted_cgroups_t
RECORD_DEFINE (adopted_cgroups, 0, 0, "The cgroup of a worker.", ADOPTED_CGROUPS)
#undef RECORD_SELF
#define RECORD_SELF adopted_agent_t
RECORD_DEFINE (adopted_agent, 0, 0, "The session of a worker.", ADOPTED_AGENT)
#undef RECORD_SELF
#define RECORD_SELF adopted_client_t
RECORD_DEFINE (adopted_client, 0, 0, "A task that has used the agent.", ADOPTED_CLIENT)
#undef RECORD_SELF
#define RECORD_SELF adopted_run_t
RECORD_DEFINE (adopted_run, 0, 0, "A rank in its current attempt.", ADOPTED_RUN)
#undef RECORD_SELF
#define RECORD_SELF adopted_task_t
RECORD_DEFINE (adopted_task, 0, 0, "The processes of a task.", ADOPTED_TASK)
#undef RECORD_SELF
#define RECORD_SELF adopted_preparation_t
RECORD_DEFINE (adopted_preparation, 0, 0, "What a preparer has made so far.", ADOPTED_PREPARATION)
#undef RECORD_SELF
#define RECORD_SELF adopted_enclosure_t
RECORD_DEFINE (adopted_enclosure, 0, 0, "What the tasks of a job or a user share.", ADOPTED_ENCLOSURE)
#undef RECORD_SELF
#define RECORD_SELF adopted_output_t
RECORD_DEFINE (adopted_output, 0, 0, "The output of a run.", ADOPTED_OUTPUT)
#undef RECORD_SELF
#define RECORD_SELF adopted_session_t
RECORD_DEFINE (adopted_session, 0, 0, "The session of a rank's communicators.", ADOPTED_SESSION)
#undef RECORD_SELF
#define RECORD_SELF adopted_shard_t
RECORD_DEFINE (adopted_shard, 0, 0, "A shard or a relay.", ADOPTED_SHARD)
#undef RECORD_SELF
#define RECORD_SELF adopted_result_t
RECORD_DEFINE (adopted_result, 0, 0, "The result of a round.", ADOPTED_RESULT)
#undef RECORD_SELF
#define RECORD_SELF adopted_slot_t
RECORD_DEFINE (adopted_slot, 0, 0, "What a chunk has beside its results.", ADOPTED_SLOT)
#undef RECORD_SELF
#define RECORD_SELF adopted_late_t
RECORD_DEFINE (adopted_late, 0, 0, "A gradient that has missed its update.", ADOPTED_LATE)
#undef RECORD_SELF
#define RECORD_SELF adopted_sum_t
RECORD_DEFINE (adopted_sum, 0, 0, "An encoded sum of a relay.", ADOPTED_SUM)
#undef RECORD_SELF
#define RECORD_SELF adopted_series_t
RECORD_DEFINE (adopted_series, 0, 0, "What a shard knows about the steps of a tensor.", ADOPTED_SERIES)
#undef RECORD_SELF
#define RECORD_SELF adopted_merge_t
RECORD_DEFINE (adopted_merge, 0, 0, "A chunk of an elastic job.", ADOPTED_MERGE)
#undef RECORD_SELF
/* clang-format on */

const record_t *const adopted_kinds[] = {
    &adopted_node_record,
    &adopted_cgroups_record,
    &adopted_agent_record,
    &adopted_client_record,
    &adopted_run_record,
    &adopted_task_record,
    &adopted_preparation_record,
    &adopted_enclosure_record,
    &adopted_output_record,
    &adopted_session_record,
    &adopted_shard_record,
    &adopted_result_record,
    &adopted_slot_record,
    &adopted_late_record,
    &adopted_sum_record,
    &adopted_series_record,
    &adopted_merge_record,
    &adopted_results_record,
    &adopted_segment_record,
    &worker_config_record,
    &assignment_record,
    &gpu_states_record,
    &worker_metrics_record,
    NULL,
};

const char *adopted_text (const char *text)
{
    return record_text_valid (text, strlen (text)) ? text : "";
}
