/*  process - the actor "plugin", which connects a process of a plugin to the masters

    It registers the operations with each master that asks for them, and gives the calls of the
    masters to the program: see nexus_plugin_new in nexus.h. The program may answer from any thread,
    with a plugin_reply to this actor.
*/
#pragma once

#include "actors/protocol/messages/plugin.h"
#include "runtime/behaviour.h"

typedef struct {
    const master_t *masters; /* from the key file; the link connects to them already */
    size_t master_count;
    record_bytes_t document; /* plugin_register.document */
    /*  Takes a call, a message with the body plugin_call; call message_retain to keep it. Runs on
        the actor's thread and must not block. Returns false if too many calls wait. */
    bool (*take) (void *owner, const message_t *call);
    /*  Reports that the actor ends: a master has refused the operations (error), or the node stops
        (NULL). */
    void (*end) (void *owner, const nexus_error_t *error);
    /*  Reports that no more calls come after a plugin_stop. */
    void (*left) (void *owner);
    void *owner;
} plugin_process_args_t;

extern const behaviour_t plugin_process_behaviour; /* "plugin" */

/* clang-format off */
/*  The program's answer to a call. */
#define PLUGIN_REPLY(F) \
    F (KEY, master, _, .doc = "Sender of the call.") \
    F (UINT, correlation, _, .doc = "Correlation of the call.") \
    F (RECORD, answer, plugin_answer, .doc = "The answer.")
/* clang-format on */
RECORD_DECLARE (plugin_reply, PLUGIN_REPLY)

/*  Asks the masters to send no more calls, and takes those that are on their way. The program
    continues with the calls that it has. As a request after that, it gets a done when the masters have all
    answers. */
#define PLUGIN_STOP(F) F (BOOL, now, _, .def = "true", .doc = "Not used.")
RECORD_DECLARE (plugin_stop, PLUGIN_STOP)
