/*  preparation - what a worker holds for a rank from the start of its preparer to the rank's end

    The preparer and the program write to one pipe, so they have one log. The lock that the preparer
    hands over keeps the environment in the cache.
*/
#pragma once

#include "actors/executor/process/launch.h"
#include "actors/protocol/messages/adopted.h"

enum { PREPARATION_TEXT_MAX = 200 };

typedef struct {
    char job_id[64];
    uint64_t rank;
    record_bytes_t secrets; /* as in the order with which the preparer has started */
    launch_setup_t launch;
    int reports; /* the worker's end of the socket; -1 after the preparer's end */
    int lock;    /* -1: the environment is not ready */
    int image;   /* as lock, for launch.image_digest */
    enclosure_t *enclosure; /* borrowed */
    bool builds; /* the preparer has written to the cache */
    char phase[PREPARATION_TEXT_MAX], failure[PREPARATION_TEXT_MAX];
    arena_t arena;
} preparation_t;

/*  *ret_output gets the read end of the pipe, which the caller closes. */
preparation_t *preparation_new (const task_order_t *order, int *ret_output, nexus_error_t *error);
/*  Opens the socket for the next puller or preparer, and sets which of them that is. */
int preparation_begin_step (preparation_t *self, const task_order_t *order, nexus_error_t *error);
/*  Accepts NULL. */
void preparation_destroy (preparation_t **self_p);

/*  Leaves it to the next process of a restarting worker, as an item of this owner. */
void preparation_leave (const preparation_t *self, adoption_t *adoption, uint64_t owner);
/*  Returns the preparation of such an item. */
preparation_t *preparation_adopt (const adoption_t *adoption, const adopted_preparation_t *former);

/*  Takes the reports that have arrived. Returns false if no more can come. */
bool preparation_read (preparation_t *self);
/*  Closes one of its descriptors, and sets it to -1. Accepts -1. */
void preparation_close (int *fd);
