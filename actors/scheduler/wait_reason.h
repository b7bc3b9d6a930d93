/*  wait_reason - why the scheduler lets a job wait

    Jobs and API answers have the names as texts, beside the reasons that the ledger gives.
*/
#pragma once

typedef enum {
    WAIT_NONE,       /* no reason of the scheduler */
    WAIT_CAPACITY,   /* too few resources are free */
    WAIT_NO_WORKER,  /* no worker matches */
    WAIT_ORDER,      /* other jobs are ahead of it */
    WAIT_QUOTA,      /* it exceeds its owner's quota */
    WAIT_PREEMPTING, /* ranks of other jobs stop for it */
    WAIT_NO_MEMORY,  /* the leader cannot plan it */
    WAIT_REASONS
} wait_reason_t;

/*  Returns "" for WAIT_NONE. */
const char *wait_reason_name (wait_reason_t reason);
/*  Returns WAIT_NONE for all other names. */
wait_reason_t wait_reason_find (const char *name);
