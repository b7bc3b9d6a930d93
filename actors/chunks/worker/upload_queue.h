/*  upload_queue - lets the uploads of a worker take turns

    One bundle is sent at a time, in the order of arrival, and a large one lets the others have a turn.
    A more pressing upload overtakes others, and may interrupt one. No upload starves: one that has
    been overtaken for 30 s keeps its place, and gets a whole turn.
*/
#pragma once

#include "actors/chunks/worker/upload.h"

/*  All zero at the start. */
typedef struct {
    ARRAY (upload_t *) uploads; /* the first one has the turn */
    int64_t turn_ns;            /* since when; 0: it has not begun */
} upload_queue_t;

/*  Takes the ownership of a new upload. */
void upload_queue_add (upload_queue_t *self, context_t *ctx, upload_t *upload);
/*  Ends the uploads of a rank that have this policy, and does not tell the policy. */
void upload_queue_cancel (upload_queue_t *self, context_t *ctx, const upload_policy_t *policy,
                          const char *job_id, uint64_t rank);
/*  Ends those that give way to newer files, in the same way. */
void upload_queue_make_way (upload_queue_t *self, context_t *ctx, const char *job_id, uint64_t rank);
/*  Frees an upload of the queue. Its request gets no reply. */
void upload_queue_remove (upload_queue_t *self, context_t *ctx, const upload_t *upload);
bool upload_queue_has (const upload_queue_t *self, const char *job_id, uint64_t rank);

/*  These pass an event on, as upload.h describes. */
void upload_queue_take_reply (upload_queue_t *self, context_t *ctx, const message_t *reply);
void upload_queue_take (upload_queue_t *self, context_t *ctx, const message_t *message);
void upload_queue_take_peer (upload_queue_t *self, context_t *ctx, const record_key_t *master,
                             bool up);
void upload_queue_timer (upload_queue_t *self, context_t *ctx);
void upload_queue_poll (upload_queue_t *self, context_t *ctx);
void upload_queue_stop (upload_queue_t *self, context_t *ctx);
