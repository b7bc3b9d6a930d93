/*  checkpoints - the policy of an upload that copies the checkpoints of a rank */
#include "actors/chunks/worker/checkpoints.h"

#include "actors/chunks/worker/choose_saves.h"
#include "actors/chunks/worker/group_files.h"

typedef struct {
    upload_t upload;
    const char *memory_path;
    task_memory_t memory; /* as it will be when the copy is recorded */
    bool empty;           /* the copy only tells that this rank may save checkpoints */
    bool has_group_file;  /* a new one of group_files.h */
    bool is_awaited;      /* the rank waits until the masters have that */
} checkpoints_t;

/*  Returns when the newest entry was written; 0 if there is nothing but the folder for checkpoints. */
static int64_t find_saved_ms (const bundle_entries_t *entries)
{
    int64_t data_ms = 0, other_ms = 0;
    for (size_t i = 0; i < entries->count; i++) {
        const bundle_file_t *entry = &entries->items[i];
        int64_t *newest_ms = save_is_data (entry) ? &data_ms : &other_ms;
        int64_t changed_ms = entry->mtime_ms > 0 ? entry->mtime_ms : 1;
        if (changed_ms > *newest_ms && (entry->kind != BUNDLE_FOLDER || strchr (entry->path, '/')))
            *newest_ms = changed_ms;
    }
    return data_ms ? data_ms : other_ms;
}

/*  Returns true if a copy would tell nothing new. The times of folders and notes alone change with
    each write, and are not worth one. */
static bool is_recorded (const bundle_entries_t *entries, const task_memory_t *memory)
{
    if (record_key_is_zero (&memory->recorded) || entries->count != memory->copy.count)
        return false;
    for (size_t i = 0; i < entries->count; i++) {
        const bundle_file_t *a = &entries->items[i], *b = &memory->copy.items[i];
        if (a->kind != b->kind || strcmp (a->path, b->path) ||
            (save_is_data (a) && !save_is_same (a, b)))
            return false;
    }
    return true;
}

/*  Describes the new checkpoint of the training, if the copy has one. */
static void note_model (checkpoints_t *self)
{
    upload_t *upload = &self->upload;
    for (size_t i = 0; i < upload->entries.count; i++) {
        const bundle_file_t *file = &upload->entries.items[i];
        if (group_file_progress (file) < 0 || file->chunks.size)
            continue;
        self->has_group_file = true;
        upload->run.model = group_file_describe (upload->outgoing.dir, file);
        if (upload->run.model.saved_ms >= upload->order->wanted_ms)
            upload->run.answers = upload->order->model_wanted;
    }
}

static int choose (upload_t *upload, int64_t now_ms, nexus_error_t *error)
{
    checkpoints_t *self = (checkpoints_t *)upload;
    const bundle_pack_t *request = upload->order;
    task_memory_t *memory = &self->memory;
    bundle_entries_t busy = {0};
    nexus_error_t ignored;
    *memory = task_memory_load (self->memory_path, &upload->arena);
    save_look_t look = {.dir = upload->outgoing.dir,
                        .rank = request->rank,
                        .patterns = &request->paths,
                        .keep = request->checkpoints,
                        .no_snapshots = request->no_snapshots,
                        .ended = request->ended,
                        .awaited = self->is_awaited || request->final,
                        .now_ms = now_ms,
                        .memory = memory,
                        .arena = &upload->arena};
    int rc = choose_saves (&look, &upload->entries, &busy, error);
    if (busy.count || memory->busy.count) {
        memory->busy.items =
            arena_copy (&upload->arena, busy.items, busy.count * sizeof (bundle_file_t));
        memory->busy.count = busy.count;
        (void)task_memory_store (self->memory_path, memory, &ignored);
    }
    array_free (&busy);
    if (rc)
        return -1;
    upload->run.saved_ms = find_saved_ms (&upload->entries);
    upload->run.unused_age = memory->unused_age;
    self->empty = !upload->run.saved_ms;
    upload->entries.count = self->empty ? 0 : upload->entries.count;
    bool first = record_key_is_zero (&memory->recorded);
    if (((!request->ended || self->empty) && is_recorded (&upload->entries, memory)) ||
        (self->empty && first && (!request->announce || request->ended) && !memory->copy.count))
        return 0;
    note_model (self);
    if (request->only_model && !self->has_group_file)
        return 0;
    bundle_entries_sort (&upload->entries);
    return outgoing_open (&upload->outgoing, &upload->entries, error) ? -1 : 1;
}

static int list (upload_t *upload, int64_t now_ms, nexus_error_t *error)
{
    (void)now_ms;
    checkpoints_t *self = (checkpoints_t *)upload;
    task_memory_t *memory = &self->memory;
    bundle_entries_t copy = {.count = upload->entries.count};
    copy.items =
        arena_copy (&upload->arena, upload->entries.items, copy.count * sizeof (bundle_file_t));
    bundle_t bundle = bundle_of_entries (&copy, &upload->arena);
    bundle.ended = upload->order->ended && !self->empty;
    if (bundle_encode (&bundle, outgoing_add_chunk, &upload->outgoing, &upload->result.bundle,
                       error))
        return -1;
    upload->result.files = upload->outgoing.files.count;
    for (size_t i = 0; i < copy.count; i++)
        upload->result.bytes += copy.items[i].size;
    memory->copy.items = copy.items;
    memory->copy.count = copy.count;
    return !record_key_is_zero (&memory->recorded) ||
           !record_key_equal (&upload->result.bundle, &upload->order->known);
}

/*  Returns for how long the chunks of the files of group_files.h were on their way. */
static int64_t count_group_ms (const outgoing_t *outgoing)
{
    int64_t sent_ns = 0;
    for (size_t i = 0; i < outgoing->files.count; i++)
        if (group_files_contain (outgoing->files.items[i].entry->path))
            sent_ns += outgoing->files.items[i].sent_ns;
    return NS_TO_MS (sent_ns);
}

static bool is_refusal (const nexus_error_t *error)
{
    return error && (error->code == NEXUS_EXHAUSTED || error->code == NEXUS_INVALID);
}

static void remember (checkpoints_t *self, int64_t now_ms, const nexus_error_t *error)
{
    upload_t *upload = &self->upload;
    nexus_error_t ignored;
    task_memory_t memory =
        error ? task_memory_load (self->memory_path, &upload->arena) : self->memory;
    bool full = is_refusal (error);
    if (self->has_group_file && (!error || full))
        group_files_note (&memory, now_ms, count_group_ms (&upload->outgoing), full);
    if (!error)
        memory.recorded = upload->result.bundle;
    else if (full)
        memory.frugal = true;
    else if (error->code == NEXUS_NOT_FOUND) { /* a file of the last copy, which the masters lack */
        memory.copy.count = 0;
        memory.recorded = (record_key_t){{0}};
    } else
        return;
    (void)task_memory_store (self->memory_path, &memory, &ignored);
}

static void end (upload_t *upload, int64_t now_ms, nexus_error_t *error)
{
    checkpoints_t *self = (checkpoints_t *)upload;
    if (upload->state != UPLOAD_NEW)
        remember (self, now_ms, error);
    /*  After the first refusal, a smaller copy follows. */
    if (self->is_awaited && (!error || (is_refusal (error) && self->memory.frugal)))
        group_files_answer (upload->outgoing.dir, !error);
    if (error && self->empty)
        error->code = NEXUS_UNAVAILABLE; /* no user misses an empty copy */
}

const upload_policy_t checkpoints_policy = {
    .actor = "checkpoints",
    .reading = "copies its checkpoint",
    .sending = "copies its checkpoint",
    /*  Else the masters delete the first chunks of a checkpoint before the last ones have come. */
    .refresh_ms = 120000,
    .choose = choose,
    .list = list,
    .end = end,
};

upload_t *checkpoints_new (workspace_t *space, const message_t *request)
{
    checkpoints_t *self = upload_new (sizeof (*self), &checkpoints_policy, space, request);
    upload_t *upload = &self->upload;
    self->is_awaited = group_files_are_awaited (upload->outgoing.dir);
    upload->keeps_turn = upload->order->ended && !upload->order->final;
    upload->urgent = upload->order->ended || self->is_awaited;
    upload->bytes_per_second = (int64_t)space->args->config->checkpoint_bytes_per_second;
    upload->outgoing.live = upload->run.checkpoint = true;
    self->memory_path = arena_printf (&upload->arena, "%s/%s", space->memory, upload->name);
    return upload;
}
