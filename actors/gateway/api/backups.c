/*  backups - the operations that create and download backups of the ledger

    A backup is a snapshot that this master's "snapshots" creates and keeps. The caller reads it in
    chunks.
*/
#include "actors/gateway/api/handlers.h"
#include "actors/protocol/messages/consensus.h"
#include "actors/protocol/messages/snapshot.h"

#include <inttypes.h>
#include <sodium.h>
#include <stdlib.h>
#include <string.h>

enum { MAKE_MS = 300000, READ_MS = 10000, CHUNK_BYTES = 65536, HASH_BYTES = sizeof (record_key_t) };

/*  ---- making one ------------------------------------------------------------------ */

static int show_backup (call_t *call)
{
    const snapshot_chunk_t *copy = call_reply (call, snapshot_chunk);
    char hash[2 * HASH_BYTES + 1];
    if (!copy)
        return call_reply_failed (call);
    sodium_bin2hex (hash, sizeof (hash), copy->hash.bytes, HASH_BYTES);
    *(backup_t *)call->output =
        (backup_t){.id = arena_printf (&call->arena, "%" PRIu64 "-%s", copy->index, hash),
                   .master = call->master,
                   .index = copy->index,
                   .term = copy->term,
                   .size = copy->size,
                   .hash = copy->hash};
    return 0;
}

/*  Requests a snapshot that includes at least this log index. */
static int make_backup (call_t *call, uint64_t index)
{
    address_t snapshots = address_local ("snapshots", 0);
    return call_ask (call, &snapshots, &snapshot_make_record, &(snapshot_make_t){index}, MAKE_MS,
                     show_backup);
}

static int when_confirmed (call_t *call)
{
    const done_t *done = call_reply (call, done);
    return done ? make_backup (call, done->value)
                : master_states_unconfirmed (call->masters, call->ctx,
                                             call->answered.items[0].reply, &call->error);
}

int api_create_backup (call_t *call)
{
    address_t election = address_local ("election", 0);
    if (call->request->stale)
        return make_backup (call, 0);
    return call_ask (call, &election, &read_barrier_record, &(read_barrier_t){0}, READ_MS,
                     when_confirmed);
}

/*  ---- reading it --------------------------------------------------------------------- */

/*  Reads "INDEX-HASH". */
static bool parse_id (const char *id, snapshot_read_t *read)
{
    char *end;
    size_t size;
    read->index = strtoull (id, &end, 10);
    return end != id && *end == '-' && strlen (end + 1) == 2 * HASH_BYTES &&
           sodium_hex2bin (read->hash.bytes, HASH_BYTES, end + 1, 2 * HASH_BYTES, NULL, &size,
                           NULL) == 0 &&
           size == HASH_BYTES;
}

static int show_chunk (call_t *call)
{
    const snapshot_chunk_t *chunk = call_reply (call, snapshot_chunk);
    if (!chunk)
        return call_reply_failed (call);
    ((backup_chunk_t *)call->output)->data = chunk->data;
    return 0;
}

int api_read_backup (call_t *call)
{
    const backup_query_t *query = call->input;
    snapshot_read_t read = {.offset = query->offset, .size = CHUNK_BYTES};
    address_t snapshots = address_local ("snapshots", 0);
    if (!parse_id (query->backup_id, &read))
        return nexus_error_set (&call->error, NEXUS_NOT_FOUND, "there is no backup \"%.100s\"",
                                query->backup_id);
    return call_ask (call, &snapshots, &snapshot_read_record, &read, READ_MS, show_chunk);
}
