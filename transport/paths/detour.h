/*  detour - connects the lanes of a worker to peers that they cannot dial themselves

    Each peer gets a port on loopback. For each connection there, these ways race, the next one after
    500 ms: to the peer through the proxy or with small segments; the peer dials back; a tunnel through
    another worker; a tunnel through a master (tunnel_broker.h). The winner is bridged to the connection.
    When a better way works later, the connection is closed, and its link dials again. The link also
    finds out if a connection stalls (stall.h); then its host comes last for ten minutes.

    A second port takes the further flows of a link. They go the way of the first connections without
    a race, have limits of their own, and their failure says nothing about that way.

    It also opens this worker's end of the tunnels that peers ask for.

    It belongs to an I/O actor, which polls the two descriptors, passes messages on, and calls
    detours_step.
*/
#pragma once

#include "transport/paths/directory.h"
#include "transport/connect/host_port.h"

typedef struct detours detours_t;

/*  The way to a master, as the control link knows it. */
typedef struct {
    record_key_t key;
    char name[64];
    bool up;
    host_port_t doors[2];
    size_t door_count;
    bool websocket;
    bool direct; /* without the proxy, even if one applies */
} detour_master_t;

/*  lane_port: where this worker's lane listens on 127.0.0.1; 0: nowhere. Borrows the directory.
    Starts a connector as a child of the actor. */
detours_t *detours_new (context_t *ctx, directory_t *directory, uint16_t lane_port,
                        nexus_error_t *error);
void detours_destroy (detours_t **self_p);

/*  Replaces the list of masters. */
void detours_set_masters (detours_t *self, const detour_master_t *masters, size_t count);
/*  Returns a master with a connection, each time the next one; or NULL. */
const record_key_t *detours_next_master (detours_t *self);

/*  Returns the two detours of a path_found; empty if no port can be opened. */
path_found_t detours_listen (detours_t *self, const record_key_t *key);
/*  Returns how many further flows this worker and its ranks may open in all. It accepts as many. */
size_t detours_flow_budget (const detours_t *self);
/*  Tries better paths to a peer now, because its addresses have changed. */
void detours_review (detours_t *self, const record_key_t *key);
/*  Ends all connections with peers that the directory no longer has. */
void detours_prune (detours_t *self);

/*  Takes a reply, a tunnel_order, tunnel_failed or tunnel_offer of a master, or a local
    tunnel_attach or tunnel_dial. Returns false if the message is for someone else. */
bool detours_receive (detours_t *self, const message_t *message);

/*  Call detours_copy while this descriptor is readable. */
int detours_copy_fd (const detours_t *self);
void detours_copy (detours_t *self);
/*  Call detours_step while this descriptor is readable, after messages, and after the time in ms that
    it has returned, at most 1,000. */
int detours_step_fd (const detours_t *self);
int64_t detours_step (detours_t *self);
bool detours_are_opening (const detours_t *self);

/*  Describes the worst connection to a peer. The texts are valid until the next call of any function. */
directory_detour_t detours_describe (detours_t *self, const record_key_t *key);
