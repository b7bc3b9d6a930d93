/*  detour_private - what the files of the detours share

    A file calls only files that come before it:

    detour_route.c    the connections that work, and what is learned from their end
    detour_answer.c   this worker as the callee
    detour_search.c   this worker as the caller
    detour.c          the ports on loopback, and what the actor calls
*/
#pragma once

#include "transport/bridge.h"
#include "transport/connect/websockets.h"
#include "transport/paths/detour.h"
#include "transport/paths/detour_leg.h"
#include "transport/paths/tunnel_broker.h"

enum {
    DETOUR_OPENING_MAX =
        4 * TUNNELS_PER_NODE_MAX, /* searches, and as many answers, without flows */
    DETOUR_TEXT_SIZE = 301
};

/*  A kind of path, and its host. */
typedef struct {
    path_kind_t kind;
    record_key_t host; /* zero: it has none */
    size_t endpoint;   /* without a tunnel: the index of the peer's endpoint */
    char via[HOST_PORT_TEXT_SIZE];
    uint64_t round_trip_us;
} detour_way_t;

/*  A port on loopback. */
typedef struct {
    int fd;
    char endpoint[ORIGIN_TEXT_MAX];
} detour_port_t;
enum { DETOUR_FIRST, DETOUR_FLOWS, DETOUR_PORTS };

/*  A peer that a link has asked for. */
typedef struct {
    record_key_t key;
    origin_alias_t alias;
    detour_port_t ports[DETOUR_PORTS];
    detour_way_t proven; /* has worked lately, so it is tried first; or the kind none */
    int64_t proven_ns;   /* when it worked last */
    record_key_t avoided;
    int64_t avoided_until_ns;
    /*  When another key has answered at this endpoint: [0] without the proxy, [1] with it. */
    int64_t wrong_ns[2][DIRECTORY_ENDPOINTS_MAX];
    int64_t review_ns; /* when better paths are tried; 0: no detour is in use */
    unsigned reviews;
    char failures[PATH_MASTER + 1][DETOUR_TEXT_SIZE]; /* by kind */
} detour_peer_t;

/*  A connection that works. */
typedef struct {
    bridge_t *bridge; /* side 0 leads to the peer */
    record_key_t peer;
    bool caller;
    bool flow;         /* a further one of its link */
    leg_door_t door;   /* where its leg has connected */
    detour_way_t way;  /* only for the caller */
    uint64_t received; /* bytes at the last check */
    int64_t heard_ns;  /* when that number has grown last; 0: its silence was noted */
} detour_route_t;

typedef struct detour_search detour_search_t;
typedef struct detour_answer detour_answer_t;

struct detours {
    context_t *ctx;
    directory_t *directory;
    uint16_t lane_port;
    leg_poll_t poll;
    bridges_t *bridges;
    ARRAY (detour_master_t) masters;
    size_t master_next;
    key_table_t peers; /* detour_peer_t */
    ARRAY (detour_route_t *) routes;
    ARRAY (detour_search_t *) searches;
    ARRAY (detour_answer_t *) answers;
    size_t flow_searches, flow_answers; /* how many of them are for further flows */
    websockets_t websockets;            /* of sessions */
    int64_t check_ns;
    char failures[1001]; /* for detours_describe */
};

/*  ---- detour_route.c --------------------------------------------------------- */

/*  Returns the master with this key, or NULL. */
const detour_master_t *detour_find_master (const detours_t *self, const record_key_t *key);
/*  Connects a leg to the host of a tunnel: at its doors, or if it has none, to that master in the way
    of the control link. A leg that knows a door tries only that one, if the host has it. */
void detour_connect_host (detours_t *self, leg_t *leg, const record_strings_t *doors,
                          const record_key_t *master);

/*  Returns whether this worker may have one more first connection: a tunnel, or a direct one. */
bool routes_have_room (const detours_t *self, bool tunnel);
/*  Returns whether it may begin to open one more flow, as the caller or as the callee. */
bool routes_have_room_for_flow (const detours_t *self, bool caller);
/*  Bridges a leg that works to the socket of a link, or with -1 to this worker's lane. Takes over both
    sockets. model has peer, caller, flow and way. */
int route_open (detours_t *self, const detour_route_t *model, leg_t *leg, int link_fd,
                nexus_error_t *error);
void route_close (detours_t *self, size_t i);
bridge_ended_fn route_ended;
/*  Notes which routes have become silent. Call it every second. */
void routes_check (detours_t *self);
/*  Returns the caller's worst first connection to a peer, or NULL. */
const detour_route_t *route_find_worst (const detours_t *self, const record_key_t *peer);
/*  Returns the first connection that further flows follow: the one that was heard last. Or NULL. */
const detour_route_t *route_find_leading (const detours_t *self, const record_key_t *peer,
                                          bool caller);

/*  ---- detour_answer.c -------------------------------------------------------- */

void answer_start (detours_t *self, const message_t *order);
/*  Does the same for a tunnel_dial. */
void answer_dial (detours_t *self, const message_t *request);
bool answers_take_reply (detours_t *self, const message_t *reply);
void answers_step (detours_t *self);
void answers_clear (detours_t *self);

/*  ---- detour_search.c ---------------------------------------------------------- */

/*  Finds a way for the socket of a link, and takes it over. */
void search_start (detours_t *self, detour_peer_t *peer, int link_fd);
/*  The same for a further flow. */
void search_follow (detours_t *self, detour_peer_t *peer, int link_fd);
/*  Tries the kinds that are better than this one. */
void search_review (detours_t *self, detour_peer_t *peer, path_kind_t kind);
bool searches_take_reply (detours_t *self, const message_t *reply);
bool searches_take_attach (detours_t *self, const message_t *attach);
void searches_take_failed (detours_t *self, const tunnel_failed_t *failed);
void searches_step (detours_t *self);
/*  Ends the searches to a peer. */
void searches_cancel (detours_t *self, const record_key_t *peer);
