/*  group_fetch - fetches a checkpoint of the whole training (group_files.h) for a rank that runs

    The rank asks with an empty file GROUP_FOLDER/wanted-LOWEST-BELOW. The worker renames it to
    fetching-LOWEST-BELOW, and puts the file of any rank with the highest progress in that range beside
    it, if the masters have one. Then it deletes the request.

    A failure that may pass never ends a request: the rank would begin the training again.
*/
#pragma once

#include "actors/chunks/worker/tree_writer.h"

typedef struct task_files task_files_t;
typedef struct group_fetch group_fetch_t;

/*  Notes that the rank of this request runs, and may ask. */
void group_fetch_watch (task_files_t *self, context_t *ctx, const bundle_pack_t *request);
/*  Looks for requests, and tries again after failures. Call it every second. */
void group_fetch_poll (task_files_t *self, context_t *ctx);
void group_fetch_timer (task_files_t *self, context_t *ctx);
void group_fetch_take_end (task_files_t *self, context_t *ctx, const fetched_t *end);
/*  Returns false if the reply is not for this module. */
bool group_fetch_take_reply (task_files_t *self, context_t *ctx, const message_t *reply);
void group_fetch_stop (task_files_t *self);
