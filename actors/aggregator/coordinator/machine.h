/*  machine - the state machine of a coordinator

    It takes views and reports, and derives each decision from the last report of each rank and the
    position. So a coordinator that starts empty, or that has only listened so far, decides correctly as
    soon as the ranks have reported.

        intervals    sets of batches or ranks
        position     what the group has done
        peers        the ranks
        roles        which of them the common work waits for
        grants       who trains what
        rounds       the limit, and when a round closes
        timelines    the founder

    Pure functions; times are positive.
*/
#pragma once

#include "actors/aggregator/coordinator/grants.h"
#include "actors/aggregator/coordinator/roles.h"
#include "actors/aggregator/coordinator/rounds.h"
#include "actors/aggregator/coordinator/timelines.h"
#include "actors/protocol/messages/cluster.h"

/*  What all ranks learn at once when it changes. */
typedef struct {
    uint64_t timeline, passes, begun, opened, training, is_closed;
    int64_t founder, leader;
} headline_t;

typedef struct {
    position_t position;
    pass_opening_t offer; /* the latest pass that a rank has offered; owns its note */
    peers_t peers;
    grants_t grants;
    rounds_t rounds;
    link_classes_t classes;
    timelines_t timelines;
    headline_t headline;
    uint64_t serial; /* before the first directive of the newest peer */
    int64_t start_ns;
    bool decides;
    size_t min_ranks; /* 0 once a rank has succeeded */
    bool is_first_start;
    bool is_closed; /* as in a directive */
    char waits_for[200];
    uint64_t ended_at; /* as in a directive */
} machine_t;

void machine_init (machine_t *self, uint64_t random, int64_t now_ns);
void machine_free (machine_t *self);

/*  decides: this is the coordinator in use. */
void machine_set_view (machine_t *self, const group_view_t *view, bool decides);
/*  Takes a report. Returns false if it is malformed or old, or the view does not name its sender. */
bool machine_receive (machine_t *self, const record_key_t *sender, const rank_report_t *report,
                      int64_t now_ns);

/*  The directive is valid during the call. */
typedef void (machine_send_fn) (void *context, const record_key_t *rank,
                                const rank_directive_t *directive);
/*  Decides, and sends the directives that are due. Call it after reports, and ten times a second. Its
    time grows with the number of ranks. */
void machine_decide (machine_t *self, int64_t now_ns, machine_send_fn *send, void *context);
