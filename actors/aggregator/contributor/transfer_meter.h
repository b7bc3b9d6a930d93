/*  transfer_meter - joins the calls that move a rank's model into one transfer, and estimates its end

    Its owner looks at the open calls several times a second, and reports those that move the model. A
    transfer ends when there has been none for a second. While nothing arrives, the rest is expected to
    take at least as long as that silence. Pure functions; times are positive.
*/
#pragma once

#include "actors/protocol/messages/model_transfer.h"

/*  All zero at first. */
typedef struct {
    model_transfer_t transfer; /* the result */

    /*  Private. */
    bool has_ended_one;
    uint64_t started;  /* bytes of the calls of this transfer */
    uint64_t expected; /* it has at least so many */
    uint64_t mark;     /* bytes_done after its first second, in which the near parts arrive */
    int64_t begun_ns, active_ns, marked_ns;
    int64_t arrived_ns; /* when bytes_done grew last */
} transfer_meter_t;

/*  In bytes without encoding. */
typedef struct {
    uint64_t started; /* of the calls that are new since the last sample */
    uint64_t missing; /* what the open calls lack */
    uint64_t model;   /* as the program has announced it; 0: not known */
    bool is_whole;    /* the rank needs all of it again */
} transfer_sample_t;

void transfer_meter_take (transfer_meter_t *self, const transfer_sample_t *sample, int64_t now_ns);
/*  Ends the transfer, so that the next call begins another one. */
void transfer_meter_end (transfer_meter_t *self);
/*  Returns for how long the transfer has run; 0: there is none. */
int64_t transfer_meter_age_ns (const transfer_meter_t *self, int64_t now_ns);
