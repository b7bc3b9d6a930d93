/*  link - the actor that connects a node to other nodes

        link_config_t config = {.name = "w1", .key = &key, .domain = "control", .keyring = keyring,
                                .catalog = &catalog};
        zactor_t *host = host_new (runtime, &(child_t){.behaviour = &link_behaviour, .name = "link",
                                                       .args = &config}, &error);
        runtime_route (runtime, false, "link");

    From then on, actors send to other nodes as they send to each other: context_send to
    address_remote (key, "registry", 0). Before that, tell the link where the node is (link_dial),
    or let the node connect to an endpoint of this link.

    Start the ZAP actor (zap.h) before a link that binds endpoints.

    Control and data. A node usually has two links: "link" for control messages, and "lane" for data
    messages. The lane has connections of its own, larger frames (16 MiB), and payloads that are not
    copied. So a heartbeat never waits for a tensor. With at least two io_threads in the runtime,
    the first one serves only the control link.

    Flows. When a lane has much to send, its connection gets further flows: to fill a long path, and
    to encrypt on several cores (flows/flows.h). Actors notice nothing of them, except that the link
    keeps a payload until it has arrived.

    Overtaking. Over a distance, a tensor may be on its way for minutes. The small messages that
    link_config_t.overtakes names do not wait for that. They keep their order among themselves.

    Files and logs. A worker sends the kinds that the catalog marks on channels: further connections
    to a master, which its pacer slows down while tensors wait (pacer.h). They may overtake other
    kinds.

    Connections. Messages in both directions use one connection, no matter which node has opened it.
    So a node behind NAT connects to the others, and they reach it over that connection. All ways to
    a peer are raced (race.h), and the first with the right key wins. A connection that is lost or
    makes no progress (stall.h) is opened again. Host names are resolved each time.

    Security. Connections use CURVE. The sender of a message is the key that its connection has
    authenticated. The keyring tells the role of that key, and the catalog which messages the role
    may send; others are dropped. A key that is removed from the keyring can neither send nor
    receive from that moment. If two processes have the same key, all nodes accept the same one
    (runtime/claim.h). The other one fails with NEXUS_DUPLICATE.

    New keys. Actors name a node by its ID, which is its first public key. With link_rekey a node
    replaces the key with which it authenticates. A peer is dialled with each credential that the
    keyring has for it, and a connection ends when its credential is retired.

    Delivery. Messages between two actors arrive in order while a connection lasts, and at most
    once. While there is no connection, or the peer is slow, messages wait: up to queue_count_max
    messages and queue_bytes_max bytes for each peer, and up to queue_ms; that time does not run
    while the connection works. Then they are dropped. The sender of a request gets a failure record
    if the request is dropped, or if its reply finds the queue full. Dropped messages are counted in
    nexus_link_dropped_total{reason}.

    Limits for peers. A peer may have a limited number of bytes in flight to this node: its credit,
    one frame and 1 MiB; or 8 KiB before its hello. That covers all flows of a connection. The link
    ends a connection that exceeds this, and counts it in nexus_link_exceeded_total. The bytes that
    the kernel has received are compared with the messages that have arrived (link_budget.h), so a
    message that never ends is found, too. A peer gets no further credit while many of its messages
    wait for their actors (link_intake.h). No limit depends on its speed.

    Caveats. A request from another node can't be forwarded to a third one. The data of a received
    payload is aligned to 8 bytes only.

    docs/internals/links.md describes the bytes.
*/
#pragma once

#include "runtime/behaviour.h"
#include "runtime/catalog.h"
#include "transport/identity.h"
#include "transport/keyring.h"
#include "transport/last_processes.h"

/*  The arguments of link_behaviour. Everything that it points to must live longer than the link. */
/*  Lets a TLS flow decrypt a payload into the memory in which its receiver needs it. The message is not
    checked yet. It runs in the link's thread, and may return NULL. */
typedef struct {
    payload_t *(*allocate) (void *owner, uint16_t kind, record_bytes_t body, size_t size,
                            uint8_t **ret_data);
    void *owner;
} link_targets_t;

typedef struct {
    const char *name; /* of this node, at most 63 bytes; peers show it in their logs */
    const keypair_t *key; /* at the start */
    keypair_t *rekeyed;   /* keeps the pair of a link_rekey for a restart of the link; or NULL */
    const char *const *endpoints; /* to bind: "tcp://0.0.0.0:7400", "tcp://[::]:*" */
    size_t endpoint_count;
    /*  A further endpoint on 127.0.0.1, for the tasks of this machine; or NULL. It keeps the key of
        the start, which is all that a task knows. */
    const char *local_endpoint;
    const char *domain; /* of the keyring */
    keyring_t *keyring;
    const catalog_t *catalog;
    bool data;              /* this link is for data messages */
    size_t queue_count_max; /* for each peer; 0: 16,384 */
    size_t
        queue_bytes_max; /* for each peer; 0: 80 MiB for masters and plugins, else 16; data: 512 */
    int64_t queue_ms;    /* 0: 10,000 */
    size_t connections_max; /* that peers have opened; 0: 8,192 */
    /*  The masters that must accept this process before it sends anything: see runtime/claim.h. */
    const record_key_t *witnesses;
    size_t witness_count;              /* at most LINK_WITNESSES_MAX */
    uint64_t progress;                 /* of this node's Raft log: claim_progress */
    last_processes_t *processes;       /* only for masters; else NULL */
    address_t directory;               /* knows the ways to peers (path.h); without a name: none */
    record_strings_t shared_endpoints; /* tried for each master, after its own endpoints */
    bool channels; /* it sends files and logs on channels: the control link of a worker */
    link_targets_t targets; /* or zero */
    uint64_t fast_bytes_per_ms; /* from this rate on, a far path gets TLS flows; 0: 100,000 */
    bool (*overtakes) (const message_t *message); /* of a lane: see "Overtaking"; or NULL */
} link_config_t;

enum { LINK_WITNESSES_MAX = 96 };

extern const behaviour_t link_behaviour;

/*  ---- messages from local actors (ids 18 to 22) -------------------------- */

/* clang-format off */

/*  Keeps a connection to a node open. Its key is added to the keyring with this role, unless the
    keyring has it. A link with a directory uses the endpoints only if that does not answer. A
    repeated request replaces them. The reply is done; it does not wait for the connection. */
#define LINK_DIAL(F)                                                                                   \
    F (KEY,     node,      _, .flags = RECORD_REQUIRED, .doc = "The public key of the node.")          \
    F (STRINGS, endpoints, _, .min = 1, .max = 16, .doc = "tcp://HOST:PORT, or https://HOST:PORT for the door of a master.") \
    F (ENUM,    role,      role, .doc = "The role of the node.")                                       \
    F (STRING,  name,      _, .max = 63, .doc = "The name of the node, for logs.")                     \
    F (BOOL,    held,      _, .since = 2, .doc = "The connection ends when all actors that have set this have hung up or ended.")
RECORD_DECLARE (link_dial, LINK_DIAL)

/*  Closes the connection that this node has opened, and does not open it again. Messages that wait
    for the node are dropped, unless it has opened a connection, too. A data lane first delivers the
    earlier messages, if its connection works. The reply is done, and does not wait for that. */
#define LINK_HANGUP(F)                                                                                 \
    F (KEY, node, _, .flags = RECORD_REQUIRED, .doc = "The public key of the node.")
RECORD_DECLARE (link_hangup, LINK_HANGUP)

/*  Sends the sender a peer_event for each peer that is connected, and one for each later change. An
    event with up is repeated when a connection was replaced: then messages may have been lost. */
#define LINK_SUBSCRIBE(F)                                                                              \
    F (BOOL, off, _, .doc = "Stop the events.")                                                        \
    F (BOOL, progress, _, .since = 5, .doc = "Also send peer_progress.")
RECORD_DECLARE (link_subscribe, LINK_SUBSCRIBE)

#define PEER_EVENT(F)                                                                                  \
    F (KEY,    node,        _, .doc = "The public key of the peer.")                                   \
    F (ENUM,   role,        role, .doc = "The role of the peer.")                                      \
    F (BOOL,   up,          _, .doc = "The peer is connected.")                                        \
    F (STRING, address,     _, .max = 255, .doc = "The address of the peer.")                          \
    F (STRING, name,        _, .max = 63, .doc = "The name in the peer's hello.")                      \
    F (UINT,   incarnation, _, .doc = "Changes when the link of the peer restarts.")            \
    F (STRING, endpoint,    _, .since = 2, .max = 255, .doc = "The endpoint that this node has dialled, if it sends on that connection.") \
    F (BOOL,   websocket,   _, .since = 2, .doc = "That connection is inside a WebSocket.")            \
    F (BOOL,   proxy,       _, .since = 2, .doc = "It passes the proxy, without a WebSocket.")          \
    F (BOOL,   channels,    _, .since = 2, .doc = "The peer is a master that accepts channels.")
RECORD_DECLARE (peer_event, PEER_EVENT)

/*  Says that large messages advance on a far connection: at most once a second for each connection, and only
    if 16 KiB or more have arrived in that second. Messages that overtake do not count. */
#define PEER_PROGRESS(F)                                                                               \
    F (KEY,  node,      _, .doc = "The public key of the peer.")                                       \
    F (UINT, received,  _, .unit = "bytes", .doc = "What has arrived from it in that second.")  \
    F (UINT, delivered, _, .unit = "bytes", .doc = "What has arrived there.")
RECORD_DECLARE (peer_progress, PEER_PROGRESS)

/*  Tells the same subscribers, on a link for data, how busy the worker's slow connections are: every 2 s,
    once one of them had more to send than the network could carry. */
#define LINK_LOAD(F)                                                                                   \
    F (UINT,   bytes_per_s, _, .unit = "bytes", .doc = "What these connections can carry together, each second.") \
    F (UINT,   sent,        _, .unit = "bytes", .doc = "What they have carried, each second.")
RECORD_DECLARE (link_load, LINK_LOAD)

/*  Lets a data lane fill the far connections that it has dialled for about a second. The reply is a
    link_load, whose rate is 0 if they were not full for long. Without far connections it comes at once. */
#define LINK_MEASURE(F)                                                                                \
    F (UINT, bytes, _, .unit = "bytes", .doc = "About how much it may send.")
RECORD_DECLARE (link_measure, LINK_MEASURE)

/*  Replaces the key pair with which this node authenticates; its ID stays. Peers must accept the new
    key first (keyring.h). The link ends all connections of the old key and opens them again, so
    messages in flight may be lost. The reply is done; after it, no message leaves with the old key. A
    request for the key that is in use changes nothing. A data lane first announces the key to its peers,
    for up to 3 s. */
#define LINK_REKEY(F)                                                                                  \
    F (KEY, secret_key, _, .flags = RECORD_REQUIRED | RECORD_SECRET, .doc = "The secret half of the new key pair.")
RECORD_DECLARE (link_rekey, LINK_REKEY)

/*  Asks for the status: send an empty record. The reply is a complete one. */
#define LINK_STATUS(F)                                                                                 \
    F (STRINGS, endpoints, _, .max = 64, .doc = "The bound endpoints, with their port numbers.")       \
    F (UINT,    peers,     _, .doc = "The number of connected peers.")                              \
    F (STRING,  local,     _, .since = 2, .max = 255, .doc = "The endpoint for tasks of this machine; empty: none.")
RECORD_DECLARE (link_status, LINK_STATUS)

/*  ---- messages between links --------------------------------------------- */

#define LINK_HELLO(F)                                                                                  \
    F (UINT,   version,     _, .doc = "The version of the protocol: 2.")                               \
    F (STRING, name,        _, .max = 63, .doc = "The name of the sender.")                            \
    F (UINT,   incarnation, _, .doc = "A number drawn when the link of the sender started.")           \
    F (UINT,   window,      _, .unit = "bytes", .doc = "How much may be in flight to the sender.")     \
    F (UINT,   service,     _, .doc = "The service number of the sender; 0: it is not active yet.")    \
    F (UINT,   progress,    _, .doc = "From a master: the last entry of its Raft log, as term * 2^40 + index.") \
    F (UINT,   known,       _, .doc = "The highest service number that the sender knows for the receiver's key.") \
    F (BOOL,   asks,        _, .doc = "The receiver must answer with a hello, to show that it is alive.") \
    F (BOOL,   answers,     _, .doc = "This is such an answer.")                                       \
    F (UINT,   log,         _, .doc = "From a master: the incarnation of its Raft log.")               \
    F (UINT,   last_service, _, .doc = "The service number of the process that used the sender's directory last.") \
    F (UINT,   last_incarnation, _, .doc = "The incarnation of that process.") \
    F (BOOL,   channels,    _, .since = 2, .doc = "The sender accepts channels.")                      \
    F (UINT,   channel,     _, .since = 2, .max = 2, .doc = "This connection is a channel: 1 for files, 2 for logs.") \
    F (UINT,   flows,       _, .since = 2, .doc = "From the caller of a lane: a number by which further flows name this connection. The answer repeats it. 0: no flows.") \
    F (BOOL,   far,         _, .since = 2, .doc = "The caller has found that the connection crosses a distance.") \
    F (UINT,   threads,     _, .since = 2, .max = 65535, .doc = "How many threads of the sender encrypt for this link.") \
    F (BOOL,   follows_keys, _, .since = 2, .doc = "The sender can follow a peer that replaces its key.") \
    F (KEY,    next_credential, _, .since = 2, .doc = "The key with which the sender is about to authenticate; zero: it keeps its key.") \
    F (BOOL,   overtaking,  _, .since = 5, .doc = "The sender accepts frames that overtake others.") \
    F (BOOL,   any_rate,    _, .since = 7, .doc = "The sender accepts all that its credit allows, at any rate.")
RECORD_DECLARE (link_hello, LINK_HELLO)

#define LINK_REFUSAL(F)                                                                                \
    F (BOOL,   final, _, .doc = "The other process stays. If false: connect again.")                   \
    F (STRING, stays, _, .max = 255, .doc = "The address of the other process.")                       \
    F (STRING, goes,  _, .max = 255, .doc = "The address of the receiver.")                            \
    F (BOOL,   superseded, _, .doc = "The other process was active after the receiver, and may have ended.")
RECORD_DECLARE (link_refusal, LINK_REFUSAL)

/*  Each frame costs its size and 1/1,024 of the window. */
#define LINK_CREDIT(F)                                                                                 \
    F (UINT, received, _, .unit = "bytes", .doc = "The cost of all frames delivered from this connection.") \
    F (UINT, arrived,  _, .since = 2, .unit = "bytes", .doc = "What the kernel has received on it. It also grows within a frame.")
RECORD_DECLARE (link_credit, LINK_CREDIT)

/*  libzmq ends a control connection on which no frame arrives for 10 s. So a channel, which may be
    slow, carries a large frame in pieces. */
#define LINK_PIECE(F)                                                                                  \
    F (UINT,  offset, _, .unit = "bytes", .doc = "In the frame; 0 begins a new one.")                  \
    F (BYTES, data,   _, .max = 16384, .doc = "Its next bytes.")                                       \
    F (BOOL,  last,   _, .doc = "The frame is complete.")
RECORD_DECLARE (link_piece, LINK_PIECE)

/* clang-format on */

/*  The records that links send each other, without an actor. They are in no catalog. */
extern const record_t *const link_own_records[];
extern const size_t link_own_record_count;
