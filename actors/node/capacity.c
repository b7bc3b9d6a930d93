/*  capacity - how many cores and how much memory this process may use

    The formats are in cgroups(7) and, for mountinfo, in proc(5). */
#include "actors/node/capacity.h"

#include <limits.h>
#include <math.h>
#include <sched.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/*  What is not spare: messages on their way need it. */
enum { RESERVE_SHARE = 16, RESERVE_MAX = 256 << 20 };

/*  ---- the limits of one group ----------------------------------------------------------- */

static FILE *open_in (const char *dir, const char *name)
{
    char path[PATH_MAX];
    int size = snprintf (path, sizeof path, "%s/%s", dir, name);
    return size < (int)sizeof path ? fopen (path, "re") : NULL;
}

/*  Returns the number with this index in the first line of a file. Returns 0 if there is no limit:
    the file is missing, or it has "max" or -1. */
static uint64_t read_limit (const char *dir, const char *name, int index)
{
    char line[64], *at = line;
    FILE *file = open_in (dir, name);
    long long number = 0;
    if (file && fgets (line, sizeof line, file))
        for (int i = 0; i <= index; i++)
            number = strtoll (at, &at, 10);
    if (file)
        fclose (file);
    return number > 0 ? (uint64_t)number : 0;
}

static void limit_cores (capacity_t *self, uint64_t quota, uint64_t period)
{
    if (quota && period)
        self->cores = fmin (self->cores, (double)quota / (double)period);
}

/*  Returns the number after a key in a file of such lines, or otherwise. */
static uint64_t read_field (const char *dir, const char *name, const char *key, uint64_t otherwise)
{
    char line[128];
    FILE *file = open_in (dir, name);
    bool found = false;
    while (file && !found && fgets (line, sizeof line, file))
        found = !strncmp (line, key, strlen (key));
    if (file)
        fclose (file);
    return found ? strtoull (line + strlen (key), NULL, 10) : otherwise;
}

/*  The files of a group's memory, and the keys of its page cache in memory.stat. */
typedef struct {
    const char *limit, *usage, *cache[2];
} memory_files_t;

static void apply_memory (capacity_t *self, const char *dir, const memory_files_t *files)
{
    uint64_t limit = read_limit (dir, files->limit, 0);
    if (!limit || limit > INT64_MAX / 2) /* v1 writes "no limit" as a huge number */
        return;
    uint64_t room = limit, usage = read_limit (dir, files->usage, 0);
    for (size_t i = 0; i < 2; i++)
        room += read_field (dir, "memory.stat", files->cache[i], 0);
    room = room > usage ? room - usage : 0;
    self->memory = limit < self->memory ? limit : self->memory;
    self->spare = room < self->spare ? room : self->spare;
}

/*  A group has only the files of its version and its controllers. */
static void apply_group (capacity_t *self, const char *dir)
{
    static const memory_files_t v2 = {
        "memory.max", "memory.current", {"active_file ", "inactive_file "}};
    static const memory_files_t v1 = {"memory.limit_in_bytes",
                                      "memory.usage_in_bytes",
                                      {"total_active_file ", "total_inactive_file "}};
    limit_cores (self, read_limit (dir, "cpu.max", 0), read_limit (dir, "cpu.max", 1));
    limit_cores (self, read_limit (dir, "cpu.cfs_quota_us", 0),
                 read_limit (dir, "cpu.cfs_period_us", 0));
    apply_memory (self, dir, &v2);
    apply_memory (self, dir, &v1);
}

/*  ---- the groups of this process -------------------------------------------------------- */

/*  Replaces the octal escapes of mountinfo, such as \040. */
static char *unescape (char *text)
{
    char *to = text;
    for (const char *from = text; *from; to++)
        if (*from == '\\' && strspn (from + 1, "01234567") >= 3) {
            *to = (char)((from[1] - '0') << 6 | (from[2] - '0') << 3 | (from[3] - '0'));
            from += 4;
        } else
            *to = *from++;
    *to = 0;
    return text;
}

/*  Returns whether a line of mountinfo is of the hierarchy with these controllers. The hierarchy of
    v2 has none. */
static bool is_hierarchy (const char *mount, const char *controllers)
{
    if (!*controllers)
        return strstr (mount, " - cgroup2 ");
    const char *options = strstr (mount, " - cgroup ") ? strrchr (mount, ' ') : "";
    size_t size = strlen (controllers);
    for (const char *at = options; (at = strchr (at, ',')); at++)
        if (!strncmp (at + 1, controllers, size) && strchr (",\n", at[1 + size]))
            return true;
    return false;
}

/*  Applies a group and those of its ancestors that a mount shows. The line of the mount is
    "ID PARENT DEVICE TOP FOLDER ...": FOLDER shows the group TOP. */
static void apply_mount (capacity_t *self, const char *root, char *mount, const char *group)
{
    char *fields[5], dir[PATH_MAX];
    for (size_t i = 0; i < 5; i++)
        fields[i] = strsep (&mount, " ");
    if (!mount)
        return;
    const char *top = strcmp (fields[3], "/") ? unescape (fields[3]) : "";
    if (strncmp (group, top, strlen (top)))
        return;
    const char *below = group + strlen (top);
    if ((*below && *below != '/') || !strncmp (below, "/../", 4))
        return;
    int size = snprintf (dir, sizeof dir, "%s%s%s", root, unescape (fields[4]), below);
    if (size >= (int)sizeof dir)
        return;
    for (char *slash = dir + size; slash; slash = strrchr (dir + size - strlen (below), '/')) {
        *slash = 0;
        apply_group (self, dir);
    }
}

/*  line is of /proc/self/cgroup: "ID:CONTROLLERS:GROUP". */
static void apply_hierarchy (capacity_t *self, const char *root, char *line)
{
    strsep (&line, ":");
    const char *controllers = strsep (&line, ":");
    const char *group = strsep (&line, "\n");
    FILE *mounts = group ? open_in (root, "proc/self/mountinfo") : NULL;
    if (!mounts)
        return;
    char *mount = NULL;
    for (size_t size = 0; getline (&mount, &size, mounts) > 0;)
        if (is_hierarchy (mount, controllers))
            apply_mount (self, root, mount, group);
    free (mount);
    fclose (mounts);
}

static double count_cores (void)
{
    cpu_set_t sets[8]; /* Linux supports 8,192 processors */
    if (sched_getaffinity (0, sizeof sets, sets) == 0)
        return CPU_COUNT_S (sizeof sets, sets);
    return fmax (1, (double)sysconf (_SC_NPROCESSORS_ONLN));
}

capacity_t capacity_find (const char *root)
{
    capacity_t self = {.cores = count_cores (),
                       .memory =
                           (uint64_t)sysconf (_SC_PHYS_PAGES) * (uint64_t)sysconf (_SC_PAGESIZE)};
    self.spare = 1024 * (read_field (root, "proc/meminfo", "MemAvailable:", self.memory / 1024) +
                         read_field (root, "proc/meminfo", "SwapFree:", 0));
    FILE *groups = open_in (root, "proc/self/cgroup");
    char *line = NULL;
    for (size_t size = 0; groups && getline (&line, &size, groups) > 0;)
        apply_hierarchy (&self, root, line);
    free (line);
    if (groups)
        fclose (groups);
    uint64_t reserve =
        self.memory / RESERVE_SHARE < RESERVE_MAX ? self.memory / RESERVE_SHARE : RESERVE_MAX;
    self.spare = self.spare > reserve ? self.spare - reserve : 0;
    return self;
}

int capacity_io_threads (capacity_t capacity, int data_max)
{
    return 1 + (int)fmin (ceil (capacity.cores), data_max);
}
