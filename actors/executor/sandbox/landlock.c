/*  landlock - the kernel's sandbox for programs without privileges */
#include "actors/executor/sandbox/landlock.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

/*  As in linux/landlock.h. */
enum { CREATE_RULESET = 444, ADD_RULE, RESTRICT_SELF };
enum { ASK_VERSION = 1, RULE_PATH_BENEATH = 1, SCOPE_SIGNAL = 1 << 1 };
enum {
    ACCESS_FILE = 7,          /* to execute, write and read */
    ACCESS_DIRECTORY = 0x3ff0 /* to remove, make and move entries; not to list them */
};
typedef struct {
    uint64_t handled_access_fs;
    uint64_t handled_access_net;
    uint64_t scoped;
} ruleset_t;
typedef struct __attribute__ ((packed)) {
    uint64_t allowed_access;
    int32_t parent_fd;
} path_beneath_t;

enum { ABI_REFER = 2, ABI_SCOPES = 6, SIZE_BEFORE_NET = 8 };

typedef struct {
    int fd;
    const char *const *hidden;
    size_t count;
} rules_t;

/*  Adds a rule for a path. A path that no longer exists or is a symbolic link needs none. */
static int allow (const rules_t *rules, const char *path)
{
    struct stat status;
    path_beneath_t rule = {.parent_fd = open (path, O_PATH | O_NOFOLLOW | O_CLOEXEC)};
    if (rule.parent_fd < 0)
        return errno == ENOENT || errno == EACCES ? 0 : errno;
    int rc = fstat (rule.parent_fd, &status) ? errno : 0;
    rule.allowed_access = ACCESS_FILE | (S_ISDIR (status.st_mode) ? ACCESS_DIRECTORY : 0);
    if (!rc && !S_ISLNK (status.st_mode) &&
        syscall (ADD_RULE, rules->fd, RULE_PATH_BENEATH, &rule, 0))
        rc = errno;
    close (rule.parent_fd);
    return rc;
}

bool path_is_beneath (const char *path, const char *directory)
{
    size_t size = strcmp (directory, "/") ? strlen (directory) : 0;
    return !strncmp (path, directory, size) && path[size] == '/';
}

/*  Grants everything in a directory except for what is hidden. */
static int allow_others (const rules_t *rules, const char *directory)
{
    bool above = false;
    for (size_t i = 0; i < rules->count; i++) {
        if (!strcmp (rules->hidden[i], directory))
            return 0;
        above |= path_is_beneath (rules->hidden[i], directory);
    }
    if (!above)
        return allow (rules, directory);
    DIR *entries = opendir (directory);
    if (!entries)
        return errno;
    int rc = 0;
    for (const struct dirent *entry; !rc && (entry = readdir (entries));) {
        char path[PATH_MAX];
        int size = snprintf (path, sizeof (path), "%s/%s", strcmp (directory, "/") ? directory : "",
                             entry->d_name);
        if (size < PATH_MAX && strcmp (entry->d_name, ".") && strcmp (entry->d_name, ".."))
            rc = allow_others (rules, path);
    }
    closedir (entries);
    return rc;
}

int landlock_restrict (const char *const *hidden, size_t count, const char *const *shown,
                       size_t shown_count)
{
    if (prctl (PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0))
        return errno;
    long abi = syscall (CREATE_RULESET, NULL, 0, ASK_VERSION);
    if (abi < ABI_REFER) /* older versions do not allow files to move to another directory */
        return abi < 0 ? errno : EOPNOTSUPP;
    if (!count && abi < ABI_SCOPES)
        return 0;
    ruleset_t set = {.handled_access_fs = count ? ACCESS_FILE | ACCESS_DIRECTORY : 0,
                     .scoped = abi < ABI_SCOPES ? 0 : SCOPE_SIGNAL};
    rules_t rules = {.hidden = hidden, .count = count};
    rules.fd = (int)syscall (CREATE_RULESET, &set,
                             abi < ABI_SCOPES ? SIZE_BEFORE_NET : sizeof (set), 0);
    if (rules.fd < 0)
        return errno;
    int rc = count ? allow_others (&rules, "/") : 0;
    for (size_t i = 0; !rc && i < shown_count; i++)
        rc = shown[i] ? allow (&rules, shown[i]) : 0;
    if (!rc && syscall (RESTRICT_SELF, rules.fd, 0))
        rc = errno;
    close (rules.fd);
    return rc;
}
