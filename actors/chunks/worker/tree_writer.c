/*  tree_writer - writes the entries of a bundle into a working directory */
#include "actors/chunks/worker/tree_writer.h"

#include "storage/beneath.h"
#include "storage/file_error.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

void tree_writer_init (tree_writer_t *self, const task_files_args_t *args, const char *stage,
                       const char *tasks)
{
    *self = (tree_writer_t){.args = args};
    stage_init (&self->stage, stage, tasks, args->config->cache_bytes);
}

void tree_writer_free (tree_writer_t *self)
{
    stage_free (&self->stage);
    array_free (&self->entries);
}

int tree_writer_fetch (tree_writer_t *self, fetcher_t *fetcher, context_t *ctx, uint8_t *data,
                       nexus_error_t *error)
{
    return stage_fill (&self->stage, &self->entries, fetcher, ctx, data, error);
}

static int fail (const char *path, nexus_error_t *error)
{
    return file_error (path, "write the files of the job", errno, error);
}

/*  ---- placing ------------------------------------------------------------------------------- */

static int give (const tree_writer_t *self, int fd)
{
    return self->args->give (self->args->owner, fd);
}

static void close_quietly (int fd)
{
    int code = errno;
    if (fd >= 0)
        close (fd);
    errno = code;
}

/*  Opens the folder `name` in dir. Creates it if it does not exist. Returns -1 with errno. */
static int enter_folder (const tree_writer_t *self, int dir, const char *name)
{
    bool new = !mkdirat (dir, name, 0755);
    int fd = new || errno == EEXIST
                 ? openat (dir, name, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC)
                 : -1;
    if (fd < 0 || !new || !give (self, fd))
        return fd;
    close_quietly (fd);
    return -1;
}

/*  Opens the folder of a file below dir, and creates what is missing. *ret_name gets the name of the
    file in it. Returns -1 with errno. */
static int open_folder (const tree_writer_t *self, int dir, const char *path, const char **ret_name)
{
    char name[BUNDLE_PATH_MAX + 1];
    int folder = fcntl (dir, F_DUPFD_CLOEXEC, 0);
    for (const char *slash; folder >= 0 && (slash = strchr (path, '/')); path = slash + 1) {
        snprintf (name, sizeof (name), "%.*s", (int)(slash - path), path);
        int next = enter_folder (self, folder, name);
        close_quietly (folder);
        folder = next;
    }
    *ret_name = path;
    return folder;
}

static int place_file (const tree_writer_t *self, size_t index, int folder, const char *name)
{
    const bundle_file_t *file = &self->entries.items[index];
    char staged[PATH_MAX];
    int fd = stage_open (&self->stage, index, staged); /* no chunk has created an empty file */
    /*  An earlier attempt may have staged a longer file under this index, or a clone may be longer. */
    bool failed = fd < 0 || ftruncate (fd, (off_t)file->size) ||
                  beneath_set_time (AT_FDCWD, staged, file->mtime_ms) ||
                  fchmod (fd, (mode_t)file->mode) || give (self, fd) ||
                  renameat (AT_FDCWD, staged, folder, name);
    close_quietly (fd);
    return failed ? -1 : 0;
}

static int place_entry (const tree_writer_t *self, size_t index, int folder, const char *name)
{
    const bundle_file_t *entry = &self->entries.items[index];
    if (entry->kind == BUNDLE_REGULAR)
        return place_file (self, index, folder, name);
    if (entry->kind == BUNDLE_LINK) {
        unlinkat (folder, name, 0);
        return symlinkat (entry->text, folder, name) ||
                       beneath_set_time (folder, name, entry->mtime_ms)
                   ? -1
                   : 0;
    }
    int fd = enter_folder (self, folder, name);
    close_quietly (fd);
    return fd < 0 ? -1 : 0;
}

int tree_writer_place (tree_writer_t *self, int dir, nexus_error_t *error)
{
    /*  A folder gets its time in a second pass, because each new entry in it changes that. */
    for (int pass = 0; pass < 2; pass++)
        for (size_t i = 0; i < self->entries.count; i++) {
            const bundle_file_t *entry = &self->entries.items[i];
            const char *name;
            if (pass && entry->kind != BUNDLE_FOLDER)
                continue;
            int folder = open_folder (self, dir, entry->path, &name);
            bool failed = folder < 0 || (pass ? beneath_set_time (folder, name, entry->mtime_ms)
                                              : place_entry (self, i, folder, name));
            close_quietly (folder);
            if (failed)
                return fail (entry->path, error);
        }
    return 0;
}

int tree_writer_move (const tree_writer_t *self, int from, int to, const char *path)
{
    const char *name;
    int source = beneath_open_parent (from, path, false, &name);
    int target = source < 0 ? -1 : open_folder (self, to, path, &name);
    int rc = target < 0 ? -1 : renameat (source, name, target, name);
    close_quietly (source);
    close_quietly (target);
    return rc;
}
