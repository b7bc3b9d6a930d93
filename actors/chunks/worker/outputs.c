/*  outputs - the policy of an upload that stores the outputs of a run */
#include "actors/chunks/worker/outputs.h"

#include "actors/chunks/worker/listing.h"
#include "actors/chunks/worker/origins.h"
#include "runtime/record/units.h"

#include <inttypes.h>

enum {
    ENTRY_BYTES = 128, /* of an entry of the list, besides its path and its chunks */
    HEAD_BYTES = 1024, /* of the list, besides its entries */
    LINE_BYTES = 200, /* of the texts of kept_outputs */
    NAMES_BYTES = 100,
    FLUSH_MS = 60000, /* the kernel has written the files by then, so a flush is quick */
    /*  Ten minutes of failures that may pass. */
    REFUSALS_MAX = 24,
    /*  Default outputs may use the uplink for this time, or for this part of their run's time. */
    WRITTEN_S = 1800,
    WRITTEN_PART = 10
};
#define WRITTEN_BYTES_MAX (UINT64_C (64) << 30)

typedef struct {
    upload_t upload;
    kept_files_t *kept;
    unpacker_t *unpacker;
    const char *why_kept;
    bool all_kept;    /* the masters have no room even for a list */
    int64_t flush_ns; /* when the files are flushed; 0: that is done */
} outputs_t;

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

static void keep (upload_t *upload, source_t *source, const char *why)
{
    source->kept = true;
    ((outputs_t *)upload)->why_kept = why;
    upload->listed = false;
    outgoing_drop_chunks (&upload->outgoing);
}

/*  ---- choosing ------------------------------------------------------------------------------ */

static void apply_own_limit (upload_t *upload, uint64_t bytes_max)
{
    const char *too_large =
        arena_printf (&upload->arena, "the worker sends at most %s of a run (files.outputs)",
                      figure_bytes (bytes_max).text);
    uint64_t bytes = 0;
    for (size_t i = 0; i < upload->outgoing.files.count; i++) {
        source_t *source = &upload->outgoing.files.items[i];
        if (source->kept)
            continue;
        bytes += source->entry->size;
        if (bytes > bytes_max)
            keep (upload, source, too_large);
        else if (i + 1 >= BUNDLE_FILES_MAX)
            keep (upload, source, "the run has more files than the masters take");
    }
}

static int compare_times (const void *a, const void *b)
{
    const int64_t x = (*(source_t *const *)a)->entry->mtime_ms;
    const int64_t y = (*(source_t *const *)b)->entry->mtime_ms;
    return (x < y) - (x > y);
}

/*  The newest files go first: downloads and earlier checkpoints are older than the result. */
static void limit_written (upload_t *upload, int64_t run_ms)
{
    const uint64_t rate = workspace_find_rate (upload->space);
    const uint64_t part_s = run_ms > 0 ? (uint64_t)run_ms / 1000 / WRITTEN_PART : 0;
    const uint64_t carried = rate * (part_s > WRITTEN_S ? part_s : WRITTEN_S);
    uint64_t room = rate && carried < WRITTEN_BYTES_MAX ? carried : WRITTEN_BYTES_MAX;
    const char *why = arena_printf (&upload->arena, "without --outputs, a job returns its newest %s",
                                    figure_bytes (room).text);
    ARRAY (source_t *) sources = {0};
    for (size_t i = 0; i < upload->outgoing.files.count; i++)
        *array_add (&sources) = &upload->outgoing.files.items[i];
    if (sources.count)
        qsort ((void *)sources.items, sources.count, sizeof (source_t *), compare_times);
    for (size_t i = 0; i < sources.count; i++) {
        if (sources.items[i]->entry->size > room)
            keep (upload, sources.items[i], why);
        else
            room -= sources.items[i]->entry->size;
    }
    array_free (&sources);
}

static int choose (upload_t *upload, int64_t now_ms, nexus_error_t *error)
{
    const bool written = upload->order->written;
    const char *origins = arena_printf (&upload->arena, "%s/%s", upload->space->origins, upload->name);
    const int64_t made_ms = written ? origins_load (origins, &upload->arena).made_ms : 0;
    const record_strings_t *patterns = &upload->order->paths;
    record_strings_t *unmatched = &upload->result.unmatched;
    bool matched[256] = {false};
    if (written ? listing_read_written (upload->outgoing.dir, patterns, upload->order->job_id, made_ms,
                                        &upload->arena, &upload->entries, error)
                : listing_read (upload->outgoing.dir, patterns, matched, &upload->arena,
                                &upload->entries, error))
        return -1;
    unmatched->items = arena_alloc (&upload->arena, (patterns->count + 1) * sizeof (char *));
    for (size_t i = 0; i < patterns->count; i++)
        if (!matched[i] && !written)
            unmatched->items[unmatched->count++] = patterns->items[i];
    for (size_t i = 0; i < upload->entries.count; i++) {
        bundle_file_t *file = &upload->entries.items[i];
        if (file->size > BUNDLE_BYTES_MAX)
            *file = (bundle_file_t){.path = file->path,
                                    .kind = BUNDLE_LEFT_OUT,
                                    .text = "larger than 512 GiB: copy it from the worker"};
    }
    origins_set_ages (origins, upload->outgoing.dir, upload->order, &upload->entries);
    if (outgoing_open (&upload->outgoing, &upload->entries, error))
        return -1;
    if (written)
        limit_written (upload, made_ms ? now_ms - made_ms : 0);
    apply_own_limit (upload, upload->space->args->config->outputs_bytes);
    return upload->entries.count > 0;
}

/*  ---- room on the masters ------------------------------------------------------------------- */

/*  Returns how long the list is at most, without the names of chunks. */
static uint64_t count_list (const upload_t *upload)
{
    uint64_t bytes = HEAD_BYTES;
    for (size_t i = 0; i < upload->entries.count; i++) {
        const bundle_file_t *entry = &upload->entries.items[i];
        bytes += ENTRY_BYTES + strlen (entry->path) + (entry->text ? strlen (entry->text) : 0);
    }
    return bytes;
}

static uint64_t count_file (const source_t *source)
{
    uint64_t size = source->kept ? 0 : source->entry->size;
    return size + size / CHUNK_BYTES_MAX * sizeof (record_key_t);
}

static bool fit (upload_t *upload, uint64_t room, bool must)
{
    uint64_t need = count_list (upload);
    for (size_t i = 0; i < upload->outgoing.files.count; i++)
        need += count_file (&upload->outgoing.files.items[i]);
    bool fits = need <= room || ((outputs_t *)upload)->all_kept;
    if (fits || !must)
        return fits;
    const char *why = arena_printf (
        &upload->arena, "the masters have room for %s (files.size of the masters, or their disks)",
        figure_bytes (room).text);
    uint64_t bytes = count_list (upload);
    for (size_t i = 0; i < upload->outgoing.files.count; i++) {
        source_t *source = &upload->outgoing.files.items[i];
        bytes += count_file (source);
        if (bytes > room && count_file (source))
            keep (upload, source, why);
    }
    return true;
}

/*  Lets more outputs stay, because the masters have refused a chunk of a file, or with NULL the list.
    Returns false if all stay already. */
static bool keep_refused (upload_t *upload, const source_t *refused, const char *why)
{
    outputs_t *self = (outputs_t *)upload;
    outgoing_t *outgoing = &upload->outgoing;
    uint64_t bytes = 0;
    bool kept = false;
    why = arena_strdup (&upload->arena, why);
    if (self->all_kept)
        return false;
    /*  If all files have arrived, their sum or their list is too large. Half of it is tried. */
    for (size_t i = 0; i < outgoing->files.count; i++) {
        source_t *source = &outgoing->files.items[i];
        bytes += source->entry->size;
        if (!source->kept && (refused ? source >= refused : bytes > upload->result.bytes / 2)) {
            keep (upload, source, why);
            kept = true;
        }
    }
    if (kept)
        return true;
    for (size_t i = 0; i < outgoing->files.count; i++)
        keep (upload, &outgoing->files.items[i], why);
    self->all_kept = outgoing->files.count;
    return self->all_kept;
}

/*  Returns true if the masters have refused outputs so often that these should stay here. */
static bool is_hopeless (upload_t *upload, const record_t *kind, nexus_code_t code)
{
    if (code == NEXUS_EXHAUSTED)
        return true;
    if (kind == &run_files_record && code != NEXUS_UNAVAILABLE)
        return code == NEXUS_INVALID;
    if (code == NEXUS_DEADLINE || kind != &file_chunk_put_record)
        return false;
    return ++upload->refusals >=
           (code == NEXUS_UNAVAILABLE ? REFUSALS_MAX : upload->space->fetcher.masters.count);
}

static upload_verdict_t judge (upload_t *upload, const record_t *kind, const source_t *source,
                               const nexus_error_t *error)
{
    if (is_hopeless (upload, kind, error->code))
        return keep_refused (upload, source, error->text) ? UPLOAD_BEGIN_AGAIN : UPLOAD_GIVE_UP;
    return kind == &file_chunk_put_record ? UPLOAD_RETRY : UPLOAD_AS_USUAL;
}

/*  ---- the lists ----------------------------------------------------------------------------- */

/*  Returns "a, b and 3 more" for the files that stay, the largest first. */
static const char *name_kept (upload_t *upload, uint64_t count)
{
    const char *names = "";
    for (size_t i = upload->outgoing.files.count; i-- > 0;) {
        const char *path = upload->outgoing.files.items[i].entry->path;
        if (!upload->outgoing.files.items[i].kept)
            continue;
        if (*names && strlen (names) + strlen (path) > NAMES_BYTES)
            break;
        names = arena_printf (&upload->arena, "%s%s%s", names, *names ? ", " : "",
                              clip (path, NAMES_BYTES, &upload->arena));
        count--;
    }
    return count ? arena_printf (&upload->arena, "%s and %" PRIu64 " more", names, count) : names;
}

/*  Records the files that stay on this worker. */
static int store_kept (outputs_t *self, int64_t now_ms, nexus_error_t *error)
{
    upload_t *upload = &self->upload;
    kept_outputs_t *kept = &upload->result.kept;
    bundle_entries_t entries = {0};
    *kept = (kept_outputs_t){.until_ms = now_ms + (int64_t)upload->space->args->config->keep_ms,
                             .why = clip (self->why_kept, LINE_BYTES, &upload->arena)};
    for (size_t i = 0; i < upload->outgoing.files.count; i++) {
        source_t *source = &upload->outgoing.files.items[i];
        source->kept |= !strcmp (source->entry->path, KEPT_NOTICE); /* readers would skip it */
        if (!source->kept)
            continue;
        *array_add (&entries) = *source->entry;
        kept->files++;
        kept->bytes += source->entry->size;
    }
    for (size_t i = 0; self->all_kept && i < upload->entries.count; i++)
        if (upload->entries.items[i].kind != BUNDLE_REGULAR)
            *array_add (&entries) = upload->entries.items[i];
    kept->names = name_kept (upload, kept->files);
    /*  These are the only copies. A file that can't be flushed can still be fetched. */
    (void)outgoing_flush (&upload->outgoing, true);
    unpack_flush (self->unpacker, upload->name);
    int rc =
        kept_files_store (self->kept, upload->name, &entries, kept->until_ms, &kept->bundle, error);
    upload->run.kept = *kept;
    array_free (&entries);
    return rc;
}

/*  Replaces the files that stay by notes. */
static void add_notes (upload_t *upload, bundle_entries_t *entries)
{
    const kept_outputs_t *kept = &upload->result.kept;
    const char *note =
        arena_printf (&upload->arena, KEPT_NOTE "%s until %s", upload->space->args->name,
                      kept_format_time (kept->until_ms, &upload->arena));
    for (size_t i = 0; i < upload->outgoing.files.count; i++) {
        const source_t *source = &upload->outgoing.files.items[i];
        if (source->kept)
            entries->items[source->entry - upload->entries.items] =
                (bundle_file_t){.path = source->entry->path,
                                .kind = BUNDLE_LEFT_OUT,
                                .text = note,
                                .age = source->entry->age};
    }
}

static int list (upload_t *upload, int64_t now_ms, nexus_error_t *error)
{
    outputs_t *self = (outputs_t *)upload;
    bundle_packed_t *result = &upload->result;
    bundle_entries_t entries = {0};
    if (!self->why_kept)
        kept_files_forget (self->kept, upload->name);
    else if (store_kept (self, now_ms, error))
        return -1;
    result->bundle = (record_key_t){{0}};
    result->files = result->bytes = 0;
    for (size_t i = 0; i < upload->outgoing.files.count; i++) {
        const source_t *source = &upload->outgoing.files.items[i];
        result->files += !source->kept;
        result->bytes += source->kept ? 0 : source->entry->size;
    }
    if (self->all_kept)
        return 1;
    entries.count = upload->entries.count;
    entries.capacity = entries.count + 1;
    entries.items = memory_new (entries.capacity * sizeof (bundle_file_t));
    memcpy (entries.items, upload->entries.items, entries.count * sizeof (bundle_file_t));
    if (self->why_kept)
        add_notes (upload, &entries);
    bundle_t bundle = bundle_of_entries (&entries, &upload->arena);
    int rc = bundle_encode (&bundle, outgoing_add_chunk, &upload->outgoing, &result->bundle, error);
    array_free (&entries);
    return rc ? -1 : 1;
}

/*  ---- restarts of the worker ---------------------------------------------------------------- */

static void flush_later (upload_t *upload, int64_t now_ns)
{
    outputs_t *self = (outputs_t *)upload;
    if (!self->flush_ns || now_ns < self->flush_ns)
        return;
    self->flush_ns = 0;
    if (!outgoing_flush (&upload->outgoing, false))
        kept_files_begin_sending (self->kept, upload->name, upload->order->attempt, true);
}

static void end (upload_t *upload, int64_t now_ms, nexus_error_t *error)
{
    (void)now_ms, (void)error;
    kept_files_end_sending (((outputs_t *)upload)->kept, upload->name);
}

static const upload_policy_t policy = {
    .actor = "chunks",
    .reading = "reads its outputs",
    .sending = "sends its outputs",
    .choose = choose,
    .list = list,
    .end = end,
    .fit = fit,
    .judge = judge,
    .poll = flush_later,
};

upload_t *outputs_new (workspace_t *space, kept_files_t *kept, unpacker_t *unpacker, context_t *ctx,
                       const message_t *request)
{
    outputs_t *self = upload_new (sizeof (*self), &policy, space, request);
    upload_t *upload = &self->upload;
    upload->urgent = true;
    self->kept = kept;
    self->unpacker = unpacker;
    self->flush_ns = context_now (ctx) + MS_TO_NS (FLUSH_MS);
    if (!upload->order->resumes)
        kept_files_begin_sending (kept, upload->name, upload->order->attempt, false);
    else if (!kept_files_can_resume (kept, upload->name, upload->order->attempt)) {
        context_reply_failure (ctx, request, NEXUS_CORRUPT,
                               "the machine was restarted before the outputs were on its disk");
        upload_destroy (&upload, ctx);
    }
    return upload;
}
