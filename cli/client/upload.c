/*  upload - sends the files of a job to the masters */
#include "cli/client/upload.h"

#include "actors/protocol/messages/chunk_batch.h"
#include "cli/client/printable.h"
#include "cli/client/progress.h"
#include "cli/client/transfer.h"
#include "runtime/array.h"
#include "runtime/clock.h"

#include <sodium.h>
#include <stdio.h>

enum { QUESTION_MAX = 2048, QUESTION_MS = 50, HEX_SIZE = 2 * sizeof (record_key_t) + 1 };

/*  A chunk that may have to be sent: of a file, or of the list of files. */
typedef struct {
    job_chunk_t chunk;
    const void *data; /* of the list; NULL: read the file */
} piece_t;

typedef struct {
    arena_t arena;
    client_t *client; /* for questions */
    progress_t *progress;
    transfer_t *transfer;
    ARRAY (piece_t) unasked;
    int64_t question_ns;    /* when the next question is due */
} upload_t;

/*  ---- what the masters lack --------------------------------------------------------------- */

/*  Asks the masters about some pieces. */
static int ask (client_t *client, const piece_t *pieces, size_t count, arena_t *arena,
                missing_chunks_t *ret_answer, nexus_error_t *error)
{
    const char **names = arena_alloc (arena, count * sizeof (*names));
    chunk_names_t question = {.hashes = {names, count}};
    for (size_t i = 0; i < count; i++)
        names[i] = sodium_bin2hex (arena_alloc (arena, HEX_SIZE), HEX_SIZE,
                                   pieces[i].chunk.name.bytes, sizeof (record_key_t));
    json_t *json = record_to_json (&chunk_names_record, &question, RECORD_REQUEST);
    char *body = json_dumps (json, JSON_COMPACT);
    int rc = client_fetch (client, "/api/v1/chunks/missing", body, &missing_chunks_record, arena,
                           ret_answer, error);
    free (body);
    json_decref (json);
    return rc;
}

static bool is_named (const piece_t *piece, const char *name)
{
    char hex[HEX_SIZE];
    sodium_bin2hex (hex, sizeof (hex), piece->chunk.name.bytes, sizeof (record_key_t));
    return strcmp (hex, name) == 0;
}

/*  Starts to send those of the unasked pieces that the masters lack. */
static int send_missing (upload_t *self, nexus_error_t *error)
{
    arena_t arena;
    missing_chunks_t answer;
    int64_t begun_ns = clock_now_ns ();
    arena_init (&arena, 0, NULL, 0);
    int rc = transfer_check (self->transfer, error) ||
             ask (self->client, self->unasked.items, self->unasked.count, &arena, &answer, error);
    for (size_t i = 0, found = 0; rc == 0 && i < self->unasked.count; i++) {
        const piece_t *piece = &self->unasked.items[i];
        if (found < answer.missing.count && is_named (piece, answer.missing.items[found])) {
            transfer_item_t item = {.subject = arena_copy (&self->arena, piece, sizeof (*piece)),
                                    .size = piece->chunk.size};
            found++;
            progress_set_verb (self->progress, "sending");
            rc = transfer_add (self->transfer, item, error);
        } else if (!piece->data)
            progress_skip (self->progress, (int64_t)piece->chunk.size);
    }
    self->unasked.count = 0;
    arena_reset (&arena);
    /*  Over a long round trip, questions take at most half of the time. */
    int64_t now_ns = clock_now_ns ();
    self->question_ns = now_ns + (now_ns - begun_ns) + QUESTION_MS * INT64_C (1000000);
    return rc ? -1 : 0;
}

static int add_piece (upload_t *self, piece_t piece, nexus_error_t *error)
{
    *array_add (&self->unasked) = piece;
    return self->unasked.count == QUESTION_MAX || clock_now_ns () >= self->question_ns
               ? send_missing (self, error)
               : 0;
}

static int add_file_chunk (void *owner, const job_chunk_t *chunk, bool repeated,
                           nexus_error_t *error)
{
    upload_t *self = owner;
    if (!repeated)
        return add_piece (self, (piece_t){*chunk, NULL}, error);
    progress_skip (self->progress, (int64_t)chunk->size);
    return 0;
}

static int add_list_chunk (void *owner, const record_key_t *name, const void *data, size_t size,
                           nexus_error_t *error)
{
    upload_t *self = owner;
    piece_t piece = {{.name = *name, .size = size}, arena_copy (&self->arena, data, size)};
    return add_piece (self, piece, error);
}

/*  ---- sending ----------------------------------------------------------------------------- */

static int send_bytes (client_t *client, const char *method, const char *path, const void *data,
                       size_t size, nexus_error_t *error)
{
    client_response_t response;
    client_request_t request = {.path = path,
                                .method = method,
                                .body = data,
                                .body_size = size,
                                .body_type = "application/octet-stream"};
    if (client_send (client, &request, &response, error))
        return nexus_error_prefix (error, "cannot send the files of the job: ");
    client_response_free (&response);
    return 0;
}

static int send_piece (client_t *client, const piece_t *piece, void *room, nexus_error_t *error)
{
    if (!piece->data && job_chunk_read_unchecked (&piece->chunk, room, error))
        return -1;
    if (!send_bytes (client, "PUT", transfer_path (client, &piece->chunk.name),
                     piece->data ? piece->data : room, piece->chunk.size, error))
        return 0;
    /*  The master refuses a chunk with another hash. Only this side can name the file. */
    if (error->code == NEXUS_INVALID && !piece->data)
        (void)job_chunk_read (&piece->chunk, room, error);
    return -1;
}

static int send_batch (client_t *client, const transfer_item_t *items, size_t count, void *room,
                       nexus_error_t *error)
{
    buffer_t batch = {0};
    int rc = 0;
    for (size_t i = 0; i < count && rc == 0; i++) {
        const piece_t *piece = items[i].subject;
        rc = piece->data ? 0 : job_chunk_read (&piece->chunk, room, error);
        chunk_batch_append (&batch, piece->data ? piece->data : room, piece->chunk.size);
    }
    if (rc == 0)
        rc = batch.failed
                 ? nexus_error_set (error, NEXUS_EXHAUSTED, "no memory for the files of the job")
                 : send_bytes (client, "POST", "/api/v1/chunks", batch.data, batch.size, error);
    buffer_free (&batch);
    return rc;
}

static int send_pieces (void *owner, client_t *client, const transfer_item_t *items, size_t count,
                        void *room, nexus_error_t *error)
{
    upload_t *self = owner;
    const bool sent = count > 1;
    if (sent && send_batch (client, items, count, room, error))
        return -1;
    for (size_t i = 0; i < count; i++) {
        const piece_t *piece = items[i].subject;
        if (!sent && send_piece (client, piece, room, error))
            return -1;
        progress_add (self->progress, piece->data ? 0 : piece->chunk.size);
    }
    return 0;
}

/*  ---- the whole --------------------------------------------------------------------------- */

/*  Finds the files, and checks before they are read that the masters accept so many. */
static int find_files (client_t *client, const job_draft_t *source, job_files_t *files,
                       arena_t *arena, nexus_error_t *error)
{
    const record_strings_t *names = &source->spec.files;
    const piece_t any = {.data = NULL}; /* a question needs a chunk */
    missing_chunks_t answer;
    for (size_t i = 0; i < names->count; i++)
        job_files_announce (files, i < source->folder_files ? source->folder : ".",
                            names->items[i]);
    for (size_t i = 0; i < names->count; i++)
        if (job_files_add (files, i < source->folder_files ? source->folder : ".", names->items[i],
                           error))
            return -1;
    if (job_files_close (files, error) || ask (client, &any, 1, arena, &answer, error))
        return -1;
    if (job_files_bytes (files) > answer.job_bytes)
        return job_files_too_large (files, answer.job_bytes, error);
    const char *left_out = job_files_left_out (files, arena);
    if (left_out)
        printable_print (stderr, "nexus: %s\n", left_out);
    return 0;
}

static bool has_path (const bundle_t *bundle, const char *path)
{
    return bundle_find (bundle->files.items, bundle->files.count, path, strlen (path)) ||
           bundle_find (bundle->others.items, bundle->others.count, path, strlen (path));
}

/*  Adds the entries of base that the bundle lacks. */
static bundle_t add_base (const bundle_t *bundle, const bundle_t *base, arena_t *arena)
{
    bundle_entries_t entries = {0};
    bundle_list (base, &entries);
    if (!entries.count)
        return *bundle;
    size_t kept = 0;
    for (size_t i = 0; i < entries.count; i++)
        if (!has_path (bundle, entries.items[i].path))
            entries.items[kept++] = entries.items[i];
    entries.count = kept;
    bundle_list (bundle, &entries);
    const bundle_t whole = bundle_of_entries (&entries, arena);
    array_free (&entries);
    return whole;
}

/*  Sends the chunks of the files, and those of the list. */
static int send_files (upload_t *self, job_draft_t *source, upload_inspect_fn *inspect, void *owner,
                       job_files_t *files, nexus_error_t *error)
{
    bundle_t bundle;
    job_files_observe (files, add_file_chunk, self);
    if (job_files_name (files, &self->arena, &bundle, error))
        return -1;
    const bundle_t whole = add_base (&bundle, &source->base, &self->arena);
    if (bundle_encode (&whole, add_list_chunk, self, &source->spec.bundle, error) ||
        (self->unasked.count && send_missing (self, error)))
        return -1;
    progress_hide (self->progress, true);
    inspect (owner, files, &bundle);
    progress_hide (self->progress, false);
    return transfer_wait (self->transfer, error);
}

int upload_files (client_t *client, job_draft_t *source, upload_inspect_fn *inspect, void *owner,
                  arena_t *arena, nexus_error_t *error)
{
    upload_t self = {.client = NULL};
    job_files_t *files = job_files_new ();
    arena_init (&self.arena, 0, NULL, 0);
    int rc = find_files (client, source, files, arena, error) ||
             !(self.client = client_new_patient (client, NULL, error));
    if (rc == 0) {
        self.progress = progress_new ("reading", job_files_bytes (files));
        self.transfer = transfer_new (client, send_pieces, &self);
        self.question_ns = clock_now_ns () + QUESTION_MS * INT64_C (1000000);
        client_swap_connections (client, self.client);
        rc = send_files (&self, source, inspect, owner, files, error);
        client_swap_connections (client, self.client);
        if (rc)
            transfer_explain (error);
    }
    transfer_destroy (&self.transfer);
    progress_destroy (&self.progress, rc ? NULL : "sent");
    client_destroy (&self.client);
    job_files_destroy (&files);
    array_free (&self.unasked);
    arena_reset (&self.arena);
    return rc ? -1 : 0;
}

int upload_rehearse (client_t *client, job_draft_t *source, upload_inspect_fn *inspect, void *owner,
                     arena_t *arena, nexus_error_t *error)
{
    job_files_t *files = job_files_new ();
    bundle_t bundle;
    int rc = find_files (client, source, files, arena, error) ||
             job_files_name (files, arena, &bundle, error);
    if (rc == 0)
        inspect (owner, files, &bundle);
    job_files_destroy (&files);
    return rc ? -1 : 0;
}
