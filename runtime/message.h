/*  message - what actors send each other

    A message has a body, which is a record (its kind), a sender and a receiver. Data messages can
    also have a payload: bytes that are not copied between their producer and the socket.

        static void receive (void *state, context_t *ctx, const message_t *message)
        {
            const heartbeat_t *beat = message_body (message, heartbeat);
            if (beat && message->role == ROLE_WORKER)
                note_heartbeat (state, &message->from.node, beat);
        }

    from and role are true: for a message of another node they come from the key of the connection,
    not from the message's bytes.

    A message does not change after it was sent. It is reference-counted, and several threads may
    hold it. Body and receiver are copied when a message is made, so they can be on the stack.
*/
#pragma once

#include "runtime/record/record.h"

/*  The address of an actor. The instance distinguishes actors with one name, for example the shards
    of an aggregator; otherwise it is 0. */
typedef struct {
    record_key_t node; /* its public key; all zero: this node */
    char actor[24];
    uint64_t instance;
} address_t;

/*  Returns the address of an actor on this node. Asserts that the name has at most 23 bytes. */
address_t address_local (const char *actor, uint64_t instance);
/*  Returns the address of an actor on another node. */
address_t address_remote (const record_key_t *node, const char *actor, uint64_t instance);
bool address_equal (const address_t *a, const address_t *b);
/*  Writes "actor", "actor/instance" or "actor/instance@0123abcd", for logs. Returns text. */
const char *address_text (const address_t *address, char text[64]);

/*  What a sender is, according to its key. */
#define ROLES(E)                                                                        \
    E (ROLE_NONE, "none")                                                               \
    E (ROLE_LOCAL, "local") /* an actor of this node */                                 \
    E (ROLE_MASTER, "master")                                                           \
    E (ROLE_WORKER, "worker")                                                           \
    E (ROLE_TASK, "task")       /* the process of a rank */                             \
    E (ROLE_JOINER, "joiner")   /* owns a join token; can only ask to join */           \
    E (ROLE_REMOVED, "removed") /* a former worker; is only told that it was removed */ \
    E (ROLE_PLUGIN, "plugin")   /* serves endpoints of its own */
RECORD_ENUM (role, ROLES)
#define ROLE_BIT(role) (1u << (role))

/*  ---- payloads ---------------------------------------------------------- */

/*  Bytes that several threads can hold. */
typedef struct payload payload_t;
struct payload {
    const uint8_t *data;
    size_t size;
    void (*release) (void *context); /* called on any thread when references is 0 */
    void *context;
    uint32_t references; /* atomic: use payload_retain and payload_release */
};

/*  Makes a payload of existing bytes. */
payload_t *payload_new (const void *data, size_t size, void (*release) (void *), void *context);
/*  Makes a payload with memory of its own, aligned to 64 bytes. Write the content to *ret_data
    before you send it. */
payload_t *payload_alloc (size_t size, uint8_t **ret_data);
payload_t *payload_retain (payload_t *self);
void payload_release (payload_t **self_p);

/*  ---- messages ---------------------------------------------------------- */

enum {
    MESSAGE_REQUEST = 1, /* the sender waits for a reply until the deadline */
    MESSAGE_REPLY = 2    /* the reply to the request with the same correlation */
};

typedef struct backlog backlog_t;
typedef struct message message_t;
struct message {
    message_t *next; /* for the mailbox only */
    const record_t *kind;
    const void *body;   /* a value of kind; valid as long as the message */
    payload_t *payload; /* or NULL */
    address_t to;
    address_t from;
    role_t role; /* of the sender */
    unsigned flags;
    uint64_t correlation; /* 0: neither a request nor a reply */
    int64_t deadline_ns;  /* on the monotonic clock of this process; 0: none */
    uint64_t trace;       /* copied from a message to the messages that it causes; 0: none */
    size_t size;          /* bytes of memory, with the payload */
    uint32_t references;  /* atomic: use message_retain and message_release */
    bool pooled;          /* for message.c only */
    arena_t arena;        /* memory of the body */
    backlog_t *backlog;   /* for backlog.c only */
};

/*  Makes a message with a copy of body, a value of kind. Takes over *payload_p, which becomes NULL;
    payload_p may be NULL. */
message_t *message_new (const record_t *kind, const void *body, payload_t **payload_p,
                        const address_t *to, const address_t *from);
/*  Decodes received bytes into a message. Returns NULL with an error if they are not valid. */
message_t *message_decode (const record_t *kind, const uint8_t *data, size_t size,
                           nexus_error_t *error);
message_t *message_retain (message_t *self);
void message_release (message_t **self_p);

/*  Returns the body if the message is of that kind, else NULL:
        const heartbeat_t *beat = message_body (message, heartbeat);        */
#define message_body(msg, rec) ((msg)->kind == &rec##_record ? (const rec##_t *)(msg)->body : NULL)

/*  ---- the runtime's own kinds (ids 1 to 15) ------------------------------ */

/*  The reply to a request that failed. */
#define FAILURE(F)                                         \
    F (UINT, code, _, .max = 64, .doc = "A nexus_code_t.") \
    F (STRING, text, _, .max = 500, .doc = "What failed, where, why, and what to do.")
RECORD_DECLARE (failure, FAILURE)

/*  Reports that a watched actor has ended. */
#define DOWN(F)                                                            \
    F (KEY, node, _, .doc = "The node of the actor; all zero: this node.") \
    F (STRING, actor, _, .max = 23, .doc = "The name of the actor.")       \
    F (UINT, instance, _, .doc = "The instance of the actor.")             \
    F (BOOL, failed, _, .doc = "The actor ended with an error.")           \
    F (STRING, reason, _, .max = 500, .doc = "Why it ended.")              \
    F (UINT, code, _, .max = 64, .doc = "The error, a nexus_code_t; 0: none.")
RECORD_DECLARE (down, DOWN)

/*  The reply to a request that succeeded and has no other result. */
#define DONE(F) F (UINT, value, _, .doc = "Depends on the request.")
RECORD_DECLARE (done, DONE)
