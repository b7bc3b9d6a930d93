/*  link_series - one series of tests between the leader and a worker at each of some sites

    1. All sites download at once. The sum shows what the leader's uplink carries at least.
    2. The sites that are due upload at once.
    3. If the leader's downlink may have limited that, they upload again, one after another.

    The bytes travel on the control connections, so a series needs no job and no open port.
*/
#pragma once

#include "actors/survey/bursts.h"
#include "runtime/array.h"
#include "runtime/behaviour.h"

enum { LINK_SERIES_SITES_MAX = 16 };

typedef struct {
    /*  Set by the caller: */
    char site[64];
    record_key_t worker;
    uint64_t round_trip_us;
    bool is_due; /* else it only helps to fill the leader's uplink */
    /*  The result, in bytes a second: */
    uint64_t uplink, downlink;
    bool has_failed;

    bursts_t bursts;
    bool takes_part;   /* in this step */
    size_t unanswered; /* requests of its burst */
} link_member_t;

typedef enum { SERIES_IDLE, SERIES_DOWN, SERIES_UP, SERIES_ALONE } link_step_t;

typedef struct {
    uint64_t request;
    size_t member;
} link_request_t;

/*  All zero: idle. */
typedef struct {
    link_member_t members[LINK_SERIES_SITES_MAX];
    size_t count;
    uint64_t uplink, downlink; /* of the leader; the caller may set what it knows already */

    link_step_t step;
    size_t next; /* the member that uploads alone next */
    ARRAY (link_request_t) open;
    int64_t began_ns;            /* of the bursts that are under way */
    uint64_t arrived, trip_us;   /* the bytes of the full ones so far, and their shortest round trip */
} link_series_t;

/*  Begins with the members that the caller has set. The series has ended when step is SERIES_IDLE again. */
void link_series_start (link_series_t *self, context_t *ctx);
/*  Returns false if the reply does not belong to the series. */
bool link_series_take_reply (link_series_t *self, context_t *ctx, const message_t *reply);
void link_series_clear (link_series_t *self);
