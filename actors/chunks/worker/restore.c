/*  restore - puts the checkpoints of all ranks into the working directory of one */
#include "actors/chunks/worker/restore.h"

#include "actors/chunks/worker/choose_saves.h"
#include "actors/chunks/worker/listing.h"
#include "actors/chunks/worker/saves.h"
#include "storage/beneath.h"
#include "storage/file_error.h"
#include "storage/tree.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <unistd.h>

/*  Returns true if the directory takes the place of the rank's own copy. */
static bool is_local (const restore_t *self)
{
    return self->current && !self->request->together;
}

static void add_copy (restore_t *self, const rank_copy_t *copy)
{
    if (record_key_is_zero (&copy->bundle) ||
        (copy->rank == self->request->rank && !copy->age && is_local (self)))
        return;
    self->copies[self->count].rank = copy->rank;
    self->copies[self->count].age = copy->age;
    gather_init (&self->copies[self->count++].list, &copy->bundle);
}

void restore_begin (restore_t *self)
{
    const bundle_unpack_t *request = self->request;
    self->copies = memory_new ((request->copies.count + 1) * sizeof (restore_copy_t));
    for (size_t i = 0; i < request->copies.count; i++)
        add_copy (self, &request->copies.items[i]);
}

void restore_free (restore_t *self)
{
    for (size_t i = 0; i < self->count; i++)
        gather_free (&self->copies[i].list);
    free (self->copies);
    merged_free (&self->merged);
    array_free (&self->unwanted);
    tree_writer_free (&self->writer);
}

void restore_take_end (restore_t *self, const fetched_t *end)
{
    for (size_t i = 0; i < self->count; i++)
        gather_take_end (&self->copies[i].list, end);
    stage_take_end (&self->writer.stage, end);
}

/*  ---- planning ------------------------------------------------------------------------------ */

/*  Fetches the lists. A rank whose own files are there does without a copy that the masters have
    lost, as they have after they were restored from a backup. */
static int fetch_lists (restore_t *self, fetcher_t *fetcher, context_t *ctx, nexus_error_t *error)
{
    int waiting = 0;
    for (size_t i = 0; i < self->count; i++) {
        gather_t *list = &self->copies[i].list;
        int rc = gather_continue (list, fetcher, ctx);
        if (rc < 0 && !(self->current && list->error.code == NEXUS_NOT_FOUND)) {
            *error = list->error;
            return -1;
        }
        waiting |= rc == 1;
    }
    return waiting;
}

static int read_directory (restore_t *self, int64_t now_ms, merge_source_t *source,
                           nexus_error_t *error)
{
    bundle_entries_t busy = {0};
    save_look_t look = {.dir = self->dir,
                        .rank = self->request->rank,
                        .patterns = &self->request->paths,
                        .no_snapshots = self->request->no_snapshots,
                        .ended = true,
                        .now_ms = now_ms,
                        .memory = &self->memory,
                        .arena = self->arena};
    source->ended = true;
    int rc = choose_saves (&look, &source->entries, &busy, error);
    array_free (&busy);
    return rc;
}

static void add_entries (bundle_entries_t *all, const bundle_entries_t *more)
{
    for (size_t i = 0; i < more->count; i++)
        *array_add (all) = more->items[i];
    bundle_entries_sort (all);
}

/*  The last rank of each job or size is listed, also if it has no copy. */
static size_t count_ranks (const bundle_unpack_t *request, uint64_t age)
{
    size_t ranks = 0;
    for (size_t i = 0; i < request->copies.count; i++)
        if (request->copies.items[i].age == age && request->copies.items[i].rank >= ranks)
            ranks = (size_t)request->copies.items[i].rank + 1;
    return ranks;
}

/*  Merges the copies of one job. The result so far, which is that of the job before it, lies beneath. */
static int merge_job (restore_t *self, const restore_copy_t *copies, size_t count, bool local,
                      int64_t now_ms, nexus_error_t *error)
{
    merged_t former = self->merged;
    merge_source_t *sources = memory_new ((count + 1) * sizeof (*sources));
    merge_input_t input = {.patterns = &self->request->paths,
                           .sources = sources,
                           .count = count + local,
                           .own = count,
                           .together = self->request->together,
                           .former = former.entries,
                           .ranks = count ? count_ranks (self->request, copies->age) : 0,
                           .arena = self->arena};
    int rc = local ? read_directory (self, now_ms, &sources[count], error) : 0;
    for (size_t i = 0; i < count; i++) {
        const gather_t *list = &copies[i].list;
        input.own = copies[i].rank == self->request->rank ? i : input.own;
        sources[i].ended = !list->error.code && list->bundle.ended;
        if (!list->error.code)
            bundle_list (&list->bundle, &sources[i].entries);
    }
    if (!rc) {
        merge_saves (&input, &self->merged);
        for (size_t i = 0; !self->request->attempt && !count && i < former.dropped.count; i++)
            *array_add (&self->merged.dropped) = former.dropped.items[i];
        /*  The directory may have files of an earlier size, such as its part of a save that is not whole. */
        add_entries (&self->merged.series, &former.series);
        add_entries (&self->merged.spared, &former.spared);
        merged_free (&former);
    }
    for (size_t i = 0; i < input.count; i++)
        array_free (&sources[i].entries);
    free (sources);
    return rc;
}

static bool has_any (const restore_copy_t *copy, const bundle_entries_t *wanted)
{
    bundle_entries_t entries = {0};
    bool has = copy->list.error.code; /* then it is unknown */
    if (!has)
        bundle_list (&copy->list.bundle, &entries);
    for (size_t i = 0; i < entries.count && !has; i++) {
        const bundle_file_t *entry = &entries.items[i];
        const bundle_file_t *found =
            bundle_find (wanted->items, wanted->count, entry->path, strlen (entry->path));
        has = found && save_is_same (found, entry);
    }
    array_free (&entries);
    return has;
}

/*  Returns the age from which on the former copies add nothing that a rank would copy. They are merged now. */
static uint64_t find_unused_age (const restore_t *self, size_t count)
{
    bundle_entries_t kept = {0};
    size_t oldest = 0;
    choose_kept (&self->merged.entries, &self->request->paths, (size_t)self->request->keep,
                 self->arena, &kept);
    while (oldest + 1 < count && !has_any (&self->copies[oldest], &kept))
        oldest++;
    array_free (&kept);
    return self->copies[oldest].age + 1;
}

/*  The copies are in the order of their jobs, and those of this job come last. */
static int merge (restore_t *self, int64_t now_ms, nexus_error_t *error)
{
    size_t first = 0;
    for (size_t end = 0; first < self->count && self->copies[first].age; first = end) {
        while (end < self->count && self->copies[end].age == self->copies[first].age)
            end++;
        (void)merge_job (self, self->copies + first, end - first, false, now_ms, error);
    }
    if (first && self->request->keep)
        self->unused_age = find_unused_age (self, first);
    if (merge_job (self, self->copies + first, self->count - first, is_local (self), now_ms, error))
        return -1;
    for (size_t i = 0; i < self->count; i++)
        if (self->copies[i].list.error.code)
            *array_add (&self->merged.dropped) =
                (bundle_file_t){.path = arena_printf (self->arena, "the files of rank %" PRIu64,
                                                      self->copies[i].rank),
                                .kind = BUNDLE_LEFT_OUT,
                                .text = "the masters have lost them"};
    return 0;
}

static const bundle_file_t *find_entry (const bundle_entries_t *entries, const char *path)
{
    return bundle_find (entries->items, entries->count, path, strlen (path));
}

/*  Compares the directory with the result. */
static void compare (restore_t *self, const bundle_entries_t *found)
{
    const bundle_unpack_t *request = self->request;
    const bundle_entries_t *wanted = &self->merged.entries;
    for (size_t i = 0; i < wanted->count; i++) {
        const bundle_file_t *entry = &wanted->items[i], *there = find_entry (found, entry->path);
        bool readable = entry->chunks.size || !entry->size;
        if (readable && (!there || entry->kind == BUNDLE_FOLDER || !save_is_same (entry, there)))
            *array_add (&self->writer.entries) = *entry;
    }
    for (size_t i = 0; i < found->count; i++) {
        const bundle_file_t *there = &found->items[i], *entry = find_entry (wanted, there->path);
        bool stays =
            entry ? entry->kind == there->kind &&
                        (entry->kind == BUNDLE_FOLDER || entry->mtime_ms >= there->mtime_ms)
                  : !bundle_is_content (there) || save_is_snapshot (there->path) ||
                        !merged_replaces (&self->merged, &request->paths, there->path, self->arena);
        if (!stays)
            *array_add (&self->unwanted) = *there;
    }
}

static int plan (restore_t *self, int64_t now_ms, nexus_error_t *error)
{
    bundle_entries_t found = {0};
    self->planned = true;
    int rc = merge (self, now_ms, error) ||
             listing_read (self->dir, &self->request->paths, NULL, self->arena, &found, error);
    if (!rc)
        compare (self, &found);
    array_free (&found);
    self->left_out = listing_name_left_out (&self->merged.dropped, self->arena);
    return rc ? -1 : 0;
}

int restore_fetch (restore_t *self, fetcher_t *fetcher, context_t *ctx, uint8_t *data,
                   nexus_error_t *error)
{
    int rc = self->planned ? 0 : fetch_lists (self, fetcher, ctx, error);
    if (!rc && !self->planned)
        rc = plan (self, context_wall_ms (ctx), error);
    rc = rc ? rc : tree_writer_fetch (&self->writer, fetcher, ctx, data, error);
    return rc < 0 ? nexus_error_prefix (error, "its checkpoint can't be fetched: ") : rc;
}

/*  ---- the directory ------------------------------------------------------------------------- */

/*  Opens an empty SET_ASIDE. Returns -1 with errno. */
static int open_aside (const restore_t *self, int dir)
{
    const task_files_args_t *args = self->writer.args;
    nexus_error_t ignored;
    if (unlinkat (dir, SET_ASIDE, 0))
        tree_remove (arena_printf (self->arena, "%s/" SET_ASIDE, self->dir), &ignored);
    int fd = mkdirat (dir, SET_ASIDE, 0755) && errno != EEXIST
                 ? -1
                 : openat (dir, SET_ASIDE, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    if (fd >= 0)
        (void)args->give (args->owner, fd);
    return fd;
}

/*  Removes a folder if it is empty. Others have something that stays. */
static void remove_folder (int dir, const char *path)
{
    const char *name;
    int parent = beneath_open_parent (dir, path, false, &name);
    if (parent < 0)
        return;
    unlinkat (parent, name, AT_REMOVEDIR);
    close (parent);
}

static int remove_unwanted (const restore_t *self, int dir, nexus_error_t *error)
{
    int aside = -1, rc = 0;
    for (size_t i = self->unwanted.count; !rc && i-- > 0;) {
        const bundle_file_t *entry = &self->unwanted.items[i];
        if (entry->kind == BUNDLE_FOLDER) {
            remove_folder (dir, entry->path);
            continue;
        }
        aside = aside < 0 ? open_aside (self, dir) : aside;
        if (aside < 0 ||
            (tree_writer_move (&self->writer, dir, aside, entry->path) && errno != ENOENT))
            rc = file_error (entry->path, "move it to " SET_ASIDE, errno, error);
    }
    if (aside >= 0)
        close (aside);
    return rc;
}

int restore_apply (restore_t *self, nexus_error_t *error)
{
    const merged_t *merged = &self->merged;
    self->memory = (task_memory_t){.submitted_ms = self->memory.submitted_ms,
                                   .unused_age = self->unused_age,
                                   .copy = {merged->own.items, merged->own.count},
                                   .inherited = {merged->inherited.items, merged->inherited.count}};
    if (!self->unwanted.count && !self->writer.entries.count)
        return 0;
    int dir = mkdir (self->dir, 0700) && errno != EEXIST
                  ? -1
                  : open (self->dir, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    if (dir < 0)
        return file_error (self->dir, "write the checkpoints", errno, error);
    int rc = remove_unwanted (self, dir, error) || tree_writer_place (&self->writer, dir, error);
    close (dir);
    return rc ? -1 : 0;
}
