/*  observations - what one node measures during a drill

    Pure: the caller passes the time, in milliseconds after the begin of the cut. It is negative
    before that. Both structs are all zero at first.
*/
#pragma once

#include "actors/protocol/tables/drill.h"
#include "runtime/array.h"

/*  ---- the time without a leader ---------------------------------------------------------- */

/*  A master goes on believing in a leader that it cannot reach, until its timeout. So an outage
    lasts from the last confirmed read before a change of the leader to the first one after it. */
typedef struct {
    drill_outage_t items[DRILL_OUTAGES_MAX];
    size_t count;
    int64_t confirmed_ms;
    bool is_open; /* the last item */
} outages_t;

void outages_note_change (outages_t *self);
void outages_note_read (outages_t *self, int64_t now_ms);
/*  Extends an open outage until now. */
void outages_update (outages_t *self, int64_t now_ms);

/*  Returns how long all of these masters had an outage at once. */
uint64_t outages_common_ms (const drill_observation_t *const *masters, size_t count);

/*  ---- the pauses of ranks ---------------------------------------------------------------- */

typedef struct {
    char job_id[64];
    uint64_t rank;
    int64_t pause_ms;
    int64_t counted_ms; /* pause_ms covers the time until then */
    int64_t since_ms;   /* the begin of its last wait */
    bool waits;
} rank_pause_t;
typedef ARRAY (rank_pause_t) pauses_t;

/*  Takes a rank's exchange_profile.stalled_ms. A rank that waits sends that every second. */
void pauses_note (pauses_t *self, const char *job_id, uint64_t rank, uint64_t stalled_ms,
                  int64_t now_ms);
/*  Returns whether the rank still waits because of a cut that has ended at end_ms. */
bool pause_lasts (const rank_pause_t *pause, int64_t end_ms, int64_t now_ms);
