/*  group_files - the checkpoints of a whole training, which nexus.torch writes */
#include "actors/chunks/worker/group_files.h"

#include "actors/chunks/worker/group_plan.h"
#include "actors/chunks/worker/listing.h"
#include "storage/beneath.h"

#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    REFUSED_MS = 60000,   /* the shortest pause after the masters were full */
    HOLD_MS_MAX = 600000, /* a later time is due to a clock that was set back */
    LAST_COPY_MS = 10000, /* a rank that restarts does not wait for a file that takes longer */
    MARK_BYTES = 64
};

bool group_files_contain (const char *path)
{
    size_t size = strlen (GROUP_FOLDER);
    return !strncmp (path, GROUP_FOLDER, size) && (!path[size] || path[size] == '/');
}

int64_t group_file_progress (const bundle_file_t *entry)
{
    return entry->kind == BUNDLE_REGULAR ? model_path_order (entry->path) : -1;
}

int group_files_list (const char *dir, arena_t *arena, bundle_entries_t *entries,
                      nexus_error_t *error)
{
    static const char *folder = GROUP_FOLDER;
    return listing_read (dir, &(record_strings_t){&folder, 1}, NULL, arena, entries, error);
}

/*  Follows no link: the directory belongs to a task. Returns -1 if there is no such folder. */
static int open_folder (const char *path)
{
    const char *ignored;
    int dir = open (path, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    if (dir < 0)
        return -1;
    int folder = beneath_open_parent (dir, GROUP_FOLDER "/-", false, &ignored);
    close (dir);
    return folder;
}

bool group_files_mark (const char *dir, const char *from, const char *to)
{
    int folder = open_folder (dir);
    if (folder < 0)
        return false;
    int rc = to ? renameat (folder, from, folder, to) : unlinkat (folder, from, 0);
    close (folder);
    return !rc;
}

static void name_former_mark (const bundle_file_t *file, char ret_name[static MARK_BYTES])
{
    snprintf (ret_name, MARK_BYTES, "former-%" PRId64 "-%" PRId64, group_file_progress (file), file->mtime_ms);
}

void group_files_mark_former (const char *dir, const char *request, const bundle_file_t *file)
{
    char name[MARK_BYTES];
    name_former_mark (file, name);
    group_files_mark (dir, request, name);
}

bool group_files_take_request (const char *dir)
{
    return group_files_mark (dir, "send", "sending");
}

bool group_files_are_awaited (const char *dir)
{
    (void)group_files_take_request (dir);
    int folder = open_folder (dir);
    if (folder < 0)
        return false;
    bool is_awaited = !faccessat (folder, "sending", F_OK, AT_SYMLINK_NOFOLLOW);
    close (folder);
    return is_awaited;
}

void group_files_answer (const char *dir, bool is_copied)
{
    group_files_mark (dir, "sending", is_copied ? NULL : "unsent");
}

/*  Returns the file of a rank with the highest progress, or NULL. It leaves out the path `except`. */
static const bundle_file_t *find_newest (const bundle_file_t *entries, size_t count, uint64_t rank,
                                         const char *except)
{
    const bundle_file_t *newest = NULL;
    char ending[32];
    snprintf (ending, sizeof (ending), "-%" PRIu64 ".state", rank);
    for (const bundle_file_t *entry = entries; count--; entry++)
        if (group_file_progress (entry) > (newest ? group_file_progress (newest) : -1) &&
            !strcmp (strrchr (entry->path, '-'), ending) && strcmp (entry->path, except))
            newest = entry;
    return newest;
}

static int64_t choose_pause_ms (const task_memory_t *memory)
{
    int64_t busy_ms = memory->group_busy_ms;
    int64_t usual_ms = busy_ms < memory->group_before_ms ? busy_ms : memory->group_before_ms;
    int64_t pause_ms = group_plan_pause_ms (busy_ms, usual_ms);
    return memory->group_refused && pause_ms < REFUSED_MS ? REFUSED_MS : pause_ms;
}

/*  Returns how long the rank still holds back the first copy. It is negative after that time, and
    -HOLD_MS_MAX without a hold. */
static int64_t find_hold_ms (const save_look_t *look)
{
    struct stat status;
    const int fd = look->memory->group_sent_ms ? -1 : listing_open (look->dir, GROUP_FOLDER "/hold");
    if (fd < 0)
        return -HOLD_MS_MAX;
    const int rc = fstat (fd, &status);
    close (fd);
    const int64_t now_s = look->now_ms / 1000, most_s = HOLD_MS_MAX / 1000;
    if (rc || status.st_mtim.tv_sec < now_s - most_s || status.st_mtim.tv_sec > now_s + most_s)
        return -HOLD_MS_MAX;
    return 1000 * (status.st_mtim.tv_sec - now_s);
}

static bool is_due (const save_look_t *look)
{
    const task_memory_t *memory = look->memory;
    if (look->awaited)
        return true;
    if (look->has_failed && find_hold_ms (look) > 0) /* the uplink is slow */
        return false;
    if (look->ended)
        return memory->group_busy_ms < LAST_COPY_MS && !memory->group_refused;
    if (find_hold_ms (look) > 0)
        return false;
    /*  The time of day may have been set back. */
    return llabs (look->now_ms - memory->group_sent_ms) >= choose_pause_ms (memory);
}

/*  Returns whether a slow uplink should wait for the next file, which the aggregators can send. */
static bool is_postponed (const save_look_t *look, const group_plan_t *plan)
{
    const task_memory_t *memory = look->memory;
    return plan->is_behind && !look->awaited &&
           group_plan_estimate_ms (look, plan->base_bytes) > GROUP_QUICK_MS &&
           (llabs (look->now_ms - memory->group_sent_ms) < 2 * choose_pause_ms (memory) ||
            (!look->ended && find_hold_ms (look) > -HOLD_MS_MAX));
}

/*  copied: the entry of the last copy with the same path, which may lack the optional region; or NULL. */
static bool travels (const save_look_t *look, const bundle_file_t *file, const bundle_file_t *copied)
{
    const bool is_copied = copied && copied->mtime_ms == file->mtime_ms && copied->size <= file->size;
    if (is_copied && !look->is_last && !look->has_failed)
        return false;
    const int fd = listing_open (look->dir, file->path);
    if (fd < 0)
        return false; /* the rank has replaced it */
    const group_plan_t plan = group_plan_make (look, file, fd);
    close (fd);
    return is_copied ? (look->is_last && copied->size < file->size) || plan.source == BASE_NEWER
                     : !is_postponed (look, &plan);
}

/*  Returns the file of the last copy that stays beside a new one. A restart prefers one with optimizers. */
static const bundle_file_t *find_older (const save_look_t *look, const char *new)
{
    const task_memory_t *memory = look->memory;
    const char *path = memory->group_whole ? memory->group_whole : "";
    const bundle_file_t *whole =
        bundle_find (memory->copy.items, memory->copy.count, path, strlen (path));
    return whole && strcmp (path, new) != 0
               ? whole
               : find_newest (memory->copy.items, memory->copy.count, look->rank, new);
}

/*  Returns whether the rank has fetched a lean copy of this file, and the rest is on its way (group_fetch.h). */
static bool is_incomplete (const bundle_entries_t *found, const bundle_file_t *file)
{
    char start[64];
    snprintf (start, sizeof (start), GROUP_FOLDER "/completing-%" PRId64 "-",
              group_file_progress (file));
    for (size_t i = 0; i < found->count; i++)
        if (!strncmp (found->items[i].path, start, strlen (start)))
            return true;
    return false;
}

static bool is_former (const bundle_entries_t *found, const bundle_file_t *file)
{
    char name[MARK_BYTES];
    name_former_mark (file, name);
    for (size_t i = 0; i < found->count; i++)
        if (!strcmp (save_last_name (found->items[i].path), name))
            return true;
    return false;
}

int group_files_choose (const save_look_t *look, bundle_entries_t *copy, nexus_error_t *error)
{
    const task_memory_t *memory = look->memory;
    const bundle_file_t *before = memory->copy.items;
    size_t count = memory->copy.count;
    bundle_entries_t found = {0};
    int rc = is_due (look) ? group_files_list (look->dir, look->arena, &found, error) : 0;
    const bundle_file_t *new = rc ? NULL : find_newest (found.items, found.count, look->rank, "");
    const bundle_file_t *copied =
        new ? bundle_find (before, count, new->path, strlen (new->path)) : NULL;
    const bool stays = new && is_former (&found, new) && !look->awaited && !look->has_failed;
    if (new && !stays && !is_incomplete (&found, new) && travels (look, new, copied)) {
        const bundle_file_t *older = find_older (look, new->path);
        *array_add (copy) = *new;
        if (older && !memory->frugal)
            *array_add (copy) = *older;
    } else {
        for (size_t i = 0; i < count; i++)
            if (group_file_progress (&before[i]) >= 0)
                *array_add (copy) = before[i];
        if (memory->group_refused)
            *array_add (copy) =
                (bundle_file_t){.path = GROUP_FOLDER,
                                .kind = BUNDLE_LEFT_OUT,
                                .text = "the masters have no room for the newest checkpoint of the "
                                        "training: raise files.checkpoints"};
    }
    array_free (&found);
    return rc;
}

void group_files_note (task_memory_t *memory, int64_t now_ms, int64_t busy_ms, bool refused)
{
    memory->group_sent_ms = now_ms;
    memory->group_before_ms = memory->group_busy_ms;
    memory->group_busy_ms = busy_ms;
    memory->group_refused = refused;
}
