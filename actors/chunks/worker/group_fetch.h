/*  group_fetch - fetches a checkpoint of the whole training (group_files.h) for a rank that runs

    The rank asks with an empty file GROUP_FOLDER/wanted-LOWEST-BELOW. The worker renames it to
    fetching-LOWEST-BELOW, and puts the file of any rank with the highest progress in that range beside
    it, if the masters have one. Then it deletes the request. In a resumed job, the file of the former job counts
    until the job has its own. For such a file, the request becomes a mark (group_files_mark_former).

    If the request ends with "-lean", the rank first gets the file without its optional region. The worker
    then renames the request to completing-PROGRESS-BELOW, replaces that copy by the whole file, and deletes
    the request.

    A failure that may pass never ends a request: the rank would begin the training again.
*/
#pragma once

#include "actors/chunks/worker/upload_queue.h"

typedef struct group_fetch group_fetch_t;

typedef struct {
    workspace_t *space;
    upload_queue_t *uploads;
    ARRAY (group_fetch_t *) fetches; /* one for each rank that runs */
    uint64_t timer, listen_timer;    /* 0: none */
} group_fetcher_t;

/*  Notes that the rank of this request runs, and may ask. */
void group_fetch_watch (group_fetcher_t *self, context_t *ctx, const bundle_pack_t *request);
/*  Looks for requests, and tries again after failures. Call it every second. */
void group_fetch_poll (group_fetcher_t *self, context_t *ctx);
/*  Begins new requests, and tells "executor" of the ranks that have begun to wait for a copy. Call it for
    TIMER_LISTEN. */
void group_fetch_listen (group_fetcher_t *self, context_t *ctx);
void group_fetch_timer (group_fetcher_t *self, context_t *ctx);
void group_fetch_take_end (group_fetcher_t *self, context_t *ctx, const fetched_t *end);
/*  Returns false if the reply is not for this module. */
bool group_fetch_take_reply (group_fetcher_t *self, context_t *ctx, const message_t *reply);
void group_fetch_stop (group_fetcher_t *self);
