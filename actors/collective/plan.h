/*  plan - who sends what to whom in a call, and in which order it is added

    A plan is one member's part of a call: a list of *tasks*. A task combines its sources, and writes
    the result to the caller's memory, sends it to other ranks, or does both. What a task sends is a
    *stream*; it travels in pieces, and all tasks advance at the same time.

    A plan is a pure function of the layout and the arguments, so all members compute plans that fit
    together. docs/internals/communicators.md shows the paths of each operation.
*/
#pragma once

#include "actors/collective/layout.h"
#include "actors/collective/terms.h"
#include "runtime/array.h"

enum {
    PLAN_SMALL_GROUP = 16, /* up to this size, each member may send to all others in each call */
    PLAN_PIECE_BYTES = 256 << 10,
    PLAN_WINDOW_BYTES = 32 << 20, /* of all streams of a call that a member must keep */
};

typedef struct {
    size_t rank;   /* this member's own: the task's input */
    size_t stream; /* of that rank */
    bool wide;     /* combine.h */
    bool paced;    /* its sender waits for grants */
} plan_source_t;

typedef struct {
    size_t count;                      /* elements */
    size_t first_source, source_count; /* in plan_t.sources, in the order of the additions */
    size_t first_target, target_count; /* in plan_t.targets */
    size_t stream;
    const void *input;
    void *output; /* or NULL */
    size_t divisor;
    bool wide;
    bool paced;  /* the first target must keep pieces until it can use them, and sends grants */
    bool copies; /* another task overwrites the input before all targets have it */
} plan_task_t;

typedef struct {
    ARRAY (plan_task_t) tasks;
    ARRAY (plan_source_t) sources;
    ARRAY (size_t) targets; /* ranks */
    size_t piece;           /* elements */
    size_t window;          /* pieces of a stream that may be on their way */
} plan_t;

/*  Fills an empty plan. For a receive, arguments->peer is the member whose send has matched. */
void plan_make (plan_t *self, const layout_t *layout, const comm_arguments_t *arguments);
void plan_free (plan_t *self);

/*  Returns the number of pieces of a task. An empty stream has one, so that its count is compared. */
size_t plan_count_pieces (const plan_t *self, const plan_task_t *task);
