/*  node - the root actor of a node, and what masters and workers share

    Critical actors of a node (ZAP, links, Raft log, ledger, election) are never restarted: if one
    of them ends, the state of the node may be wrong. So the node ends with the reason, and its
    service manager restarts it.
*/
#pragma once

#include "actors/protocol/messages/config.h"
#include "runtime/host.h"
#include "transport/link.h"

/*  The arguments of the root actor. It starts its children in order, then connects to the
    masters, and fails when a child ends. All pointers are borrowed. */
typedef struct {
    const child_t *children;
    size_t count;
    const link_dial_t *dials; /* sent to "link" when all children run */
    size_t dial_count;
    bool is_ephemeral; /* when the tasks have stopped, "agent" decides when the worker ends */
} node_args_t;

extern const behaviour_t node_behaviour; /* "node" */

/*  The masters that a node connects to when it starts. */
typedef struct {
    link_dial_t *dials;
    size_t dial_count;
    record_key_t witnesses[LINK_WITNESSES_MAX]; /* the voters: they must accept this process */
    size_t witness_count;
} node_masters_t;

/*  Returns the masters of a configuration file. The array is in the arena; the texts are
    borrowed. */
master_t *node_configured_masters (const peer_config_t *peers, size_t count, arena_t *arena);
/*  Lists the masters to connect to: all that have an address, except for this node itself.
    masters is borrowed. */
void node_plan_dials (const master_t *masters, size_t count, const record_key_t *self,
                      arena_t *arena, node_masters_t *out);

/*  Reads a configuration from text, or from the file if text is NULL. The error lists all faults
    with file, line and field. The memory of value is in the arena. */
int node_config_load (const record_t *record, const char *file, const char *text, arena_t *arena,
                      void *value, nexus_error_t *error);

/*  Opens the log that a configuration describes. *ret_fd is its file, which the caller closes
    after the log, or -1. */
log_t *node_log_open (const log_config_t *config, const char *name, int *ret_fd,
                      nexus_error_t *error);

/*  Creates the node's directory (0700) if its parent exists, and locks it for this process.
    Returns a descriptor that holds the lock, or -1. DIR/node.lock contains the process id. */
int node_lock_dir (const char *dir, nexus_error_t *error);
