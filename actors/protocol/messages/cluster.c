/*  cluster - defines the records of nodes and the messages of the control plane */
#include "actors/protocol/messages/cluster.h"

#include <string.h>

/* clang-format off */
RECORD_ENUM_DEFINE (worker_state, WORKER_STATES)
RECORD_ENUM_DEFINE (leaving, LEAVINGS)
RECORD_ENUM_DEFINE (worker_gate, WORKER_GATES)

#define RECORD_SELF gpu_t
RECORD_DEFINE (gpu, 0, 0, "A GPU of a worker.", GPU)
#undef RECORD_SELF
#define RECORD_SELF gpu_states_t
RECORD_DEFINE (gpu_states, 119, 0, "The GPUs of a worker.", GPU_STATES)
#undef RECORD_SELF
#define RECORD_SELF drain_wait_t
RECORD_DEFINE (drain_wait, 0, 0, "How long a drain lets jobs finish.", DRAIN_WAIT)
#undef RECORD_SELF
#define RECORD_SELF worker_mark_t
RECORD_DEFINE (worker_mark, 0, 0, "Why a worker may be broken.", WORKER_MARK)
#undef RECORD_SELF
RECORD_ENUM_DEFINE (sandbox_kind, SANDBOX_KINDS)
#define RECORD_SELF protection_t
RECORD_DEFINE (protection, 0, 0, "How a worker protects jobs and its machine.", PROTECTION)
#undef RECORD_SELF
#define RECORD_SELF worker_t
RECORD_DEFINE (worker, 0, 0, "A worker, as the ledger keeps it.", WORKER)
#undef RECORD_SELF
RECORD_ENUM_DEFINE (suffrage, SUFFRAGES)
RECORD_ENUM_DEFINE (master_health, MASTER_HEALTHS)
RECORD_ENUM_DEFINE (member_state, MEMBER_STATES)
#define RECORD_SELF master_t
RECORD_DEFINE (master, 0, 0, "A master, as the ledger keeps it.", MASTER)
#undef RECORD_SELF
#define RECORD_SELF master_problem_t
RECORD_DEFINE (master_problem, 0, 0, "A master that needs attention.", MASTER_PROBLEM)
#undef RECORD_SELF
#define RECORD_SELF conf_member_t
RECORD_DEFINE (conf_member, 0, 0, "A master's part in decisions.", CONF_MEMBER)
#undef RECORD_SELF
#define RECORD_SELF cluster_conf_t
RECORD_DEFINE (cluster_conf, 0, 0, "Which masters decide.", CLUSTER_CONF)
#undef RECORD_SELF
#define RECORD_SELF join_token_entry_t
RECORD_DEFINE (join_token_entry, 0, 0, "A join token, as the ledger keeps it.", JOIN_TOKEN_ENTRY)
#undef RECORD_SELF
#define RECORD_SELF kv_entry_t
RECORD_DEFINE (kv_entry, 0, 0, "An entry of the key-value store.", KV_ENTRY)
#undef RECORD_SELF
#define RECORD_SELF propose_t
RECORD_DEFINE (propose, 80, 0, "A command for the Raft log.", PROPOSE)
#undef RECORD_SELF
#define RECORD_SELF proposed_t
RECORD_DEFINE (proposed, 81, 0, "The command is applied.", PROPOSED)
#undef RECORD_SELF
#define RECORD_SELF leadership_subscribe_t
RECORD_DEFINE (leadership_subscribe, 82, 0, "Subscribes to changes of the leader.", LEADERSHIP_SUBSCRIBE)
#undef RECORD_SELF
#define RECORD_SELF leadership_t
RECORD_DEFINE (leadership, 83, 0, "The current leader.", LEADERSHIP)
#undef RECORD_SELF
#define RECORD_SELF apply_entry_t
RECORD_DEFINE (apply_entry, 0, 0, "A committed log entry.", APPLY_ENTRY)
#undef RECORD_SELF
#define RECORD_SELF apply_t
RECORD_DEFINE (apply, 84, 0, "Committed entries for the ledger.", APPLY)
#undef RECORD_SELF
#define RECORD_SELF apply_result_t
RECORD_DEFINE (apply_result, 0, 0, "What applying an entry yielded.", APPLY_RESULT)
#undef RECORD_SELF
#define RECORD_SELF applied_t
RECORD_DEFINE (applied, 85, 0, "Entries are applied.", APPLIED)
#undef RECORD_SELF
#define RECORD_SELF ledger_subscribe_t
RECORD_DEFINE (ledger_subscribe, 86, 0, "Tell me when the ledger changes.", LEDGER_SUBSCRIBE)
#undef RECORD_SELF
#define RECORD_SELF ledger_changed_t
RECORD_DEFINE (ledger_changed, 87, 0, "The ledger has changed.", LEDGER_CHANGED)
#undef RECORD_SELF
#define RECORD_SELF ledger_wait_t
RECORD_DEFINE (ledger_wait, 110, 0, "Waits until this master has applied a log entry.", LEDGER_WAIT)
#undef RECORD_SELF
#define RECORD_SELF job_wait_t
RECORD_DEFINE (job_wait, 172, 0, "Waits until a job has changed.", JOB_WAIT)
#undef RECORD_SELF
#define RECORD_SELF kv_get_t
RECORD_DEFINE (kv_get, 88, 0, "Read the key-value store.", KV_GET)
#undef RECORD_SELF
#define RECORD_SELF kv_get_reply_t
RECORD_DEFINE (kv_get_reply, 89, 0, "Entries of the key-value store.", KV_GET_REPLY)
#undef RECORD_SELF
#define RECORD_SELF join_request_t
RECORD_DEFINE (join_request, 90, 0, "A node asks to join.", JOIN_REQUEST)
#undef RECORD_SELF
#define RECORD_SELF join_reply_t
RECORD_DEFINE (join_reply, 91, 0, "The node has joined.", JOIN_REPLY)
#undef RECORD_SELF
#define RECORD_SELF task_state_t
RECORD_DEFINE (task_state, 0, 0, "What a worker knows of a task.", TASK_STATE)
#undef RECORD_SELF
#define RECORD_SELF shard_state_t
RECORD_DEFINE (shard_state, 0, 0, "What a worker knows of an aggregator.", SHARD_STATE)
#undef RECORD_SELF
#define RECORD_SELF metric_report_t
RECORD_DEFINE (metric_report, 0, 0, "A metric value and its job.", METRIC_REPORT)
#undef RECORD_SELF
#define RECORD_SELF worker_report_t
RECORD_DEFINE (worker_report, 93, 0, "Heartbeat of a worker, with its resources, tasks and aggregators.", WORKER_REPORT)
#undef RECORD_SELF
#define RECORD_SELF report_ack_t
RECORD_DEFINE (report_ack, 92, 0, "Confirms a report of a worker.", REPORT_ACK)
#undef RECORD_SELF
#define RECORD_SELF worker_metrics_t
RECORD_DEFINE (worker_metrics, 94, 0, "Metric values of a worker's tasks.", WORKER_METRICS)
#undef RECORD_SELF
#define RECORD_SELF removed_worker_t
RECORD_DEFINE (removed_worker, 0, 0, "A worker that was removed.", REMOVED_WORKER)
#undef RECORD_SELF
#define RECORD_SELF removed_workers_t
RECORD_DEFINE (removed_workers, 0, 0, "The workers that were removed.", REMOVED_WORKERS)
#undef RECORD_SELF
#define RECORD_SELF group_member_t
RECORD_DEFINE (group_member, 0, 0, "A rank of a group.", GROUP_MEMBER)
#undef RECORD_SELF
#define RECORD_SELF group_shard_t
RECORD_DEFINE (group_shard, 0, 0, "An aggregator of a group.", GROUP_SHARD)
#undef RECORD_SELF
#define RECORD_SELF group_host_t
RECORD_DEFINE (group_host, 0, 0, "A worker of a group.", GROUP_HOST)
#undef RECORD_SELF
#define RECORD_SELF group_view_t
RECORD_DEFINE (group_view, 95, 0, "A group: its ranks and aggregators.", GROUP_VIEW)
#undef RECORD_SELF
#define RECORD_SELF rank_place_t
RECORD_DEFINE (rank_place, 0, 0, "Where a rank is among the ranks of its job.", RANK_PLACE)
#undef RECORD_SELF
#define RECORD_SELF task_order_t
RECORD_DEFINE (task_order, 0, 0, "Run this rank.", TASK_ORDER)
#undef RECORD_SELF
#define RECORD_SELF shard_order_t
RECORD_DEFINE (shard_order, 0, 0, "Host this aggregator.", SHARD_ORDER)
#undef RECORD_SELF
#define RECORD_SELF assignment_t
RECORD_DEFINE (assignment, 96, 0, "The complete list of what a worker must run.", ASSIGNMENT)
#undef RECORD_SELF
#define RECORD_SELF log_read_t
RECORD_DEFINE (log_read, 97, 0, "Read captured output.", LOG_READ)
#undef RECORD_SELF
#define RECORD_SELF log_chunk_t
RECORD_DEFINE (log_chunk, 98, 0, "Captured output.", LOG_CHUNK)
#undef RECORD_SELF
#define RECORD_SELF log_position_t
RECORD_DEFINE (log_position, 0, 0, "How far the output of a run was read.", LOG_POSITION)
#undef RECORD_SELF
#define RECORD_SELF log_lines_read_t
RECORD_DEFINE (log_lines_read, 170, 0, "Read captured output as lines.", LOG_LINES_READ)
#undef RECORD_SELF
#define RECORD_SELF log_line_t
RECORD_DEFINE (log_line, 0, 0, "A line of output.", LOG_LINE)
#undef RECORD_SELF
#define RECORD_SELF log_lines_t
RECORD_DEFINE (log_lines, 171, 0, "Captured output as lines.", LOG_LINES)
#undef RECORD_SELF
#define RECORD_SELF log_time_t
RECORD_DEFINE (log_time, 0, 0, "When output came.", LOG_TIME)
#undef RECORD_SELF
#define RECORD_SELF log_copy_t
RECORD_DEFINE (log_copy, 0, 0, "New output of a rank.", LOG_COPY)
#undef RECORD_SELF
#define RECORD_SELF log_copies_t
RECORD_DEFINE (log_copies, 173, 0, "Copies new output to a master.", LOG_COPIES)
#undef RECORD_SELF
#define RECORD_SELF log_follow_t
RECORD_DEFINE (log_follow, 304, 0, "Asks for new output at once.", LOG_FOLLOW)
#undef RECORD_SELF
#define RECORD_SELF task_orders_t
RECORD_DEFINE (task_orders, 100, 0, "The tasks that a worker must run.", TASK_ORDERS)
#undef RECORD_SELF
#define RECORD_SELF task_states_t
RECORD_DEFINE (task_states, 101, 0, "The tasks that a worker runs.", TASK_STATES)
#undef RECORD_SELF
#define RECORD_SELF task_states_get_t
RECORD_DEFINE (task_states_get, 118, 0, "Asks for the tasks that a worker runs.", TASK_STATES_GET)
#undef RECORD_SELF
#define RECORD_SELF shard_orders_t
RECORD_DEFINE (shard_orders, 102, 0, "The aggregators that a worker must run.", SHARD_ORDERS)
#undef RECORD_SELF
#define RECORD_SELF shard_states_t
RECORD_DEFINE (shard_states, 103, 0, "The aggregators that a worker hosts.", SHARD_STATES)
#undef RECORD_SELF
#define RECORD_SELF worker_health_t
RECORD_DEFINE (worker_health, 99, 0, "Whether a worker may get new ranks.", WORKER_HEALTH)
#undef RECORD_SELF
#define RECORD_SELF worker_view_t
RECORD_DEFINE (worker_view, 0, 0, "The last report of a worker.", WORKER_VIEW)
#undef RECORD_SELF
#define RECORD_SELF task_traffic_t
RECORD_DEFINE (task_traffic, 0, 0, "Bytes between a task and the aggregators.", TASK_TRAFFIC)
#undef RECORD_SELF
#define RECORD_SELF cluster_view_get_t
RECORD_DEFINE (cluster_view_get, 108, 0, "A master's soft state, please.", CLUSTER_VIEW_GET)
#undef RECORD_SELF
#define RECORD_SELF cluster_view_t
RECORD_DEFINE (cluster_view, 109, 0, "A master's soft state.", CLUSTER_VIEW)
#undef RECORD_SELF
#define RECORD_SELF task_file_t
RECORD_DEFINE (task_file, 0, 0, "Identifies a task: the content of the file that NEXUS_TASK_FILE names.", TASK_FILE)
#undef RECORD_SELF
#define RECORD_SELF master_list_t
RECORD_DEFINE (master_list, 104, 0, "The list of all masters.", MASTER_LIST)
#undef RECORD_SELF
#define RECORD_SELF task_join_t
RECORD_DEFINE (task_join, 105, 0, "A task asks for its group.", TASK_JOIN)
#undef RECORD_SELF
#define RECORD_SELF task_metrics_t
RECORD_DEFINE (task_metrics, 106, 0, "Metric values of a task.", TASK_METRICS)
#undef RECORD_SELF
#define RECORD_SELF task_stop_t
RECORD_DEFINE (task_stop, 107, 0, "The job is being stopped.", TASK_STOP)
#undef RECORD_SELF
/* clang-format on */

bool worker_name_check (const char *name)
{
    size_t size =
        strspn (name, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-");
    return size && !name[size];
}

bool worker_is_evicting (const worker_t *worker)
{
    return worker->protection.paused || (worker->drain && !worker->drain_wait.active);
}

bool worker_drain_is_due (const worker_t *worker, int64_t clock_ms)
{
    return worker->drain_wait.due_clock_ms && worker->drain_wait.due_clock_ms <= clock_ms;
}

bool worker_is_silent (const worker_t *worker)
{
    return worker->state == WORKER_LOST || worker->state == WORKER_UNREACHABLE;
}

bool task_state_has_gpu_news (const task_state_t *report, const task_run_t *run)
{
    const bool is_known = run->gpu_fault && *run->gpu_fault;
    return report->missed_gpus > run->missed_gpus ||
           (report->gpu_fault && *report->gpu_fault && !is_known);
}
