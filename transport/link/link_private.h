/*  link_private - what the files of the link share

    A file calls only files that come before it in this list. It may pass one of link_t.handlers to
    context_poll, but never calls one.

    - link_records.c: the records of link.h
    - link_peers.c: the table of peers, and which of them are connected
    - link_connection.c: frames and the link's own records on one connection
    - link_service.c: when this process may send: its service number
    - link_attempt.c: tries one way to a peer
    - link_flows.c, link_flows_dial.c: further flows of a connection
    - link_send.c: messages that wait for a peer, and how they become frames
    - the other files of link_dial.h: connections that this node opens
    - link_channels.c: the connections for files and logs
    - link_accept.c: connections that peers open
    - link_keys.c: follows the keyring, and replaces this node's key
    - link_duplicates.c: rejects the second process with one key
    - link_deliver.c: how frames become messages
    - link_receive.c: reads the sockets, and handles the link's own records
    - link_watch.c: finds connections that make no progress
    - link_drain.c: waits for what is on its way before a connection closes
    - link_measure.c: fills far connections, so that their rate becomes known
    - link_cut.c: drops the traffic with other sites during a drill
    - link.c: the actor

    The comments in the structs name the file that changes a group of fields.
*/
#pragma once

#include "runtime/claim.h"
#include "runtime/host.h"
#include "runtime/log_repeat.h"
#include "runtime/memory.h"
#include "runtime/subscribers.h"
#include "transport/cut.h"
#include "transport/dial/dialer.h"
#include "transport/link.h"
#include "transport/link/link_anonymous.h"
#include "transport/link/link_budget.h"
#include "transport/link/link_frame.h"
#include "transport/link/link_intake.h"
#include "transport/link/link_queue.h"
#include "transport/link/link_socket.h"
#include "transport/pace/pacer.h"
#include "transport/paths/path.h"
#include "transport/resolve.h"

#include <zmq.h>

#define LINK_VERSION    2
#define ROUTE_SIZE      5 /* of the routing ids that a ROUTER makes */
#define BUCKETS         4096
#define COALESCE_SIZE   (64 << 10)
#define PIECE_SIZE      (16 << 10)
#define ANONYMOUS_BYTES (8 << 10) /* in flight on a connection without a hello, or of a joiner */
#define JOINER_REQUESTS 256
#define MIB             ((int64_t)1 << 20)

typedef struct link_state link_t;
typedef struct link_peer peer_t;
typedef struct link_bundle bundle_t;

/*  Why messages are dropped: link_drop_reasons. */
typedef enum {
    DROP_UNAUTHENTICATED,
    DROP_REVOKED,
    DROP_ROUTE,
    DROP_NO_HELLO,
    DROP_MALFORMED,
    DROP_UNKNOWN_KIND,
    DROP_ROLE,
    DROP_VERSION,
    DROP_DEADLINE,
    DROP_QUEUE_FULL,
    DROP_TOO_LARGE,
    DROP_UNKNOWN_PEER,
    DROP_FORWARDED,
    DROP_HANGUP,
    DROP_FLOOD,
    DROP_DUPLICATE,
    DROPS
} drop_t;

/*  For link_watch.c. */
typedef struct {
    stall_t stall;
    uint64_t bytes;       /* in both directions */
    uint64_t received;    /* bytes, by the kernel here */
    uint64_t arrived;     /* the same at the peer; 0: it does not tell */
    int extra_timeout_ms; /* added to ZMQ_TCP_MAXRT */
} connection_watch_t;

/*  What the hellos have said about further flows. */
typedef struct {
    uint64_t id; /* 0: there can be none */
    bool far;
    size_t threads; /* of the peer */
} flows_offer_t;

/*  A connection, opened by this node or by the peer. */
typedef struct {
    bool open;                 /* the peer's hello was accepted */
    bool service_sent;         /* the last hello on it had this process's service number */
    uint8_t route[ROUTE_SIZE]; /* of the ROUTER, if the peer opened it */
    int fd;                    /* -1: unknown */
    record_key_t credential;   /* with which the peer has authenticated */
    bool local;                /* it was accepted at config->local_endpoint */
    bool owes_answer;          /* to the announcement of this node's next key */
    char address[256];
    uint64_t window;             /* bytes that may be in flight to the peer */
    uint64_t sent, acknowledged; /* cost of frames to the peer */
    uint64_t received, credited; /* cost of frames from the peer, and what it knows of that */
    bool overtakes;              /* it is far, and the peer accepts frames that overtake */
    /*  The parts of sent and received that have overtaken. Such frames take no position. */
    uint64_t sent_ahead, received_ahead;
    link_intake_t intake; /* frames that are received, and not delivered yet */
    connection_watch_t watch;
    flows_offer_t flows;
    bundle_t *bundle; /* link_flows.h; NULL: it has needed none */
} connection_t;

/*  A way that link_attempt.c tries. */
typedef struct {
    way_name_t name;
    way_state_t state;
    int64_t started_ms, connected_ms;
    uint64_t query; /* a request to the resolver or the connector; 0: none */
    link_socket_t socket;
    size_t candidate; /* which credential of the peer it tries */
    unsigned flow;    /* the slot of a further flow; else 0 */
} way_t;

/*  For link_flows_dial.c: how much a near connection has carried at the last sample. */
typedef struct {
    uint64_t cost, bytes;
    bool moves;       /* more than at the sample before */
    int64_t until_ms; /* it needs further flows until then */
} dial_load_t;

/*  Keeps one connection open: see link_dial.h. */
typedef struct {
    peer_t *next; /* in the list of peers with a dial_t */
    peer_t *peer;
    connection_t *connection;
    link_socket_t socket; /* of the connection; the winner of the last race */

    /* link_dial.c */
    dialer_t dialer;
    credentials_t credentials; /* of the peer; each way tries them in this order */
    ARRAY (way_t) attempts;
    ARRAY (way_t) unexplained; /* the resolver looks why they do not connect */
    uint64_t timer;
    int64_t won_ns;   /* when the handshake of the connection ended */
    int64_t hello_us; /* from then to the hello of the peer */

    /* link_holders.c */
    ARRAY (address_t) holders;
    bool permanent; /* it was dialled without a holder */

    /* link_directory.c */
    struct {
        char flow_detour[64];
        size_t flows_max; /* 0: not said */
        uint64_t query;
        uint64_t bytes; /* of the connection, at the last report */
        int64_t reported_ms;
    } directory;

    /* link_dial_log.c */
    int64_t failing_ns;  /* since when the peer can't be reached; 0: it can */
    int64_t rejected_ns; /* since when it rejects this node; 0: it does not */
    log_repeat_t unreachable, rejected;

    dial_load_t load;
} dial_t;

struct link_peer { /* NOLINT(clang-analyzer-optin.performance.Padding): fields are by file */
    /* link_peers.c */
    peer_t *bucket_next;
    peer_t *next, *previous;
    record_key_t key;
    keyring_entry_t entry; /* of the keyring ... */
    uint64_t generation;   /* ... with this generation */
    bool permitted;
    connection_t *route; /* the connection to send on; NULL: not connected */
    bool up;             /* as reported to subscribers */
    bool interrupted;    /* it stays up, but messages may have been lost */
    log_repeat_t dropped[DROPS];
    log_repeat_t exceeded;
    peer_t *channels[CHANNELS]; /* that exist */
    peer_t *first;              /* in a channel: the peer of the control connection; else NULL */
    channel_t channel;
    backlog_t *backlog; /* of the messages that it has sent; a channel has its own */

    /* link_channels.c */
    int64_t used_ns; /* when a channel had its last message */
    int64_t open_ns; /* when it was last open, or dialled */

    /* link_send.c */
    peer_t *waiting_next, *waiting_previous; /* in the list of peers with a queue */
    bool waiting;
    link_queue_t queue;
    link_queue_t urgent; /* messages that may overtake those */
    size_t tick_bytes;   /* memory of the messages that were sent since the last tick */

    /* link_flows.c */
    size_t flows_learned; /* by earlier connections; 0: nothing */

    /* link_keys.c */
    bool follows_keys; /* as in its hello */

    /* link_service.c */
    bool accepts_us; /* this peer has accepted this process */

    /* link_duplicates.c */
    claim_t claim;          /* of the process that is connected, or was last */
    uint64_t service_known; /* the highest service number of all processes with this key */
    int64_t answered_ns;    /* when that process last answered whether it is alive */
    log_repeat_t contested;

    /* link_receive.c */
    char name[64];           /* in its hello */
    uint64_t version;        /* of its protocol; 0: unknown */
    uint64_t version_logged; /* the log has a line about this version */
    bool any_rate;           /* as in its hello */
    bool offers_channels;
    buffer_t pieces; /* of a frame */

    dial_t *dial;     /* link_dial.c; NULL: this node does not connect to the peer */
    connection_t out; /* opened by this node */
    connection_t in;  /* opened by the peer */
};

/*  The connection on which a joiner sent a request. Several nodes can use one join token at the
    same time, and so have the same key. */
typedef struct {
    record_key_t key;
    uint64_t instance;
    uint64_t correlation; /* 0: unused */
    uint8_t route[ROUTE_SIZE];
} joiner_request_t;

typedef enum {
    MEASURE_IDLE,
    MEASURE_CONNECTS,
    MEASURE_FILLS,
    MEASURE_SETTLES,
    MEASURE_ASKS /* the pacer */
} measure_phase_t;

/*  For subscribers_t. */
enum { TOPIC_EVENTS = 1, TOPIC_PROGRESS = 2 };

struct link_state {
    /* link.c, at the start */
    context_t *ctx;
    const link_config_t *config;
    link_profile_t profile;
    uint64_t window;    /* credit of a peer */
    size_t message_max; /* largest message in a frame, with its payload */
    link_budget_t *budget;
    unsigned ticks;
    pacer_args_t pacer; /* a child of the lane */
    tally_t tally;      /* what was sent since the last tick */
    struct {
        metric_t *messages_in, *messages_out, *bytes_in, *bytes_out, *frames_in, *frames_out;
        metric_t *peers, *connections, *refused, *failed, *exceeded, *dropped[DROPS];
        metric_t *flows, *repeated, *tls_bytes;
    } metrics;
    struct {
        poll_fn *server, *server_events, *client, *client_events, *attempt_events, *flow;
    } handlers; /* of sockets: those of link_receive.c */

    /* link_peers.c */
    peer_t *buckets[BUCKETS];
    peer_t *peers;
    peer_t unknown; /* stands for connections whose peer is not known */
    size_t up_count;
    subscribers_t subscribers;

    /* link_keys.c */
    keypair_t key;       /* with which this node authenticates */
    uint64_t generation; /* of the keyring, when all peers were checked */
    struct {
        message_t *request; /* retained while its key is announced; else NULL */
        keypair_t key;
        int64_t until_ms;
        int64_t switched_ns; /* when the last one was done; 0: never */
    } rekey;

    /* link_connection.c */
    buffer_t frame;

    /* link_service.c */
    claim_t claim;          /* of this process */
    uint64_t service_known; /* the highest service number that others know for its key */
    uint8_t witnesses[LINK_WITNESSES_MAX]; /* witness_t, in the order of config->witnesses */
    claim_wait_t wait;

    /* link_send.c */
    peer_t *waiting;
    joiner_request_t joiner_requests[JOINER_REQUESTS]; /* the latest ones */
    size_t joiner_next;

    /* link_dial.c */
    peer_t *dialled;
    dialers_t dialers;
    address_t resolver, bridge; /* children; without a name while they do not run */

    /* link_flows.c */
    ARRAY (bundle_t *) bundles, due_bundles;
    struct tls_pool *tls; /* NULL: it has no TLS flows */

    bool frames_wait; /* link_deliver.c: in some intake, perhaps */

    /* link_measure.c */
    struct {
        message_t *request; /* retained; NULL while it is idle */
        measure_phase_t phase;
        int64_t since_ms;
        uint64_t sent; /* bytes */
    } measure;

    cut_t cut; /* link_cut.c */

    /* link_accept.c */
    link_socket_t server;
    char bound[ENDPOINTS_MAX + 1][256]; /* config->endpoints, then the local one */
    size_t bound_count;
    size_t connections;
    link_anonymous_t *anonymous;
};

/*  ---- link_peers.c --------------------------------------------------------- */

typedef struct {
    const char *name; /* in metrics and logs */
    const char *text; /* for logs, and for the sender of a request */
    nexus_code_t code;
} drop_reason_t;
extern const drop_reason_t link_drop_reasons[DROPS];

/*  Two fields of a log line. */
#define LOG_PEER(peer) LOG_TEXT ("peer", (peer)->entry.name), LOG_NODE ("key", &(peer)->key)

/*  Returns the peer with that key, or NULL. */
peer_t *peer_find (link_t *self, const record_key_t *key);
/*  Returns the peer with that key; NULL if the key is not permitted. */
peer_t *peer_find_or_add (link_t *self, const record_key_t *key);
peer_t *peer_upsert_channel (link_t *self, peer_t *first, channel_t channel);
/*  Returns whether a peer can be forgotten. */
bool peer_is_unused (const peer_t *peer);
/*  Returns whether the keyring permits the peer's key at this moment. */
bool peer_is_permitted (link_t *self, peer_t *peer);
/*  Returns whether a drill has cut the way to this peer. */
bool link_cut_blocks (const link_t *self, const peer_t *peer);
/*  Frees a peer that is not connected, not dialled, and has no queue. */
void peer_forget (link_t *self, peer_t *peer);
/*  Chooses the connection to send on, and tells subscribers if the peer is connected or
    disconnected now. */
void peer_update (link_t *self, peer_t *peer);
void peer_close_connection (link_t *self, peer_t *peer, connection_t *connection);
/*  Tells subscribers if a connection has ended or was replaced while the peer stayed connected. */
void peer_report_interruption (link_t *self, peer_t *peer);
peer_event_t peer_event_of (const peer_t *peer);
/*  Counts a dropped message, and logs it now and then. peer may be NULL: unknown. */
void link_drop (link_t *self, peer_t *peer, drop_t reason, const char *detail);

/*  ---- link_connection.c ---------------------------------------------------- */

/*  Returns what a frame with that many bytes costs of the window. */
uint64_t connection_cost (const link_t *self, size_t bytes);
/*  Returns the position of the next frame that is delivered in order. */
uint64_t connection_next_position (const connection_t *connection);
/*  Returns how many bytes may be in flight to this node on a connection. */
uint64_t connection_bytes_max (const link_t *self);
/*  Writes HOST:PORT of the other end. Returns text, or otherwise if fd is not a connection. */
const char *connection_address (int fd, const char *otherwise, char text[256]);
/*  Ends the connection with this descriptor, if the address of the other end is right. libzmq has
    no function for that. */
void connection_shut (int fd, const char *address);
/*  Ends a connection whose peer sent more than it may. peer may be NULL: unknown. */
void connection_end_excess (link_t *self, peer_t *peer, int fd, uint64_t bytes);
/*  Tells the pacer about a connection that has opened, if it needs to know. */
void channel_watch (link_t *self, const peer_t *peer, int fd);

/*  The second part of a ZeroMQ message. */
typedef struct {
    record_bytes_t bytes;
    payload_t *owner;
    bool is_copied; /* else the owner is retained */
} second_part_t;
/*  Sends self->frame and the second part, which may be NULL. route is NULL, except for the server's
    socket. Returns -1 with errno on failure. */
int connection_send_parts (link_t *self, void *socket, const uint8_t *route,
                           const second_part_t *second);
/*  Makes self->frame of one of the link's own records. */
void connection_pack_record (link_t *self, const record_t *kind, const void *body);
/*  Sends self->frame and the payload, which may be NULL. Returns -1 with errno on failure. */
int connection_send_frame (link_t *self, peer_t *peer, connection_t *connection,
                           payload_t *payload);
/*  Sends one of the link's own records. Returns -1 with errno on failure. */
int connection_send_record (link_t *self, peer_t *peer, connection_t *connection,
                            const record_t *kind, const void *body);
typedef enum {
    HELLO_FIRST,  /* on a new connection, or with a new service number */
    HELLO_ASKS,   /* the peer must answer, to show that it is alive */
    HELLO_ANSWERS /* to that */
} hello_t;
void connection_send_hello (link_t *self, peer_t *peer, connection_t *connection, hello_t why);
void connection_send_credit (link_t *self, peer_t *peer, connection_t *connection);

/*  ---- link_service.c ------------------------------------------------------- */

/*  Returns whether this process may send messages. */
bool service_may_send (link_t *self);
/*  Notes the answer of a witness; does nothing for other peers. */
void service_note_witness (link_t *self, peer_t *peer, witness_t answer);
/*  Notes a service number that a peer knows for this node's key. */
void service_note_known (link_t *self, const peer_t *peer, uint64_t service);
/*  Tells a master the service number of this process, if it does not know it. */
void service_announce (link_t *self, peer_t *peer, connection_t *connection);
/*  Handles the refusal of this process by a peer. Returns false if this process must end: then the
    actor has failed. */
bool service_continues (link_t *self, const peer_t *peer, const link_refusal_t *refusal);

/*  ---- link_send.c ---------------------------------------------------------- */

/*  Puts a message into the queue of its receiver, or of a channel to it. Takes it over. peer is NULL
    if the receiver is not permitted. */
void send_message (link_t *self, peer_t *peer, message_t *message);
/*  Moves all messages to another queue. */
void send_move (link_t *self, peer_t *from, peer_t *to);
/*  Sends as much of the queue as possible. */
void send_flush (link_t *self, peer_t *peer);
/*  Drops the messages that have waited too long. */
void send_expire (link_t *self, peer_t *peer);
/*  Drops all messages. */
void send_drop_all (link_t *self, peer_t *peer, drop_t reason);
/*  Remembers on which connection the requests in a joiner's frame came. */
void send_note_joiner (link_t *self, const peer_t *peer, link_frame_t frame,
                       const uint8_t route[ROUTE_SIZE]);

/*  ---- link_dial.c ---------------------------------------------------------- */

/*  Passes an event to the dialer of a peer, and carries out its actions. The first event makes
    peer->dial. */
void dial_step (link_t *self, peer_t *peer, const dial_event_t *event);
#define DIAL_STEP(self, peer, ...) dial_step (self, peer, &(dial_event_t){.kind = __VA_ARGS__})
void dial_stop (link_t *self, peer_t *peer);
/*  Reads what happened to the attempt with this monitor. If it has won, returns its peer, and the
    caller passes the winner on to dial_use_winner. Else returns NULL. */
peer_t *dial_read_attempt (link_t *self, const void *monitor, way_t *ret_winner);
void dial_use_winner (link_t *self, dial_t *dial, const way_t *winner);
void dial_hello_received (link_t *self, peer_t *peer);
/*  Reads what happened to the connection. Returns true if it has ended. */
bool dial_has_ended (dial_t *dial);
/*  Follows a change of the peer's entry in the keyring. */
void dial_follow_credentials (link_t *self, dial_t *dial);
void dial_timer (link_t *self, peer_t *peer, uint64_t timer);
/*  Handles a reply of the directory or of a child. */
void dial_reply (link_t *self, const message_t *reply);
void dial_path_changed (link_t *self, const path_changed_t *changed);

/*  ---- link_holders.c ------------------------------------------------------- */

/*  Notes who needs the dial of a peer. actor is NULL if it lasts until a hangup. */
void holders_add (link_t *self, peer_t *peer, const address_t *actor);
/*  An actor has hung up, or has ended. These return true if the dial must stop now. */
bool holders_hang_up (peer_t *peer, const address_t *actor);
bool holders_end (peer_t *peer, const address_t *actor);
/*  Returns false if all have hung up, and the dial only lasts until its frames have arrived. */
bool holders_need (const dial_t *dial);

/*  ---- link_watch.c --------------------------------------------------------- */

/*  Checks the connections of a peer. Call it every STALL_STEP_MS, after accept_read_events. */
void watch_peer (link_t *self, peer_t *peer);

/*  ---- link_channels.c ------------------------------------------------------ */

/*  Returns in whose queue a message waits: in that of a channel, or in the peer's. */
peer_t *channel_choose (link_t *self, peer_t *peer, const message_t *message);
/*  Gives the channels of a peer its new endpoints. */
void channels_follow_dial (link_t *self, peer_t *peer);
/*  Closes a channel that is not needed, and moves the messages of one that does not open. */
void channel_tick (link_t *self, peer_t *channel);
/*  Returns the channel that a hello asks for, or NULL if it is not accepted now. */
peer_t *channel_accept (link_t *self, peer_t *peer, const link_hello_t *hello);
/*  Returns the channel that has this connection, or else the peer. */
peer_t *channel_of_route (peer_t *peer, const uint8_t route[ROUTE_SIZE]);

/*  ---- link_accept.c -------------------------------------------------------- */

/*  Binds the endpoints of the configuration. */
int accept_start (link_t *self, nexus_error_t *error);
void accept_stop (link_t *self);
/*  Ends all accepted connections, and serves the same ports with self->key. */
int accept_renew (link_t *self, nexus_error_t *error);
/*  Returns whether a connection was accepted at config->local_endpoint. */
bool accept_is_local (const link_t *self, int fd);
/*  Reads which connections peers have opened and closed. */
void accept_read_events (link_t *self);
/*  The same, up to the start of this connection. Its descriptor may have belonged to one whose end was
    not read yet. */
void accept_catch_up (link_t *self, int fd);
/*  Counts a connection as one of an unknown peer. If there are too many, one of them ends. */
void accept_count_anonymous (link_t *self, int fd);

/*  ---- link_keys.c ---------------------------------------------------------- */

void keys_start (link_t *self);
void keys_stop (link_t *self);
/*  Disconnects a peer that is not permitted any more. */
void keys_cut_off (link_t *self, peer_t *peer);
/*  Does that, and ends the connections of retired credentials, if the keyring has changed. */
void keys_check (link_t *self);
/*  Handles what a hello says about keys. */
void keys_read_hello (link_t *self, peer_t *peer, connection_t *connection,
                      const link_hello_t *hello);
/*  Handles a link_rekey. */
void keys_rekey (link_t *self, const message_t *request);
/*  Completes it when the peers have answered. Call it at the end of each turn. */
void keys_step (link_t *self);

/*  ---- link_duplicates.c ---------------------------------------------------- */

/*  Returns whether another process with the key of this hello is connected. */
bool duplicate_exists (const peer_t *peer, const link_hello_t *hello);
/*  Decides about a process that sends the first hello on a connection. Returns false if it is not
    accepted. */
bool duplicate_check (link_t *self, peer_t *peer, connection_t *connection,
                      const link_hello_t *hello);
/*  Handles a further hello on a connection. */
void duplicate_hello_repeated (link_t *self, peer_t *peer, connection_t *connection,
                               const link_hello_t *hello);

/*  ---- link_deliver.c ------------------------------------------------------- */

/*  Makes a payload of a part of a ZeroMQ message, without copying it. */
payload_t *deliver_take_payload (zmq_msg_t *part);
/*  Delivers the messages of the next frame of a connection, and gives credit. bulk may be NULL. */
void deliver_all (link_t *self, peer_t *peer, connection_t *connection, const uint8_t *data,
                  size_t size, payload_t *bulk);
/*  Delivers the frames that wait for the actors of this node, as far as these have caught up. */
void deliver_waiting (link_t *self);
/*  Returns whether messages of the peer have not reached their actors. It must then not be forgotten, or
    its next connection would get a new backlog. */
bool deliver_is_pending (const peer_t *peer);
/*  Delivers the frames that flows have brought, as far as it is their turn. */
void deliver_joined (link_t *self, peer_t *peer, connection_t *connection);
/*  Does both for a frame that has come without pieces. */
void deliver_plain (link_t *self, peer_t *peer, connection_t *connection, zmq_msg_t *head,
                    zmq_msg_t *bulk);

/*  ---- link_receive.c ------------------------------------------------------- */

poll_fn receive_server, receive_server_events, receive_client, receive_client_events;
poll_fn receive_attempt_events, receive_flow;
/*  Ends connections with too many bytes in flight. */
void receive_check_budgets (link_t *self);

/*  ---- link_measure.c ------------------------------------------------------- */

/*  Handles a link_measure. */
void measure_begin (link_t *self, const message_t *request);
/*  Call it every FLOWS_STEP_MS. */
void measure_step (link_t *self);
/*  Replies to the request, if there is one. */
void measure_end (link_t *self, const link_load_t *load);

/*  ---- link_cut.c ----------------------------------------------------------- */

/*  Mutes and mends connections. Call it in each tick, after accept_read_events. */
void link_cut_tick (link_t *self);
