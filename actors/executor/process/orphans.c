/*  orphans - kills processes that a task has left behind */
#include "actors/executor/process/orphans.h"

#include "runtime/memory.h"

#include <ctype.h>
#include <dirent.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

enum { ENVIRONMENT_MAX = 256 << 10 };

/*  Returns true if the environment, a list of NUL-terminated texts, names the task. */
static bool names_task (const char *environment, size_t size, const char *file, bool all)
{
    static const char name[] = "NEXUS_TASK_FILE=";
    size_t name_size = sizeof (name) - 1, file_size = strlen (file);
    for (size_t at = 0; at < size; at += strnlen (environment + at, size - at) + 1) {
        const char *entry = environment + at;
        size_t length = strnlen (entry, size - at);
        if (length < name_size + file_size || memcmp (entry, name, name_size) ||
            memcmp (entry + name_size, file, file_size))
            continue;
        return all || length == name_size + file_size;
    }
    return false;
}

static size_t read_environment (const char *pid, char *out)
{
    char path[300];
    size_t size = 0;
    snprintf (path, sizeof (path), "/proc/%s/environ", pid);
    int fd = open (path, O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return 0; /* the process belongs to another user, or has ended */
    for (ssize_t got = 1; got > 0 && size<ENVIRONMENT_MAX; size += got> 0 ? (size_t)got : 0)
        got = read (fd, out + size, ENVIRONMENT_MAX - size);
    close (fd);
    return size;
}

unsigned orphans_kill (const char *file, bool all)
{
    unsigned count = 0;
    char *environment = memory_new (ENVIRONMENT_MAX);
    DIR *proc = opendir ("/proc");
    for (const struct dirent *entry; proc && (entry = readdir (proc));) {
        pid_t pid = (pid_t)strtol (entry->d_name, NULL, 10);
        if (!isdigit ((unsigned char)entry->d_name[0]) || pid == getpid ())
            continue;
        size_t size = read_environment (entry->d_name, environment);
        if (names_task (environment, size, file, all) && !kill (pid, SIGKILL))
            count++;
    }
    if (proc)
        closedir (proc);
    free (environment);
    return count;
}

/*  Reads "PID (NAME) STATE PARENT GROUP SESSION ...". The name may contain any character. */
static bool is_adopted (const char *pid, pid_t *ret_group)
{
    char path[300], text[512];
    int parent, group, session;
    snprintf (path, sizeof (path), "/proc/%s/stat", pid);
    int fd = open (path, O_RDONLY | O_CLOEXEC);
    ssize_t size = fd < 0 ? -1 : read (fd, text, sizeof (text) - 1);
    if (fd >= 0)
        close (fd);
    text[size > 0 ? size : 0] = 0;
    const char *at = strrchr (text, ')');
    if (!at || sscanf (at, ") %*c %d %d %d", &parent, &group, &session) != 3)
        return false;
    *ret_group = group;
    return parent == getpid () && session != getsid (0);
}

unsigned orphans_kill_adopted (bool (*is_shim) (const void *argument, pid_t pid),
                               const void *argument)
{
    unsigned count = 0;
    DIR *proc = opendir ("/proc");
    for (const struct dirent *entry; proc && (entry = readdir (proc));) {
        pid_t pid = (pid_t)strtol (entry->d_name, NULL, 10), group;
        if (!isdigit ((unsigned char)entry->d_name[0]) || !is_adopted (entry->d_name, &group) ||
            is_shim (argument, pid))
            continue;
        if (group > 1) /* signals the whole group, because its processes may fork */
            kill (-group, SIGKILL);
        kill (pid, SIGKILL);
        waitpid (pid, NULL, WNOHANG);
        count++;
    }
    if (proc)
        closedir (proc);
    return count;
}
