/*  pack_outputs - chooses the outputs of a run, and which of them stay on this worker

    The largest files stay. actors/protocol/kept.h describes the two bundles of such a run. */
#include "actors/chunks/worker/listing.h"
#include "actors/chunks/worker/task_files_private.h"
#include "runtime/record/units.h"

#include <inttypes.h>

enum {
    ENTRY_BYTES = 128, /* of an entry of the list, besides its path and its chunks */
    NOTICE_BYTES = 1024,
    LINE_BYTES = 200, /* of the texts of kept_outputs */
    NAMES_BYTES = 100
};

/*  Returns at most size bytes of a text, which end with "..." if it is longer. */
static const char *clip (const char *text, size_t size, arena_t *arena)
{
    if (strlen (text) <= size)
        return text;
    size -= strlen ("...");
    while (size && (text[size] & 0xc0) == 0x80)
        size--;
    return arena_printf (arena, "%.*s...", (int)size, text);
}

static void keep (pack_t *pack, source_t *source, const char *why)
{
    source->kept = true;
    pack->why_kept = why;
    pack->listed = false;
    outgoing_drop_chunks (&pack->outgoing);
}

/*  ---- choosing ------------------------------------------------------------------------------ */

static void apply_own_limit (pack_t *pack, uint64_t bytes_max)
{
    const char *too_large =
        arena_printf (&pack->arena, "the worker sends at most %s of a run (files.outputs)",
                      figure_bytes (bytes_max).text);
    uint64_t bytes = 0;
    for (size_t i = 0; i < pack->outgoing.files.count; i++) {
        source_t *source = &pack->outgoing.files.items[i];
        bytes += source->entry->size;
        if (bytes > bytes_max)
            keep (pack, source, too_large);
        else if (i + 1 >= BUNDLE_FILES_MAX)
            keep (pack, source, "the run has more files than the masters take");
    }
}

int pack_choose_outputs (task_files_t *self, pack_t *pack, nexus_error_t *error)
{
    const record_strings_t *patterns = &pack->order->paths;
    record_strings_t *unmatched = &pack->result.unmatched;
    bool matched[256] = {false};
    if (listing_read (pack->outgoing.dir, patterns, matched, &pack->arena, &pack->entries, error))
        return -1;
    unmatched->items = arena_alloc (&pack->arena, (patterns->count + 1) * sizeof (char *));
    for (size_t i = 0; i < patterns->count; i++)
        if (!matched[i])
            unmatched->items[unmatched->count++] = patterns->items[i];
    for (size_t i = 0; i < pack->entries.count; i++) {
        bundle_file_t *file = &pack->entries.items[i];
        if (file->size > BUNDLE_BYTES_MAX)
            *file = (bundle_file_t){.path = file->path,
                                    .kind = BUNDLE_LEFT_OUT,
                                    .text = "larger than 512 GiB: copy it from the worker"};
    }
    pack->changed = pack->entries.count;
    if (outgoing_open (&pack->outgoing, &pack->entries, error))
        return -1;
    apply_own_limit (pack, self->args->config->outputs_bytes);
    return 0;
}

/*  ---- room on the masters ------------------------------------------------------------------- */

/*  Returns how long the list is at most, without the names of chunks. */
static uint64_t count_list (const pack_t *pack)
{
    uint64_t bytes = NOTICE_BYTES;
    for (size_t i = 0; i < pack->entries.count; i++) {
        const bundle_file_t *entry = &pack->entries.items[i];
        bytes += ENTRY_BYTES + strlen (entry->path) + (entry->text ? strlen (entry->text) : 0);
    }
    return bytes;
}

static uint64_t count_file (const source_t *source)
{
    uint64_t size = source->kept ? 0 : source->entry->size;
    return size + size / CHUNK_BYTES_MAX * sizeof (record_key_t);
}

uint64_t pack_count_need (const pack_t *pack)
{
    uint64_t bytes = count_list (pack);
    for (size_t i = 0; i < pack->outgoing.files.count; i++)
        bytes += count_file (&pack->outgoing.files.items[i]);
    return pack->all_kept ? 0 : bytes;
}

void pack_keep_excess (pack_t *pack, uint64_t room)
{
    const char *why = arena_printf (
        &pack->arena, "the masters have room for %s (files.size of the masters, or their disks)",
        figure_bytes (room).text);
    uint64_t bytes = count_list (pack);
    for (size_t i = 0; i < pack->outgoing.files.count; i++) {
        source_t *source = &pack->outgoing.files.items[i];
        bytes += count_file (source);
        if (bytes > room && count_file (source))
            keep (pack, source, why);
    }
}

bool pack_keep_refused (pack_t *pack, const source_t *refused, const char *why)
{
    outgoing_t *outgoing = &pack->outgoing;
    uint64_t bytes = 0;
    bool kept = false;
    why = arena_strdup (&pack->arena, why);
    if (pack->all_kept)
        return false;
    /*  If all files have arrived, their sum or their list is too large. Half of it is tried. */
    for (size_t i = 0; i < outgoing->files.count; i++) {
        source_t *source = &outgoing->files.items[i];
        bytes += source->entry->size;
        if (!source->kept && (refused ? source >= refused : bytes > pack->result.bytes / 2)) {
            keep (pack, source, why);
            kept = true;
        }
    }
    if (kept)
        return true;
    for (size_t i = 0; i < outgoing->files.count; i++)
        keep (pack, &outgoing->files.items[i], why);
    pack->all_kept = outgoing->files.count;
    return pack->all_kept;
}

/*  ---- the lists ----------------------------------------------------------------------------- */

/*  Returns "a, b and 3 more" for the files that stay, the largest first. */
static const char *name_kept (pack_t *pack, uint64_t count)
{
    const char *names = "";
    for (size_t i = pack->outgoing.files.count; i-- > 0;) {
        const char *path = pack->outgoing.files.items[i].entry->path;
        if (!pack->outgoing.files.items[i].kept)
            continue;
        if (*names && strlen (names) + strlen (path) > NAMES_BYTES)
            break;
        names = arena_printf (&pack->arena, "%s%s%s", names, *names ? ", " : "",
                              clip (path, NAMES_BYTES, &pack->arena));
        count--;
    }
    return count ? arena_printf (&pack->arena, "%s and %" PRIu64 " more", names, count) : names;
}

/*  Records the files that stay on this worker. */
static int store_kept (task_files_t *self, pack_t *pack, int64_t now_ms, nexus_error_t *error)
{
    kept_outputs_t *kept = &pack->result.kept;
    bundle_entries_t entries = {0};
    *kept = (kept_outputs_t){.until_ms = now_ms + (int64_t)self->args->config->keep_ms,
                             .why = clip (pack->why_kept, LINE_BYTES, &pack->arena)};
    for (size_t i = 0; i < pack->outgoing.files.count; i++) {
        source_t *source = &pack->outgoing.files.items[i];
        source->kept |= !strcmp (source->entry->path, KEPT_NOTICE);
        if (!source->kept)
            continue;
        *array_add (&entries) = *source->entry;
        kept->files++;
        kept->bytes += source->entry->size;
    }
    for (size_t i = 0; pack->all_kept && i < pack->entries.count; i++)
        if (pack->entries.items[i].kind != BUNDLE_REGULAR)
            *array_add (&entries) = pack->entries.items[i];
    kept->names = name_kept (pack, kept->files);
    /*  These are the only copies. A file that can't be flushed can still be fetched. */
    (void)outgoing_flush (&pack->outgoing, true);
    unpack_flush (self, pack->name);
    int rc =
        kept_files_store (&self->kept, pack->name, &entries, kept->until_ms, &kept->bundle, error);
    array_free (&entries);
    return rc;
}

/*  Replaces the files that stay by notes, and adds the notice for clients that read no notes. */
static int add_notes (const task_files_t *self, pack_t *pack, bundle_entries_t *entries,
                      nexus_error_t *error)
{
    const kept_outputs_t *kept = &pack->result.kept;
    const char *note = arena_printf (&pack->arena, KEPT_NOTE "%s until %s", self->args->name,
                                     kept_format_time (kept->until_ms, &pack->arena));
    for (size_t i = 0; i < pack->outgoing.files.count; i++) {
        const source_t *source = &pack->outgoing.files.items[i];
        if (source->kept)
            entries->items[source->entry - pack->entries.items] =
                (bundle_file_t){.path = source->entry->path, .kind = BUNDLE_LEFT_OUT, .text = note};
    }
    const bundle_file_t *same =
        bundle_find (entries->items, entries->count, KEPT_NOTICE, strlen (KEPT_NOTICE));
    if (same && bundle_is_content (same))
        return 0;
    const char *text = arena_printf (
        &pack->arena,
        "Outputs are missing here, because %s.\n%s.\nThis client is too old to get them. Upgrade "
        "Nexus, and run: nexus job fetch %s\n",
        kept->why, kept_describe (kept, self->args->name, &pack->arena), pack->order->job_id);
    record_key_t name = chunk_name (text, strlen (text));
    *array_add (entries) =
        (bundle_file_t){.path = KEPT_NOTICE,
                        .mode = 0644,
                        .size = strlen (text),
                        .chunks = {arena_copy (&pack->arena, &name, sizeof (name)), sizeof (name)}};
    return outgoing_add_chunk (&pack->outgoing, &name, text, strlen (text), error);
}

int pack_list_outputs (task_files_t *self, pack_t *pack, int64_t now_ms, nexus_error_t *error)
{
    bundle_packed_t *result = &pack->result;
    bundle_entries_t entries = {0};
    if (!pack->why_kept)
        kept_files_forget (&self->kept, pack->name);
    else if (store_kept (self, pack, now_ms, error))
        return -1;
    result->bundle = (record_key_t){{0}};
    result->files = result->bytes = 0;
    for (size_t i = 0; i < pack->outgoing.files.count; i++) {
        const source_t *source = &pack->outgoing.files.items[i];
        result->files += !source->kept;
        result->bytes += source->kept ? 0 : source->entry->size;
    }
    if (pack->all_kept)
        return 0;
    entries.count = pack->entries.count;
    entries.capacity = entries.count + 1;
    entries.items = memory_new (entries.capacity * sizeof (bundle_file_t));
    memcpy (entries.items, pack->entries.items, entries.count * sizeof (bundle_file_t));
    int rc = pack->why_kept ? add_notes (self, pack, &entries, error) : 0;
    if (!rc) {
        bundle_t bundle = bundle_of_entries (&entries, &pack->arena);
        rc = bundle_encode (&bundle, outgoing_add_chunk, &pack->outgoing, &result->bundle, error);
    }
    array_free (&entries);
    return rc;
}
