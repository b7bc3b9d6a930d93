/*  former_checkpoints - moves the checkpoints of the first release to where ranks look for them */
#include "actors/node/former_checkpoints.h"

#include "actors/protocol/messages/job.h"
#include "storage/beneath.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

static DIR *open_folder (int parent, const char *name)
{
    int fd = openat (parent, name, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    DIR *folder = fd < 0 ? NULL : fdopendir (fd);
    if (fd >= 0 && !folder)
        close (fd);
    return folder;
}

/*  Tasks can write to their directories, so no link in the new path is followed. */
static void move_file (int worker, int folder, const char *job, const char *file, log_t *log)
{
    int digits = (int)strspn (file, "0123456789");
    if (!digits || file[digits] != '-')
        return;
    char path[PATH_MAX];
    const char *name = NULL;
    snprintf (path, sizeof (path), "tasks/%s.%.*s/" CHECKPOINT_FOLDER "/%s", job, digits, file,
              file);
    int target = beneath_open_parent (worker, path, true, &name);
    if (target < 0 || renameat (folder, file, target, name) != 0 || fsync (target) != 0)
        log_warning (log, "cannot move a checkpoint of an earlier release", LOG_TEXT ("to", path),
                     LOG_TEXT ("error", strerror (errno)));
    if (target >= 0)
        close (target);
}

static void move_job (int worker, int jobs, const char *job, log_t *log)
{
    DIR *folder = open_folder (jobs, job);
    if (!folder)
        return;
    for (const struct dirent *entry; (entry = readdir (folder));)
        move_file (worker, dirfd (folder), job, entry->d_name, log);
    closedir (folder);
    (void)unlinkat (jobs, job, AT_REMOVEDIR);
}

void former_checkpoints_move (const char *dir, log_t *log)
{
    int worker = open (dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (worker < 0)
        return;
    DIR *jobs = open_folder (worker, "checkpoints");
    if (jobs) {
        for (const struct dirent *entry; (entry = readdir (jobs));)
            if (entry->d_name[0] != '.')
                move_job (worker, dirfd (jobs), entry->d_name, log);
        closedir (jobs);
        (void)unlinkat (worker, "checkpoints", AT_REMOVEDIR);
    }
    close (worker);
}
