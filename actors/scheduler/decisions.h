/*  decisions - the result of a plan: what the scheduler proposes next */
#pragma once

#include "actors/protocol/rules/resize.h"
#include "actors/protocol/rules/sizing.h"
#include "actors/scheduler/cluster_state.h"

enum { QUEUE_DECISIONS_MAX = 512 };

/*  A job gets workers, gives some up, or gets another reason in its record. The caller sets time_ms
    and clock_ms of the commands. */
typedef struct {
    const cluster_job_t *job;
    bool placed, shrinks, moves, resizes;
    place_job_t places;  /* if placed */
    shrink_job_t shrink; /* if it shrinks */
    move_shard_t move;   /* if it moves an aggregator */
    resize_job_t resize; /* if it resizes */
    const cluster_job_t *yields_to; /* the whole job is preempted for this one; or NULL */
    wait_reason_t reason;           /* otherwise */
    const char *message;
} queue_decision_t;

typedef struct {
    queue_decision_t items[QUEUE_DECISIONS_MAX];
    size_t count;
    size_t waiting; /* jobs that were tried and got no workers */
    bool is_cut;    /* the plan has not come to the end of the queue */
} queue_decisions_t;
