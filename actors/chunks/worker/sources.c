/*  sources - finds a file that a rank needs in the other working directories of this worker */
#include "actors/chunks/worker/sources.h"

#include "actors/protocol/messages/model.h"
#include "storage/beneath.h"

#include <dirent.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

void sources_open (sources_t *self, const char *tasks)
{
    int64_t changed_ns[SOURCES_MAX];
    DIR *dir = opendir (tasks);
    const struct dirent *item;
    self->count = 0;
    while (dir && (item = readdir (dir))) {
        struct stat status;
        int fd = item->d_name[0] == '.' ? -1
                                        : openat (dirfd (dir), item->d_name,
                                                  O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
        if (fd < 0)
            continue;
        int64_t ns = fstat (fd, &status)
                         ? 0
                         : status.st_ctim.tv_sec * INT64_C (1000000000) + status.st_ctim.tv_nsec;
        for (size_t i = 0; i < self->count; i++)
            if (ns > changed_ns[i]) { /* it takes this place, and the older one moves on */
                int older = self->dirs[i];
                int64_t older_ns = changed_ns[i];
                self->dirs[i] = fd;
                changed_ns[i] = ns;
                fd = older;
                ns = older_ns;
            }
        if (self->count == SOURCES_MAX) {
            close (fd);
            continue;
        }
        changed_ns[self->count] = ns;
        self->dirs[self->count++] = fd;
    }
    if (dir)
        closedir (dir);
}

void sources_close (sources_t *self)
{
    while (self->count)
        close (self->dirs[--self->count]);
}

/*  The lean and the whole copy of a training's checkpoint begin with the same chunks. */
static bool matches (const struct stat *status, const bundle_file_t *file)
{
    return S_ISREG (status->st_mode) &&
           ((uint64_t)status->st_size == file->size || model_path_order (file->path) >= 0);
}

static int open_in (int dir, const bundle_file_t *file)
{
    struct stat status;
    const char *name;
    int fd = -1, parent = beneath_open_parent (dir, file->path, false, &name);
    if (parent < 0)
        return -1;
    if (!fstatat (parent, name, &status, AT_SYMLINK_NOFOLLOW) && matches (&status, file))
        fd = openat (parent, name, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    close (parent);
    if (fd >= 0) /* access times tell which files a task has read */
        (void)fcntl (fd, F_SETFL, O_NOATIME);
    if (fd < 0 || (!fstat (fd, &status) && matches (&status, file)))
        return fd;
    close (fd);
    return -1;
}

int sources_open_file (const sources_t *self, const bundle_file_t *file, size_t *next)
{
    int fd = -1;
    while (fd < 0 && *next < self->count)
        fd = open_in (self->dirs[(*next)++], file);
    return fd;
}
