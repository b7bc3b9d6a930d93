/*  planning - what tests of the scheduler's pure parts share: they play the scheduler's actor */
#pragma once

#include "actors/protocol/messages/cluster_version.h"
#include "actors/scheduler/queue.h"
#include "tests/unit/ledger_fixture.h"

static inline void planning_read (ledger_fixture_t *fixture, cluster_state_t *cluster)
{
    nexus_error_t error;
    tables_txn_t *txn = tables_begin (fixture->tables, false, NULL);
    if (cluster_state_read (cluster, txn, &error))
        WORLD_FAIL ("%s", error.text);
    tables_abort (&txn);
}

/*  Returns a loaded job, or one of the index; or NULL. It is valid until the next read. */
static inline const cluster_job_t *planning_find (ledger_fixture_t *fixture,
                                                  const cluster_state_t *cluster, const char *id)
{
    const queue_entry_t *entry = queue_index_find (&cluster->queue, id);
    if (!entry)
        return cluster_find_job (cluster, id);
    cluster_job_t *job = arena_alloc (&fixture->arena, sizeof (*job));
    cluster_expand_entry (cluster, entry, job);
    return job;
}

static inline nexus_code_t planning_propose (ledger_fixture_t *fixture, queue_decision_t *decision,
                                             int64_t clock_ms)
{
    const char *id = decision->job->job.id;
    nexus_code_t code = NEXUS_OK;
    decision->places.clock_ms = decision->shrink.clock_ms = decision->move.clock_ms = clock_ms;
    if (decision->placed)
        code = ledger_fixture_apply (fixture, &place_job_record, &decision->places);
    else if (decision->shrinks)
        code = ledger_fixture_apply (fixture, &shrink_job_record, &decision->shrink);
    else if (decision->moves)
        code = ledger_fixture_apply (fixture, &move_shard_record, &decision->move);
    else if (decision->yields_to)
        code = COMMAND (fixture, preempt_job, .job_id = id,
                        .yields_to = decision->yields_to->job.id, .clock_ms = clock_ms);
    else
        code = COMMAND (fixture, explain_job, .job_id = id,
                        .reason = wait_reason_name (decision->reason), .message = decision->message,
                        .clock_ms = clock_ms);
    return code;
}

static inline void planning_apply (ledger_fixture_t *fixture, queue_decision_t *decision,
                                   int64_t clock_ms)
{
    if (planning_propose (fixture, decision, clock_ms))
        WORLD_FAIL ("the ledger refuses a decision: %s", fixture->error.text);
}

/*  Returns a job as the API shows it: with the reason that it has now. */
static inline job_t planning_show (ledger_fixture_t *fixture, cluster_state_t *cluster,
                                   const reservation_t *reservation, int64_t clock_ms,
                                   const char *id)
{
    job_t job = ledger_fixture_job (fixture, id);
    queue_question_t question = {.job_id = id};
    planning_read (fixture, cluster);
    queue_explain (cluster, reservation, clock_ms, &question, 1, &fixture->arena);
    if (question.answer.reason) {
        job.reason = wait_reason_name (question.answer.reason);
        job.message = question.answer.message;
    }
    return job;
}
