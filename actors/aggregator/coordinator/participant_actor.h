/*  participant_actor - the actor "participant", which connects a rank to the coordinators of its job

    It runs on the lane's thread, so reports leave while the program computes. It is silent until the
    program opens the participant.

    Takes: group_view from "contributor", participant_wake from the program, rank_directive from the
    coordinators.
    Sends: rank_report to the coordinators; link_dial and link_hangup to "lane".
*/
#pragma once

#include "actors/aggregator/contributor/contributor.h"
#include "actors/aggregator/coordinator/participant.h"

#include <pthread.h>

/*  What the program and the actor share. It is the actor's argument. */
typedef struct {
    pthread_mutex_t lock; /* of participant and is_woken */
    pthread_cond_t changed;
    participant_t participant;
    bool is_woken; /* a participant_wake is on its way */
    contributor_shared_t *counters;
} participant_shared_t;

/*  The arguments must outlive it. */
participant_shared_t *participant_shared_new (const contributor_args_t *args);
void participant_shared_destroy (participant_shared_t **self_p);
/*  Returns whether the program must send a participant_wake. Call it after a call, with the lock. */
bool participant_shared_must_wake (participant_shared_t *self);

extern const behaviour_t participant_behaviour;

#define PARTICIPANT_WAKE(F) F (BOOL, unused, _, .doc = "A report is due.")
RECORD_DECLARE (participant_wake, PARTICIPANT_WAKE)
