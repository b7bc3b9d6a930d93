/*  flow_count - how many flows a sender wants over a distance

    It begins with 4, and doubles them while that raises the rate by 15 %. It tries again when the
    rate has fallen: new flows are fast until their first loss. While the path mostly has a
    long queue, it is full, and more flows would only lose more packets. Only time counts in which more flows
    would have had something to carry. Pure.
*/
#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum { FLOWS_FIRST = 4 };

typedef struct {
    size_t wanted;
    bool moves;         /* the backlog is large, and some of it has arrived */
    size_t open;        /* flows during this measurement */
    int64_t time_us;    /* of it; negative while new flows gain speed */
    int64_t queued_us;  /* of that time, the path had a long queue */
    uint64_t bytes;     /* that have arrived in it */
    size_t last_open;   /* flows during the last measurement */
    double last, best;  /* bytes a second: of the last one; the highest since the last decision */
    unsigned low_rates; /* measurements in a row that were much lower than the best */
    unsigned fullness;  /* measurements with a long queue, minus later ones without */
} flow_count_t;

/*  What has happened since the last sample. */
typedef struct {
    int64_t elapsed_us;
    uint64_t arrived;               /* bytes, without repetitions */
    uint64_t backlog;               /* bytes that have not arrived yet */
    size_t open;                    /* flows */
    int64_t round_trip_us, base_us; /* now; the shortest */
} flow_sample_t;

/*  remembered is how many flows an earlier connection to the peer or its site had, or 0. */
flow_count_t flow_count_make (size_t remembered);
void flow_count_step (flow_count_t *self, const flow_sample_t *sample);
