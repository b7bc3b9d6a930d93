/*  expire - deletes old working directories

    Directories of jobs that may still run here stay, and so do those with outputs that the masters
    don't have, for files.keep. Of the others, those without a change for too long are deleted, and
    then the oldest ones, while all together are too large, or the disk has no
    room for the files of a rank.

    A rank that waits for its restart has no order here, and looks like one that has ended. So a
    directory gives way to the limit for the size only when it has been idle for a while. */
#include "actors/chunks/worker/expire.h"

#include "actors/protocol/messages/cluster.h"
#include "storage/tree.h"

#include <dirent.h>
#include <inttypes.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    ANSWER_MS = 5000,
    IDLE_MS = 300000, /* more than the longest back-off ... */
    IDLE_PART = 10    /* ... but at most this part of files.keep */
};

void expire_begin (expire_t *self, context_t *ctx)
{
    address_t executor = address_local ("executor", 0);
    self->request = context_request (ctx, &executor, &task_states_get_record,
                                     &(task_states_get_t){0}, ANSWER_MS);
}

static bool is_used (const task_states_t *states, const char *name)
{
    char used[NAME_MAX + 1];
    for (size_t i = 0; i < states->tasks.count; i++) {
        snprintf (used, sizeof (used), "%s.%" PRIu64, states->tasks.items[i].job_id,
                  states->tasks.items[i].rank);
        if (!strcmp (used, name))
            return true;
    }
    return false;
}

/*  Lists the directories that no task here needs. */
static void list_unused (expire_t *self, const task_states_t *states, int64_t now_ms,
                         old_dirs_t *dirs)
{
    DIR *dir = opendir (self->space->tasks);
    const struct dirent *item;
    while (dir && (item = readdir (dir))) {
        char path[PATH_MAX];
        old_dir_t old = {.bytes = 0};
        if (item->d_name[0] == '.' || is_used (states, item->d_name) ||
            kept_files_need (self->kept, item->d_name, now_ms,
                             (int64_t)self->space->args->config->keep_ms))
            continue;
        snprintf (path, sizeof (path), "%s/%s", self->space->tasks, item->d_name);
        snprintf (old.name, sizeof (old.name), "%s", item->d_name);
        if (!tree_measure (path, &old.bytes, &old.changed_s, NULL))
            *array_add (dirs) = old;
    }
    if (dir)
        closedir (dir);
}

static int compare_names (const void *a, const void *b)
{
    return strcmp (((const old_dir_t *)a)->name, ((const old_dir_t *)b)->name);
}

/*  Sets idle_ns of each directory, and remembers them for the next look. */
static void note_idle (expire_t *self, old_dirs_t *dirs, int64_t now_ns)
{
    old_dirs_t before = self->unused;
    self->unused = (old_dirs_t){0};
    if (dirs->count)
        qsort (dirs->items, dirs->count, sizeof (old_dir_t), compare_names);
    for (size_t i = 0; i < dirs->count; i++) {
        old_dir_t *dir = &dirs->items[i];
        const old_dir_t *known =
            before.count ? bsearch (dir, before.items, before.count, sizeof (*dir), compare_names)
                         : NULL;
        dir->idle_ns = known && known->changed_s == dir->changed_s ? known->idle_ns : now_ns;
        *array_add (&self->unused) = *dir;
    }
    array_free (&before);
}

static bool is_idle (const expire_t *self, const old_dir_t *dir, int64_t now_ns)
{
    uint64_t part_ms = self->space->args->config->keep_ms / IDLE_PART;
    return now_ns - dir->idle_ns >= MS_TO_NS (part_ms < IDLE_MS ? (int64_t)part_ms : IDLE_MS);
}

static int compare_changes (const void *a, const void *b)
{
    int64_t x = ((const old_dir_t *)a)->changed_s, y = ((const old_dir_t *)b)->changed_s;
    return (x > y) - (x < y);
}

static void delete (const expire_t *self, context_t *ctx, const old_dir_t *old)
{
    char path[PATH_MAX];
    nexus_error_t error;
    snprintf (path, sizeof (path), "%s/%s", self->space->tasks, old->name);
    if (tree_remove (path, &error))
        log_warning (context_log (ctx), "an old working directory can't be deleted",
                     LOG_TEXT ("why", error.text));
    else
        log_info (context_log (ctx), "deleted an old working directory",
                  LOG_TEXT ("task", old->name), LOG_UINT ("bytes", old->bytes));
}

/*  Deletes what a folder has about directories that are gone. */
static void forget_deleted (const expire_t *self, const char *folder, const task_states_t *states)
{
    DIR *dir = opendir (folder);
    const struct dirent *item;
    while (dir && (item = readdir (dir))) {
        char path[PATH_MAX];
        snprintf (path, sizeof (path), "%s/%s", self->space->tasks, item->d_name);
        if (access (path, F_OK) && !is_used (states, item->d_name))
            unlinkat (dirfd (dir), item->d_name, 0);
    }
    if (dir)
        closedir (dir);
}

bool expire_take_reply (expire_t *self, context_t *ctx, const message_t *reply)
{
    const task_files_config_t *config = self->space->args->config;
    const task_states_t *states = message_body (reply, task_states);
    old_dirs_t dirs = {0};
    uint64_t bytes = 0;
    if (!self->request || reply->correlation != self->request)
        return false;
    self->request = 0;
    if (!states) {
        unpack_take_room (self->unpacker, ctx);
        return true;
    }
    list_unused (self, states, context_wall_ms (ctx), &dirs);
    note_idle (self, &dirs, context_now (ctx));
    if (dirs.count)
        qsort (dirs.items, dirs.count, sizeof (old_dir_t), compare_changes);
    for (size_t i = 0; i < dirs.count; i++)
        bytes += dirs.items[i].bytes;
    for (size_t i = 0; i < dirs.count; i++) {
        int64_t age_ms = context_wall_ms (ctx) - dirs.items[i].changed_s * 1000;
        bool too_large =
            bytes > config->keep_bytes && is_idle (self, &dirs.items[i], context_now (ctx));
        if (age_ms <= (int64_t)config->keep_ms && !too_large &&
            !unpack_needs_room (self->unpacker, bytes))
            break;
        delete (self, ctx, &dirs.items[i]);
        bytes -= dirs.items[i].bytes;
    }
    array_free (&dirs);
    forget_deleted (self, self->space->memory, states);
    forget_deleted (self, self->space->origins, states);
    kept_files_tidy (self->kept);
    unpack_take_room (self->unpacker, ctx);
    return true;
}
