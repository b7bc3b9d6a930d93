/*  checkpoints - the policy of an upload that copies the checkpoints of a rank */
#include "actors/chunks/worker/checkpoints.h"

#include "actors/chunks/worker/choose_saves.h"
#include "actors/chunks/worker/group_files.h"
#include "actors/chunks/worker/group_plan.h"
#include "actors/chunks/worker/listing.h"
#include "actors/chunks/worker/part_orders.h"
#include "storage/file_error.h"

#include <errno.h>
#include <unistd.h>

typedef struct {
    upload_t upload;
    const char *memory_path;
    task_memory_t memory; /* as it will be when the copy is recorded */
    bool empty;           /* the copy only tells that this rank may save checkpoints */
    bool is_awaited;      /* the rank waits until the masters have its newest file */

    bundle_file_t *group_file; /* a new one of group_files.h among the entries; or NULL */
    group_plan_t plan;
    part_orders_t orders;
    bool has_orders; /* that have not ended */
    bool has_model;  /* the masters have the file without its optional region, which is sent now */
    int64_t busy_ms; /* for how long the model was on its way */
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

/*  ---- the checkpoint of the training -------------------------------------------------------- */

static save_look_t make_look (checkpoints_t *self, int64_t now_ms)
{
    upload_t *upload = &self->upload;
    const bundle_pack_t *request = upload->order;
    int64_t rate = (int64_t)workspace_find_rate (upload->space);
    if (upload->bytes_per_second && upload->bytes_per_second < rate)
        rate = upload->bytes_per_second;
    return (save_look_t){.dir = upload->outgoing.dir,
                         .rank = request->rank,
                         .patterns = &request->paths,
                         .keep = request->checkpoints,
                         .no_snapshots = request->no_snapshots,
                         .ended = request->ended,
                         .awaited = self->is_awaited || request->final,
                         .is_last = request->final && !request->only_model,
                         .has_failed = request->has_failed,
                         .bytes_per_second = (uint64_t)rate,
                         .now_ms = now_ms,
                         .memory = &self->memory,
                         .arena = &upload->arena};
}

/*  Says what the ledger learns about the model of this copy. */
static void describe_model (checkpoints_t *self, const saved_model_t *model)
{
    upload_t *upload = &self->upload;
    upload->run.model = strlen (model->path) <= 63 ? *model : (saved_model_t){0};
    upload->run.model.stored_bytes = self->group_file->size;
    if (self->plan.model.saved_ms >= upload->order->wanted_ms)
        upload->run.answers = upload->order->model_wanted;
}

static void order_parts (checkpoints_t *self)
{
    upload_t *upload = &self->upload;
    const model_base_t *base = &self->plan.base;
    part_tensor_t *tensors = arena_alloc (&upload->arena, base->count * sizeof (*tensors));
    for (size_t i = 0; i < base->count; i++)
        tensors[i] = (part_tensor_t){base->parts[i].name, base->parts[i].count};
    self->orders.order = (part_save_t){.job_id = upload->order->job_id,
                                       .rank = upload->order->rank,
                                       .tensors = {tensors, base->count},
                                       .timeline = base->timeline,
                                       .step = base->step,
                                       .urgent = upload->urgent,
                                       .wants_names = self->plan.source == BASE_NEWER};
    self->has_orders = true;
}

/*  Opens the new checkpoint of the training, if the copy has one. The entries must not move any more. */
static int open_group_file (checkpoints_t *self, const save_look_t *look, nexus_error_t *error)
{
    upload_t *upload = &self->upload;
    for (size_t i = 0; i < upload->entries.count; i++)
        if (group_file_progress (&upload->entries.items[i]) >= 0 &&
            !upload->entries.items[i].chunks.size)
            self->group_file = &upload->entries.items[i];
    bundle_file_t *file = self->group_file;
    if (!file)
        return 0;
    file_view_t *view = &upload->outgoing.view;
    *view = (file_view_t){.entry = file, .fd = listing_open (look->dir, file->path)};
    if (view->fd < 0)
        return file_error (file->path, "read the checkpoint", errno, error);
    self->plan = group_plan_make (look, file, view->fd);
    /*  A restart may come between two copies, so a fast uplink makes only one. */
    if (self->memory.frugal ||
        group_plan_estimate_ms (look, self->plan.optional_bytes) > GROUP_QUICK_MS) {
        view->gap_offset = self->plan.optional_offset;
        view->gap_bytes = self->plan.optional_bytes;
        file->size -= view->gap_bytes;
        upload->later_bytes = look->is_last ? view->gap_bytes : 0;
    }
    describe_model (self, &self->plan.model);
    if (self->plan.source != BASE_FROM_RANK)
        order_parts (self);
    upload->gives_way = !look->awaited && !look->ended;
    return 0;
}

/*  Gives the copy the newer base that the aggregators have sent, if they have sent all of it. */
static void take_newer_base (checkpoints_t *self)
{
    file_view_t *view = &self->upload.outgoing.view;
    const size_t first = (size_t)(self->plan.base.parts->stored / CHUNK_BYTES_MAX);
    const size_t count = first + part_orders_count_chunks (&self->orders);
    record_key_t *names = arena_alloc (&self->upload.arena, count * sizeof (*names));
    memset (names, 0, count * sizeof (*names));
    if (!first || !part_orders_name_chunks (&self->orders, names + first))
        return;
    view->names = names;
    view->name_count = count;
    view->mark_offset = GROUP_NEWER_BASE_OFFSET;
    describe_model (self, &self->plan.newer);
}

static bool is_ready (upload_t *upload, context_t *ctx)
{
    checkpoints_t *self = (checkpoints_t *)upload;
    if (!self->has_orders)
        return true;
    upload->helped_bytes = part_orders_count_stored (&self->orders);
    if (!part_orders_poll (&self->orders, ctx))
        return false;
    if (*self->orders.failure)
        log_info (context_log (ctx), "the aggregators have not sent a model, so its rank sends it",
                  LOG_TEXT ("job", upload->order->job_id), LOG_UINT ("rank", upload->order->rank),
                  LOG_TEXT ("reason", self->orders.failure));
    take_newer_base (self);
    self->busy_ms = part_orders_find_busy_ms (&self->orders);
    self->has_orders = false;
    part_orders_end (&self->orders, ctx);
    return true;
}

static void take (upload_t *upload, context_t *ctx, const message_t *message)
{
    part_orders_take (&((checkpoints_t *)upload)->orders, ctx, message);
}

static void release (upload_t *upload, context_t *ctx)
{
    checkpoints_t *self = (checkpoints_t *)upload;
    part_orders_end (&self->orders, ctx);
    if (self->group_file && upload->outgoing.view.fd >= 0)
        close (upload->outgoing.view.fd);
}

/*  Lets the file travel again with its optional region. The chunks before that keep their names. */
static void add_optional (checkpoints_t *self)
{
    upload_t *upload = &self->upload;
    file_view_t *view = &upload->outgoing.view;
    view->names = (const record_key_t *)self->group_file->chunks.data;
    view->name_count = (size_t)(view->gap_offset / CHUNK_BYTES_MAX);
    upload->run.model.stored_bytes = self->group_file->size += view->gap_bytes;
    view->gap_bytes = upload->later_bytes = 0;
    self->has_model = upload->begins_again = true;
}

/*  Lets the file travel as its rank has written it. */
static void drop_newer_base (checkpoints_t *self)
{
    file_view_t *view = &self->upload.outgoing.view;
    view->name_count = view->mark_offset = 0;
    describe_model (self, &self->plan.model);
    self->upload.begins_again = true;
}

/*  ---- the policy ---------------------------------------------------------------------------- */

static int choose (upload_t *upload, int64_t now_ms, nexus_error_t *error)
{
    checkpoints_t *self = (checkpoints_t *)upload;
    const bundle_pack_t *request = upload->order;
    task_memory_t *memory = &self->memory;
    bundle_entries_t busy = {0};
    nexus_error_t ignored;
    if (self->group_file) { /* it begins again */
        for (bundle_file_t *file = upload->entries.items;
             file < upload->entries.items + upload->entries.count; file++)
            if (file == self->group_file || bundle_file_chunks (file) * CHUNK_BYTES_MAX < file->size)
                file->chunks = (record_bytes_t){0};
        return outgoing_open (&upload->outgoing, &upload->entries, error) ? -1 : 1;
    }
    *memory = task_memory_load (self->memory_path, &upload->arena);
    const save_look_t look = make_look (self, now_ms);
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
    bundle_entries_sort (&upload->entries);
    if (open_group_file (self, &look, error))
        return -1;
    if (request->only_model && !self->group_file)
        return 0;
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

/*  A slow optional region has a pause of its own, so it does not count for that of the models. */
static void note_group_file (checkpoints_t *self, task_memory_t *memory, int64_t now_ms, bool refused)
{
    const outgoing_t *outgoing = &self->upload.outgoing;
    if (!self->has_model)
        group_files_note (memory, now_ms, self->busy_ms + count_group_ms (outgoing), refused);
    if (!refused && !outgoing->view.gap_bytes)
        memory->group_whole = self->group_file->path;
    if (!outgoing->view.gap_bytes || !memory->group_whole_ms)
        memory->group_whole_ms = now_ms;
}

static void remember (checkpoints_t *self, int64_t now_ms, const nexus_error_t *error)
{
    upload_t *upload = &self->upload;
    nexus_error_t ignored;
    task_memory_t memory =
        error ? task_memory_load (self->memory_path, &upload->arena) : self->memory;
    bool full = is_refusal (error);
    if (self->group_file && (!error || full))
        note_group_file (self, &memory, now_ms, full);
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
    if (!error)
        self->memory = memory;
}

static void end (upload_t *upload, int64_t now_ms, nexus_error_t *error)
{
    checkpoints_t *self = (checkpoints_t *)upload;
    const file_view_t *view = &upload->outgoing.view;
    if (error && error->code == NEXUS_NOT_FOUND && view->mark_offset && !self->has_model) {
        drop_newer_base (self);
        return;
    }
    if (upload->state != UPLOAD_NEW)
        remember (self, now_ms, error);
    const save_look_t look = make_look (self, now_ms);
    if (!error && view->gap_bytes && upload->state != UPLOAD_NEW &&
        group_plan_completes (&self->plan, &look)) {
        add_optional (self);
        return;
    }
    const bool is_copied = !error || self->has_model;
    /*  After the first refusal, a smaller copy follows. */
    if (self->is_awaited && (is_copied || (is_refusal (error) && self->memory.frugal)))
        group_files_answer (upload->outgoing.dir, is_copied);
    if (error && self->has_model && !look.is_last)
        error->code = NEXUS_UNAVAILABLE; /* the masters have the model, and the rest is optional */
    else if (error && self->has_model)
        nexus_error_prefix (error, "the masters have its model, but not its optimizers: ");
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
    .is_ready = is_ready,
    .take = take,
    .release = release,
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
