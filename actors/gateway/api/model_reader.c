/*  model_reader - the operations that read the files of a model, piece by piece */
#include "actors/gateway/api/model_reader.h"

#include "actors/gateway/api/model_folder.h"
#include "actors/gateway/api/models.h"
#include "actors/protocol/messages/bundle.h"
#include "actors/protocol/messages/model_download.h"

#include <inttypes.h>
#include <sodium.h>

enum {
    CHUNK_MS = 30000,
    CHECKSUM_MS = 1000, /* then a checksum ends with the present piece */
    CHUNKS_AT_ONCE = 8,
    OPEN_MS = 60000, /* after a model was last read */
    HOLD_MS = 5000,  /* between two requests to keep it */
    OPEN_BYTES_MAX = 64 << 20,
    OPEN_BYTES_LEAST = 256 << 10 /* what a small model counts */
};

typedef struct open_model {
    char job_id[64];
    record_key_t bundle;
    char name[MODEL_FILE_NAME_MAX + 1];
    bool average;
    bundle_file_t checkpoint; /* only size and chunks, which belong to this struct */
    model_file_t *file;
    int64_t read_ns, held_ns;
} open_model_t;

/*  The state of a call. */
typedef struct {
    model_file_query_t query; /* its range is what is left to read */
    saved_model_t model;
    char id[MODEL_ID_MAX + 1];
    /*  While it is opened: the chunks that are being read, their bytes so far, and what follows. */
    const record_key_t *names;
    size_t names_left;
    uint8_t *data;
    size_t size;
    call_step_t *when_read;
    bool joined; /* the data are the parts of a list of files */
    bundle_file_t checkpoint;
    uint64_t index_offset;
    size_t index_size;
    bool wants_contents; /* and no file */
    /*  The piece: its size, and the chunks of the checkpoint that it needs. */
    size_t piece_bytes;
    size_t chunks[CHUNKS_AT_ONCE], chunk_count;
    uint8_t *piece;
    /*  Only for a checksum, which may cover several pieces. */
    crypto_generichash_state *hash;
    int64_t begun_ns;
} reading_t;

/*  ---- open models ----------------------------------------------------------------------------- */

static void close_oldest (open_models_t *self)
{
    open_model_t *open = self->items[0];
    array_remove (self, 0);
    model_file_destroy (&open->file);
    free ((void *)open->checkpoint.chunks.data);
    free (open);
}

static size_t measure (const open_models_t *self)
{
    size_t bytes = 0;
    for (size_t i = 0; i < self->count; i++)
        bytes += OPEN_BYTES_LEAST + self->items[i]->checkpoint.chunks.size +
                 model_file_memory (self->items[i]->file);
    return bytes;
}

void open_models_expire (open_models_t *self, const context_t *ctx)
{
    while (self->count && (context_now (ctx) - self->items[0]->read_ns > MS_TO_NS (OPEN_MS) ||
                           (self->count > 1 && measure (self) > OPEN_BYTES_MAX)))
        close_oldest (self);
}

void open_models_free (open_models_t *self)
{
    while (self->count)
        close_oldest (self);
    array_free (self);
}

/*  Returns the call's model if it is open, and notes its use. */
static open_model_t *find_open (call_t *call)
{
    const reading_t *reading = call->state;
    const model_file_query_t *query = &reading->query;
    for (size_t i = call->open_models->count; i-- > 0;) {
        open_model_t *open = call->open_models->items[i];
        if (!record_key_equal (&open->bundle, &reading->model.bundle) ||
            strcmp (open->job_id, query->job_id) != 0 || strcmp (open->name, query->file) != 0 ||
            open->average != query->average)
            continue;
        open->read_ns = context_now (call->ctx);
        array_remove (call->open_models, i);
        return *array_add (call->open_models) = open;
    }
    return NULL;
}

/*  ---- the ledger and the chunks --------------------------------------------------------------- */

static int fail_memory (call_t *call)
{
    return nexus_error_set (&call->error, NEXUS_EXHAUSTED, "no memory to read the model");
}

static int fail_damaged (call_t *call, const char *why)
{
    return nexus_error_set (&call->error, NEXUS_CORRUPT,
                            "the model at progress %" PRIu64 " of job %s is damaged: %s; take "
                            "another one",
                            ((const reading_t *)call->state)->model.progress,
                            ((const reading_t *)call->state)->query.job_id, why);
}

static int explain_missing (call_t *call, const job_t *job, const char *id)
{
    model_list_t list;
    if (job_models_describe (call->txn, job, &call->arena, &list, &call->error))
        return -1;
    if (!list.models.count)
        return nexus_error_set (&call->error, NEXUS_NOT_FOUND, "job %s has no model: %s", job->id,
                                list.note);
    return nexus_error_set (&call->error, NEXUS_NOT_FOUND,
                            "job %s has no model \"%s\"; a newer one may have replaced it", job->id,
                            id);
}

/*  Finds the model with this ID in the ledger; with "", the newest. */
static int find_model (call_t *call, const char *id)
{
    reading_t *reading = call->state;
    job_t job;
    job_models_t row;
    if (call_find_job (call, reading->query.job_id, &job) ||
        job_models_get (call->txn, job.id, &call->arena, &row, &call->error) < 0)
        return -1;
    for (size_t i = job.purged_ms ? 0 : row.models.count; i-- > 0;) {
        const saved_model_t *model = &row.models.items[i];
        char hex[sizeof (reading->id)];
        sodium_bin2hex (hex, sizeof (hex), model->bundle.bytes, sizeof (model->bundle.bytes));
        if (*id && strcmp (id, hex) != 0)
            continue;
        reading->model = *model;
        memcpy (reading->id, hex, sizeof (hex));
        return 0;
    }
    return explain_missing (call, &job, id);
}

static int ask_chunk (call_t *call, const record_key_t *name, call_step_t *next)
{
    const address_t checkpoints = address_local ("checkpoints", 0);
    return call_ask (call, &checkpoints, &file_chunk_get_record, &(file_chunk_get_t){.name = *name},
                     CHUNK_MS, next);
}

/*  Returns the chunk of an answer, or NULL with call->error. */
static const record_bytes_t *take_chunk (call_t *call, size_t answer)
{
    const file_chunk_t *chunk = message_body (call->answered.items[answer].reply, file_chunk);
    const failure_t *failure = message_body (call->answered.items[answer].reply, failure);
    if (chunk)
        return &chunk->data;
    if (!failure || failure->code != NEXUS_NOT_FOUND)
        nexus_error_set (&call->error, NEXUS_UNAVAILABLE, "this master cannot read the model: %s",
                         failure ? failure->text : "it got the wrong kind of answer");
    else if (!find_model (call, ((const reading_t *)call->state)->id))
        fail_damaged (call, "no master has all of it, as after a restore from a backup");
    return NULL;
}

/*  ---- a piece --------------------------------------------------------------------------------- */

static size_t find_chunk (const reading_t *reading, size_t chunk)
{
    size_t i = 0;
    while (i < reading->chunk_count && reading->chunks[i] != chunk)
        i++;
    return i;
}

/*  Where it can, a piece ends with a chunk, so that the next one need not read that again. */
static void plan_piece (reading_t *reading, const model_file_t *file)
{
    const model_file_query_t *query = &reading->query;
    const uint64_t size = model_file_size (file);
    const size_t most = query->length && query->length < MODEL_PIECE_BYTES_MAX
                            ? (size_t)query->length
                            : MODEL_PIECE_BYTES_MAX;
    reading->piece_bytes = reading->chunk_count = 0;
    while (reading->piece_bytes < most && query->offset + reading->piece_bytes < size) {
        const model_span_t span = model_file_find (file, query->offset + reading->piece_bytes,
                                                   most - reading->piece_bytes);
        if (span.chunk != MODEL_FILE_HEADER &&
            find_chunk (reading, span.chunk) == reading->chunk_count) {
            if (reading->chunk_count == CHUNKS_AT_ONCE ||
                reading->piece_bytes + CHUNK_BYTES_MAX > MODEL_PIECE_BYTES_MAX)
                return;
            reading->chunks[reading->chunk_count++] = span.chunk;
        }
        reading->piece_bytes += span.size;
    }
}

static int read_piece (call_t *call, const open_model_t *open);

static int add_to_checksum (call_t *call, const open_model_t *open)
{
    reading_t *reading = call->state;
    model_checksum_t *output = call->output;
    crypto_generichash_update (reading->hash, reading->piece, reading->piece_bytes);
    output->length += reading->piece_bytes;
    reading->query.offset += reading->piece_bytes;
    reading->query.length -= reading->piece_bytes;
    if (reading->query.length && reading->query.offset < model_file_size (open->file) &&
        context_now (call->ctx) - reading->begun_ns < MS_TO_NS (CHECKSUM_MS))
        return read_piece (call, open);
    crypto_generichash_final (reading->hash, output->checksum.bytes, sizeof (record_key_t));
    return 0;
}

static int show_piece (call_t *call)
{
    reading_t *reading = call->state;
    const model_file_query_t *query = &reading->query;
    const open_model_t *open = find_open (call);
    const uint8_t *chunks[CHUNKS_AT_ONCE + 1] = {0}; /* the last one is for the header */
    if (!open)
        return nexus_error_set (&call->error, NEXUS_UNAVAILABLE,
                                "this master serves too many models at once: ask again");
    for (size_t i = 0; i < reading->chunk_count; i++) {
        const record_bytes_t *chunk = take_chunk (call, i);
        if (!chunk)
            return -1;
        if (chunk->size != bundle_file_chunk_size (&open->checkpoint, reading->chunks[i]))
            return fail_damaged (call, "a chunk has the wrong size");
        chunks[i] = chunk->data;
    }
    if (!reading->piece)
        reading->piece = arena_alloc (&call->arena, reading->hash ? MODEL_PIECE_BYTES_MAX
                                                                  : reading->piece_bytes + 1);
    uint8_t *data = reading->piece;
    if (!data)
        return fail_memory (call);
    for (size_t at = 0; at < reading->piece_bytes;) {
        const model_span_t span =
            model_file_find (open->file, query->offset + at, reading->piece_bytes - at);
        model_file_copy (open->file, query->offset + at, span.size,
                         chunks[find_chunk (reading, span.chunk)], data + at);
        at += span.size;
    }
    if (reading->hash)
        return add_to_checksum (call, open);
    *(model_file_piece_t *)call->output = (model_file_piece_t){
        {data, reading->piece_bytes}, reading->id, model_file_size (open->file)};
    return 0;
}

static int read_piece (call_t *call, const open_model_t *open)
{
    reading_t *reading = call->state;
    plan_piece (reading, open->file);
    for (size_t i = 0; i < reading->chunk_count; i++)
        if (ask_chunk (call, bundle_file_chunk (&open->checkpoint, reading->chunks[i]),
                       show_piece) < 0)
            return -1;
    return reading->chunk_count ? CALL_WAITS : show_piece (call);
}

/*  ---- opening --------------------------------------------------------------------------------- */

static int join_chunks (call_t *call);

static int ask_more (call_t *call)
{
    reading_t *reading = call->state;
    for (size_t i = 0; i < CHUNKS_AT_ONCE && reading->names_left; i++, reading->names_left--)
        if (ask_chunk (call, reading->names++, join_chunks) < 0)
            return -1;
    return CALL_WAITS;
}

static int join_chunks (call_t *call)
{
    reading_t *reading = call->state;
    for (size_t i = 0; i < call->answered.count; i++) {
        const record_bytes_t *chunk = take_chunk (call, i);
        if (!chunk)
            return -1;
        if (chunk->size)
            memcpy (reading->data + reading->size, chunk->data, chunk->size);
        reading->size += chunk->size;
    }
    return reading->names_left ? ask_more (call) : reading->when_read (call);
}

/*  Runs next when reading->data has these chunks, which are at least one. */
static int read_chunks (call_t *call, const record_key_t *names, size_t count, call_step_t *next)
{
    reading_t *reading = call->state;
    reading->names = names;
    reading->names_left = count;
    reading->when_read = next;
    reading->size = 0;
    reading->data = arena_alloc (&call->arena, count * CHUNK_BYTES_MAX);
    return reading->data ? ask_more (call) : fail_memory (call);
}

/*  Reads the chunks of the checkpoint from the one with this offset to its end. */
static int read_tail (call_t *call, uint64_t offset, call_step_t *next)
{
    const bundle_file_t *checkpoint = &((const reading_t *)call->state)->checkpoint;
    const size_t first = (size_t)(offset / CHUNK_BYTES_MAX);
    return read_chunks (call, bundle_file_chunk (checkpoint, first),
                        bundle_file_chunks (checkpoint) - first, next);
}

/*  Returns the bytes from that offset, or NULL with call->error. */
static const uint8_t *take_tail (call_t *call, uint64_t offset)
{
    const reading_t *reading = call->state;
    if (reading->size == offset % CHUNK_BYTES_MAX + reading->checkpoint.size - offset)
        return reading->data + offset % CHUNK_BYTES_MAX;
    fail_damaged (call, "a chunk has the wrong size");
    return NULL;
}

static open_model_t *add_open (call_t *call, const model_index_t *index)
{
    const reading_t *reading = call->state;
    const model_file_query_t *query = &reading->query;
    const record_bytes_t *names = &reading->checkpoint.chunks;
    model_file_t *file = model_folder_open (index, query->file, query->average, query->job_id,
                                            reading->id, &call->error);
    if (!file)
        return NULL;
    void *copy = memory_try (NULL, names->size);
    if (!copy) {
        fail_memory (call);
        model_file_destroy (&file);
        return NULL;
    }
    open_models_expire (call->open_models, call->ctx);
    open_model_t *open = *array_add (call->open_models) = memory_new (sizeof (*open));
    *open = (open_model_t){
        .bundle = reading->model.bundle,
        .average = query->average,
        .checkpoint = {.size = reading->checkpoint.size,
                       .chunks = {memcpy (copy, names->data, names->size), names->size}},
        .file = file,
        .read_ns = context_now (call->ctx),
        .held_ns = context_now (call->ctx)};
    (void)snprintf (open->job_id, sizeof (open->job_id), "%s", query->job_id);
    (void)snprintf (open->name, sizeof (open->name), "%s", query->file);
    return open;
}

static int take_index (call_t *call)
{
    const reading_t *reading = call->state;
    const uint8_t *json = take_tail (call, reading->index_offset);
    model_index_t index;
    if (!json || model_index_parse (json, reading->index_size, reading->index_offset, &call->arena,
                                    &index, &call->error))
        return -1;
    if (reading->wants_contents) {
        *(model_contents_t *)call->output =
            (model_contents_t){reading->id, model_folder_list (&index, &call->arena),
                               index.left_out, index.folder_note, index.average};
        return call->arena.failed ? fail_memory (call) : 0;
    }
    /*  The aggregators may have given the copy a newer base than its rank has described. */
    index.progress = reading->model.progress;
    index.saved_ms = reading->model.saved_ms;
    const open_model_t *open = find_open (call); /* another call may have been quicker */
    open = open ? open : add_open (call, &index);
    return open ? read_piece (call, open) : -1;
}

static int take_end (call_t *call)
{
    reading_t *reading = call->state;
    const uint64_t size = reading->checkpoint.size;
    const uint8_t *end = take_tail (call, size - MODEL_INDEX_END_BYTES);
    nexus_error_t error;
    if (!end)
        return -1;
    if (model_index_locate (end, size, &reading->index_offset, &reading->index_size, &error))
        return fail_damaged (call, error.text);
    return read_tail (call, reading->index_offset, take_index);
}

static int take_list (call_t *call)
{
    reading_t *reading = call->state;
    const char *path = reading->model.path;
    bundle_t bundle;
    if (bundle_decode_in_place (reading->data, reading->size, reading->joined, &call->arena,
                                &bundle, &call->error))
        return -1;
    reading->joined = true;
    if (bundle.parts.size)
        return read_chunks (call, (const record_key_t *)bundle.parts.data,
                            bundle.parts.size / sizeof (record_key_t), take_list);
    const bundle_file_t *file =
        bundle_find (bundle.files.items, bundle.files.count, path, strlen (path));
    if (!file || file->size < MODEL_INDEX_END_BYTES)
        return fail_damaged (call, "its checkpoint is missing in the copy");
    reading->checkpoint = *file;
    return read_tail (call, file->size - MODEL_INDEX_END_BYTES, take_end);
}

/*  ---- the operations -------------------------------------------------------------------------- */

static int begin (call_t *call, const reading_t *first)
{
    reading_t *reading = call->state = arena_copy (&call->arena, first, sizeof (*first));
    if (!reading)
        return fail_memory (call);
    const model_file_query_t *query = &reading->query;
    if (query->offset && !*query->model)
        return nexus_error_set (&call->error, NEXUS_INVALID,
                                "to continue a download, name its model, because the newest may be "
                                "another one by now: add ?model=ID, with the ID of X-Nexus-Model");
    if (find_model (call, query->model))
        return -1;
    if (reading->wants_contents) /* that is no download, so it keeps no model */
        return read_chunks (call, &reading->model.bundle, 1, take_list);
    open_model_t *open = find_open (call);
    if (!open || context_now (call->ctx) - open->held_ns > MS_TO_NS (HOLD_MS)) {
        api_hold_model (call, query->job_id, &reading->model);
        if (open)
            open->held_ns = context_now (call->ctx);
    }
    return open ? read_piece (call, open)
                : read_chunks (call, &reading->model.bundle, 1, take_list);
}

int api_read_model_file (call_t *call)
{
    return begin (call, &(reading_t){.query = *(const model_file_query_t *)call->input});
}

int api_read_model_checksum (call_t *call)
{
    const size_t alignment = _Alignof (crypto_generichash_state); /* more than an arena's */
    uint8_t *room = arena_alloc (&call->arena, sizeof (crypto_generichash_state) + alignment);
    if (!room)
        return fail_memory (call);
    const model_checksum_query_t *query = call->input;
    const reading_t reading = {.query = {.job_id = query->job_id,
                                         .model = query->model,
                                         .offset = query->offset,
                                         .length = MODEL_CHECKSUM_BYTES_MAX,
                                         .file = query->file,
                                         .average = query->average},
                               .hash = (void *)(room + alignment - (uintptr_t)room % alignment),
                               .begun_ns = context_now (call->ctx)};
    crypto_generichash_init (reading.hash, NULL, 0, sizeof (record_key_t));
    *(model_checksum_t *)call->output = (model_checksum_t){.length = 0};
    return begin (call, &reading);
}

int api_read_model_contents (call_t *call)
{
    const model_contents_query_t *query = call->input;
    return begin (call, &(reading_t){.query = {.job_id = query->job_id, .model = query->model},
                                     .wants_contents = true});
}
