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
    ACCESS_READ = 5, /* and to execute */
    ACCESS_LIST = 8,
    ACCESS_MOVE = 0x2000,
    ACCESS_TRUNCATE = 0x4000,
    ACCESS_FILE = 7 | ACCESS_TRUNCATE,
    ACCESS_ALL = 0x7fff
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

/*  Versions before ABI_REFER do not allow files to move to another directory. */
enum { ABI_REFER = 2, ABI_TRUNCATE = 3, ABI_SCOPES = 6, SIZE_BEFORE_NET = 8 };

typedef struct {
    int fd;
    const view_t *view;
} rules_t;

/*  Adds a rule for a path. A path that no longer exists or is a symbolic link needs none. */
static int allow (const rules_t *rules, const char *path, uint64_t access)
{
    struct stat status = {0};
    path_beneath_t rule = {.parent_fd = open (path, O_PATH | O_NOFOLLOW | O_CLOEXEC)};
    if (rule.parent_fd < 0)
        return errno == ENOENT || errno == EACCES ? 0 : errno;
    int rc = fstat (rule.parent_fd, &status) ? errno : 0;
    rule.allowed_access = S_ISDIR (status.st_mode) ? access : access & ACCESS_FILE;
    if (!rc && rule.allowed_access && !S_ISLNK (status.st_mode) &&
        syscall (ADD_RULE, rules->fd, RULE_PATH_BENEATH, &rule, 0))
        rc = errno;
    close (rule.parent_fd);
    return rc;
}

/*  Grants everything in a directory, except for the entries of a lower kind in it. */
static int allow_others (const rules_t *rules, const char *directory, view_kind_t kind,
                         uint64_t access)
{
    bool above = false;
    for (size_t i = 0; i < rules->view->entries.count; i++) {
        const view_entry_t *other = &rules->view->entries.items[i];
        if (other->kind >= kind || other->kind >= VIEW_WRITE)
            continue;
        if (!strcmp (other->source, directory))
            return 0;
        above |= path_is_beneath (other->source, directory) &&
                 !faccessat (AT_FDCWD, other->source, F_OK, 0);
    }
    int rc = allow (rules, directory, above ? access & ACCESS_LIST : access);
    if (rc || !above)
        return rc;
    DIR *entries = opendir (directory);
    if (!entries)
        return errno;
    for (const struct dirent *entry; !rc && (entry = readdir (entries));) {
        char path[PATH_MAX];
        int size = snprintf (path, sizeof (path), "%s/%s", strcmp (directory, "/") ? directory : "",
                             entry->d_name);
        if (size < PATH_MAX && strcmp (entry->d_name, ".") && strcmp (entry->d_name, ".."))
            rc = allow_others (rules, path, kind, access);
    }
    closedir (entries);
    return rc;
}

static bool has_abi (long version)
{
    const long abi = syscall (CREATE_RULESET, NULL, 0, ASK_VERSION);
    if (abi >= 0)
        errno = EOPNOTSUPP;
    return abi >= version;
}

int landlock_make_scope (bool has_rules)
{
    const ruleset_t set = {.handled_access_fs = has_rules ? ACCESS_MOVE : 0,
                           .scoped = SCOPE_SIGNAL};
    const int fd = has_abi (ABI_SCOPES) ? (int)syscall (CREATE_RULESET, &set, sizeof (set), 0) : -1;
    if (fd >= 0)
        allow (&(rules_t){.fd = fd}, "/", set.handled_access_fs);
    return fd;
}

bool landlock_guards_size (void)
{
    return has_abi (ABI_TRUNCATE);
}

int landlock_make_guard (const view_t *view)
{
    const ruleset_t set = {.handled_access_fs = ACCESS_ALL - ACCESS_READ - ACCESS_LIST -
                                                (has_abi (ABI_TRUNCATE) ? 0 : ACCESS_TRUNCATE)};
    const rules_t rules = {
        has_abi (ABI_REFER) ? (int)syscall (CREATE_RULESET, &set, SIZE_BEFORE_NET, 0) : -1, view};
    if (rules.fd < 0)
        return -1;
    allow (&rules, "/dev", set.handled_access_fs);
    allow (&rules, "/proc", set.handled_access_fs);
    for (size_t i = 0; i < view->entries.count; i++)
        if (view->entries.items[i].kind == VIEW_WRITE)
            allow (&rules, view->entries.items[i].path, set.handled_access_fs);
    return rules.fd;
}

int landlock_make_rules (const view_t *view)
{
    static const uint64_t rights[VIEW_LINK + 1] = {[VIEW_READ] = ACCESS_READ | ACCESS_LIST,
                                                   [VIEW_WRITE] = ACCESS_ALL,
                                                   [VIEW_UNLISTED] = ACCESS_ALL - ACCESS_LIST,
                                                   [VIEW_LISTED] = ACCESS_LIST};
    const ruleset_t set = {.handled_access_fs =
                               has_abi (ABI_TRUNCATE) ? ACCESS_ALL : ACCESS_ALL - ACCESS_TRUNCATE};
    const rules_t rules = {
        has_abi (ABI_REFER) ? (int)syscall (CREATE_RULESET, &set, SIZE_BEFORE_NET, 0) : -1, view};
    for (size_t i = 0; rules.fd >= 0 && i < view->entries.count; i++) {
        const view_entry_t *entry = &view->entries.items[i];
        const uint64_t access = rights[entry->kind] & set.handled_access_fs;
        const int reason = !access ? 0
                           : entry->kind == VIEW_LISTED
                               ? allow (&rules, entry->source, access)
                               : allow_others (&rules, entry->source, entry->kind, access);
        if (reason) {
            close (rules.fd);
            errno = reason;
            return -1;
        }
    }
    return rules.fd;
}

int landlock_restrict (int ruleset)
{
    return prctl (PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) ||
                   (ruleset >= 0 && syscall (RESTRICT_SELF, ruleset, 0))
               ? errno
               : 0;
}
