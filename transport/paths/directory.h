/*  directory - the workers that the lanes of one worker may dial, and how they reach them (path.h)

    It has the endpoints of each peer, and the last report of each link that dials it. It belongs to
    one actor, and uses no socket.
*/
#pragma once

#include "runtime/behaviour.h"
#include "runtime/key_table.h"
#include "transport/paths/path.h"

enum {
    DIRECTORY_ENDPOINTS_MAX = PATH_ADDRESSES_MAX + 1,
    DIRECTORY_SILENT_MS = 60000 /* a link that has sent nothing for so long has ended */
};

/*  A link that dials a peer. */
typedef struct {
    address_t link;
    char job_id[64];         /* of its rank; empty: it is the worker's own */
    const message_t *report; /* its last path_report, retained; or NULL */
    int64_t heard_ns;
    int64_t down_ns; /* since when it has no connection, if so */
} directory_user_t;

typedef struct {
    record_key_t key;
    char name[64], site[64];
    arena_t arena;
    const char *endpoints[DIRECTORY_ENDPOINTS_MAX]; /* in the order in which to try them */
    size_t endpoint_count;
    bool small_segments; /* a link has asked for them since the endpoints changed */
    bool listed;
    int64_t left_ns, left_down_ns; /* of the last link that ended after long without a connection */
    ARRAY (directory_user_t) users;
} directory_peer_t;

/*  The most flows that a link had to a site. It outlasts the job, so the next one begins at full speed. */
typedef struct {
    char name[64];
    uint64_t flows;
    int64_t seen_ns;
} directory_site_t;

/*  All zero is an empty directory. */
typedef struct {
    key_table_t peers; /* directory_peer_t */
    ARRAY (directory_site_t) sites;
} directory_t;

/*  What the views say about a worker. */
typedef struct {
    record_key_t key;
    const char *name;     /* may be empty */
    const char *endpoint; /* the one that older releases use; may be empty */
    record_strings_t addresses;
    const char *site; /* may be NULL */
} directory_host_t;

/*  How the detour leads to a peer (detour.h). */
typedef struct {
    const char *endpoint; /* as in a path_found */
    path_kind_t kind;
    const char *via;
    uint64_t round_trip_us;
    const char *failures;
} directory_detour_t;

void directory_clear (directory_t *self);

/*  Adds or changes a peer. Leaves out private endpoints that are also in `own`: they lead to this
    worker, not to the peer. If the endpoints of a known peer change, tells its links and returns true. */
bool directory_upsert (directory_t *self, context_t *ctx, const directory_host_t *host,
                       const record_strings_t *own);
/*  Removes the peers that were not passed to directory_upsert since the last call. */
void directory_prune (directory_t *self);
/*  Returns the peer with this key, or NULL. */
directory_peer_t *directory_find (const directory_t *self, const record_key_t *key);

/*  Answers a path_find for this peer. found has all but the endpoints. */
void directory_answer (directory_peer_t *peer, context_t *ctx, const message_t *request,
                       path_found_t found);
/*  Takes a path_report about this peer. */
void directory_take_report (directory_peer_t *peer, const context_t *ctx, const message_t *message);

/*  Notes the job of the rank on this node, if it dials the peer. */
void directory_note_job (directory_peer_t *peer, const record_key_t *node, const char *job_id);

/*  Notes that a link has so many flows to this peer. */
void directory_note_flows (directory_t *self, const directory_peer_t *peer, uint64_t flows,
                           int64_t now_ns);
/*  Returns the most that were noted for the site of this peer in the last hour, or 0. */
uint64_t directory_recall_flows (const directory_t *self, const directory_peer_t *peer,
                                 int64_t now_ns);

/*  Forgets the links that are silent, and those on nodes for which `exists` returns false. */
void directory_expire (directory_t *self, const context_t *ctx,
                       bool (*exists) (const void *owner, const record_key_t *node),
                       const void *owner);

/*  Sums up the reports about a peer, with texts in the arena. Returns false if no link dials it. */
bool directory_describe (const directory_peer_t *peer, const directory_detour_t *detour,
                         int64_t now_ns, arena_t *arena, path_t *ret_path);

/*  Appends to a list of reasons with this size, after a semicolon. Cuts it between characters. */
void directory_add_failure (char *list, size_t size, const char *format, ...)
    __attribute__ ((format (printf, 3, 4)));
