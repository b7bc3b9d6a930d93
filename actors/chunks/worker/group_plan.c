/*  group_plan - decides what travels of a checkpoint of the training, and who sends it */
#include "actors/chunks/worker/group_plan.h"

#include "actors/chunks/worker/listing.h"
#include "storage/little_endian.h"

#include <math.h>
#include <unistd.h>

enum {
    PAUSE_MS = 600000,     /* longer only if the copies would take over a tenth of the time */
    SHARED_BYTES = 4 << 20, /* a smaller base is not worth the messages, ... */
    SHARED_MS = 2000        /* ... unless the uplink needs so long for it */
};

/*  The content of GROUP_EXCHANGE: four numbers of 8 bytes, little-endian. */
typedef struct {
    uint64_t series, progress, step;
    double loss;
} exchange_t;

static bool read_at (int fd, void *data, size_t size, uint64_t offset)
{
    return data && pread (fd, data, size, (off_t)offset) == (ssize_t)size;
}

static bool read_index (int fd, uint64_t file_size, arena_t *arena, model_index_t *ret_index)
{
    uint8_t end[MODEL_INDEX_END_BYTES];
    nexus_error_t ignored;
    uint64_t offset;
    size_t size;
    if (file_size < sizeof (end) || !read_at (fd, end, sizeof (end), file_size - sizeof (end)) ||
        model_index_locate (end, file_size, &offset, &size, &ignored))
        return false;
    void *json = arena_alloc (arena, size);
    return read_at (fd, json, size, offset) &&
           !model_index_parse (json, size, offset, arena, ret_index, &ignored);
}

static bool read_exchange (const char *dir, exchange_t *ret_exchange)
{
    uint8_t bytes[32];
    const int fd = listing_open (dir, GROUP_FOLDER "/" GROUP_EXCHANGE);
    if (fd < 0)
        return false;
    const bool is_whole = read_at (fd, bytes, sizeof (bytes), 0);
    close (fd);
    if (!is_whole)
        return false;
    const uint64_t loss = get_u64 (bytes + 24);
    *ret_exchange = (exchange_t){get_u64 (bytes), get_u64 (bytes + 8), get_u64 (bytes + 16)};
    memcpy (&ret_exchange->loss, &loss, sizeof (loss));
    return ret_exchange->progress <= INT64_MAX;
}

static void take_index (group_plan_t *self, const model_index_t *index, arena_t *arena)
{
    static const char *const kinds[] = {
        [MODEL_FIXED] = "fixed", [MODEL_ELASTIC] = "elastic", [MODEL_SYNCHRONOUS] = "synchronous"};
    saved_model_t *model = &self->model;
    model->progress = index->progress;
    model->saved_ms = index->saved_ms;
    model->has_loss = index->has_loss;
    model->loss = index->has_loss ? index->loss : 0;
    model->final = index->final;
    model->kind = kinds[index->kind];
    model->ranks = index->ranks;
    for (size_t i = 0; i < index->tensor_count; i++)
        model->bytes += index->tensors[i].count * index->tensors[i].dtype->bytes;
    self->optional_offset = index->optional_offset;
    self->optional_bytes = index->optional_bytes;
    self->base = index->base;
    self->base.parts = arena_alloc (arena, (index->base.count + 1) * sizeof (model_part_t));
    self->base.count = self->base.parts ? index->base.count : 0;
    for (size_t i = 0; i < self->base.count; i++) {
        self->base.parts[i] = index->base.parts[i];
        self->base.parts[i].name = arena_strdup (arena, index->base.parts[i].name);
        self->base_bytes += index->base.parts[i].count * sizeof (float);
    }
}

static void take_newer (group_plan_t *self, const exchange_t *exchange, int64_t now_ms)
{
    self->source = BASE_NEWER;
    self->base.step = exchange->step;
    self->newer = self->model;
    self->newer.progress = exchange->progress;
    self->newer.saved_ms = now_ms;
    self->newer.has_loss = isfinite (exchange->loss);
    self->newer.loss = self->newer.has_loss ? exchange->loss : 0;
}

static bool is_worth_sharing (const group_plan_t *self, const save_look_t *look)
{
    return self->base_bytes >= SHARED_BYTES ||
           (look->bytes_per_second && group_plan_estimate_ms (look, self->base_bytes) >= SHARED_MS);
}

/*  The aggregators of a fixed job keep two versions. A rank that was stopped for a restart does not wait
    for them, because their workers may be stopping too. In an elastic job, the others train on after a failure. */
static void choose_source (group_plan_t *self, const save_look_t *look)
{
    exchange_t exchange;
    const bool is_large = is_worth_sharing (self, look), is_elastic = self->base.timeline;
    const bool is_last = look->is_last || (look->has_failed && !is_elastic);
    if (!self->base.count || (look->ended && !look->awaited && !is_last))
        return;
    if (self->model.final) {
        self->source = is_large ? BASE_SAME : BASE_FROM_RANK;
        return;
    }
    if (!read_exchange (look->dir, &exchange) || exchange.series != self->base.series ||
        exchange.progress < self->model.progress)
        return;
    const bool is_newer = exchange.progress > self->model.progress;
    self->is_behind = is_large && !is_elastic && is_newer && !is_last;
    if ((is_last && is_newer) || (is_elastic && is_large))
        take_newer (self, &exchange, look->now_ms);
    else if (is_large && exchange.step <= self->base.step + 1)
        self->source = BASE_SAME;
}

group_plan_t group_plan_make (const save_look_t *look, const bundle_file_t *file, int fd)
{
    group_plan_t plan = {.model = {.path = file->path, .stored_bytes = file->size}};
    model_index_t index;
    arena_t arena;
    arena_init (&arena, (size_t)4 * MODEL_INDEX_BYTES_MAX, NULL, 0);
    if (read_index (fd, file->size, &arena, &index))
        take_index (&plan, &index, look->arena);
    arena_reset (&arena);
    choose_source (&plan, look);
    return plan;
}

/*  ---- time ---------------------------------------------------------------------------------- */

int64_t group_plan_estimate_ms (const save_look_t *look, uint64_t bytes)
{
    return look->bytes_per_second ? (int64_t)(bytes * 1000 / look->bytes_per_second) : INT64_MAX;
}

/*  One slow copy may have met a busy master. Only two show a slow uplink. */
int64_t group_plan_pause_ms (int64_t busy_ms, int64_t usual_ms)
{
    const int64_t pause_ms = 50 * usual_ms < PAUSE_MS ? 50 * usual_ms : PAUSE_MS;
    return pause_ms > 10 * busy_ms ? pause_ms : 10 * busy_ms;
}

bool group_plan_completes (const group_plan_t *self, const save_look_t *look)
{
    const int64_t needs_ms = group_plan_estimate_ms (look, self->optional_bytes);
    const int64_t last_ms = look->memory->group_whole_ms;
    if (look->is_last || needs_ms <= GROUP_QUICK_MS)
        return true;
    return !look->awaited && !look->ended && last_ms && needs_ms != INT64_MAX &&
           llabs (look->now_ms - last_ms) >= group_plan_pause_ms (needs_ms, needs_ms);
}
