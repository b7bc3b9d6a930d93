/*  pack_files - chooses the files of a checkpoint that travel to the masters, and remembers them */
#include "actors/chunks/worker/group_files.h"
#include "actors/chunks/worker/saves.h"
#include "actors/chunks/worker/task_files_private.h"

#include <string.h>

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

int pack_choose_checkpoint (task_files_t *self, pack_t *pack, int64_t now_ms, nexus_error_t *error)
{
    const bundle_pack_t *request = pack->order;
    task_memory_t *memory = &pack->memory;
    bundle_entries_t busy = {0};
    nexus_error_t ignored;
    pack->memory_path =
        task_files_path (self->memory, request->job_id, request->rank, &pack->arena);
    *memory = task_memory_load (pack->memory_path, &pack->arena);
    save_look_t look = {.dir = pack->outgoing.dir,
                        .rank = request->rank,
                        .patterns = &request->paths,
                        .keep = request->checkpoints,
                        .no_snapshots = request->no_snapshots,
                        .ended = request->ended,
                        .now_ms = now_ms,
                        .memory = memory,
                        .arena = &pack->arena};
    int rc = choose_saves (&look, &pack->entries, &busy, error);
    if (busy.count || memory->busy.count) {
        memory->busy.items =
            arena_copy (&pack->arena, busy.items, busy.count * sizeof (bundle_file_t));
        memory->busy.count = busy.count;
        (void)task_memory_store (pack->memory_path, memory, &ignored);
    }
    array_free (&busy);
    if (rc)
        return -1;
    pack->saved_ms = find_saved_ms (&pack->entries);
    pack->empty = !pack->saved_ms;
    pack->entries.count = pack->empty ? 0 : pack->entries.count;
    pack->ended = request->ended && !pack->empty;
    bool first = record_key_is_zero (&memory->recorded);
    if ((!pack->ended && is_recorded (&pack->entries, memory)) ||
        (pack->empty && first && (!request->announce || request->ended) && !memory->copy.count))
        return 0;
    pack->changed = true;
    for (size_t i = 0; i < pack->entries.count; i++)
        pack->has_group_file |= group_file_progress (&pack->entries.items[i]) >= 0 &&
                                !pack->entries.items[i].chunks.size;
    bundle_entries_sort (&pack->entries);
    return outgoing_open (&pack->outgoing, &pack->entries, error);
}

int pack_list_checkpoint (pack_t *pack, int64_t now_ms, nexus_error_t *error)
{
    task_memory_t *memory = &pack->memory;
    bundle_entries_t copy = {.count = pack->entries.count};
    copy.items =
        arena_copy (&pack->arena, pack->entries.items, copy.count * sizeof (bundle_file_t));
    bundle_t bundle = bundle_of_entries (&copy, &pack->arena);
    bundle.ended = pack->ended;
    if (bundle_encode (&bundle, outgoing_add_chunk, &pack->outgoing, &pack->result.bundle, error))
        return -1;
    pack->result.files = pack->outgoing.files.count;
    for (size_t i = 0; i < copy.count; i++)
        pack->result.bytes += copy.items[i].size;
    memory->copy.items = copy.items;
    memory->copy.count = copy.count;
    if (record_key_is_zero (&memory->recorded) &&
        record_key_equal (&pack->result.bundle, &pack->order->known)) {
        pack->changed = false;
        pack_remember (pack, now_ms, NULL);
    }
    return 0;
}

void pack_remember (pack_t *pack, int64_t now_ms, const nexus_error_t *error)
{
    nexus_error_t ignored;
    task_memory_t memory =
        error ? task_memory_load (pack->memory_path, &pack->arena) : pack->memory;
    bool full = error && (error->code == NEXUS_EXHAUSTED || error->code == NEXUS_INVALID);
    if (pack->has_group_file && (!error || full))
        group_files_note (&memory, now_ms, NS_TO_MS (pack->group_ns), full);
    if (!error)
        memory.recorded = pack->result.bundle;
    else if (full)
        memory.frugal = true;
    else if (error->code == NEXUS_NOT_FOUND) { /* a file of the last copy, which the masters lack */
        memory.copy.count = 0;
        memory.recorded = (record_key_t){{0}};
    } else
        return;
    (void)task_memory_store (pack->memory_path, &memory, &ignored);
}
