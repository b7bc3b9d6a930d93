/*  outputs - the policy of an upload that stores the outputs of a run

    First the masters tell how much room they have. If that is too little, the largest files stay on
    this worker (kept_files.h). actors/protocol/messages/kept.h describes the two bundles of such a run.
*/
#pragma once

#include "actors/chunks/worker/kept_files.h"
#include "actors/chunks/worker/unpack.h"
#include "actors/chunks/worker/upload.h"

/*  Returns NULL if it has refused the request. kept and unpacker are borrowed. */
upload_t *outputs_new (workspace_t *space, kept_files_t *kept, unpacker_t *unpacker, context_t *ctx,
                       const message_t *request);
