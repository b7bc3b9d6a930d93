/*  peers - the ranks as a coordinator knows them, and their sums */
#pragma once

#include "actors/aggregator/coordinator/position.h"

enum { PEER_NONE = -1 };

/*  The process that the view names for a rank. */
typedef struct {
    record_key_t key; /* zero: none runs */
    bool is_placed;   /* it runs, or will soon */
    bool is_old;      /* it ran before this coordinator, so it may know more */

    /*  From its last report. */
    int64_t heard_ns; /* 0: never */
    uint64_t sequence, directive;
    rank_state_t state;
    uint64_t timeline, passes, begun; /* of its position */
    bool has_told;                    /* it has sent its sets once */
    intervals_t unmerged;

    intervals_t leased;
    uint64_t held; /* batches that it will train, also those that others have trained meanwhile */
    intervals_t yielded; /* what idle ranks have taken from it; its reports name those that it has issued */
    int64_t granted_ns;  /* when it got its last lease */
    bool keeps_leases;   /* set by grants_count: it is healthy, and not overdue */

    bool is_due;           /* it needs a directive */
    uint64_t serial;       /* of its last directive */
    uint64_t lease_serial; /* of the first one with the last change of leased; 0: it has got that */
    uint64_t bulk_serial;  /* of one with large sets or a large note; 0: it has got that */
    int64_t sets_ns;       /* when it got the sets last */

    /*  Set by peers_count. */
    bool trains;                        /* in the current timeline */
    bool is_active;                     /* it has that timeline, and is neither stalled nor silent */
    bool is_healthy;                    /* it trains, and is active */
    bool is_present;                    /* it trains, and was healthy lately */
    rank_role_t role;                   /* roles.h */
    bool is_in_pass;                    /* it is healthy, and in the open pass */
    bool has_share;                     /* it takes batches of the open pass, or will soon */
    int64_t healthy_ns, contributed_ns; /* when it was healthy last, and also contributed */
    double batch_ns; /* its time for a batch; the mean of the others if that is not known */
} peer_t;

typedef struct {
    peer_t *items; /* by rank */
    size_t count;

    /*  Set by peers_count. */
    int64_t now_ns;
    size_t training, left; /* ranks */
    uint64_t unmerged;     /* batches of those that train */
    int leader;            /* or PEER_NONE */
    double speed;          /* batches in a ns, of those with a share */
    double batch_ns;       /* of the fastest of them that is prompt */
} peers_t;

/*  Forgets a process. */
void peer_reset (peer_t *self);
/*  Notes that leased has changed, which its next directive tells it. */
void peer_change_leases (peer_t *self);
void peers_count (peers_t *self, const position_t *position, int64_t now_ns);
