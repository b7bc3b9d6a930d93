/*  memory_usage - how much memory all processes below a shim use */
#include "actors/executor/resources/memory_usage.h"

#include "actors/executor/resources/kernel_file.h"

#include <dirent.h>
#include <fcntl.h>
#include <linux/kcmp.h>
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { KIB = 1024 };

static bool read_process (pid_t pid, const char *file, char ret_text[KERNEL_FILE_MAX])
{
    char path[64];
    snprintf (path, sizeof (path), "/proc/%d/%s", (int)pid, file);
    return kernel_file_read (AT_FDCWD, path, ret_text);
}

/*  ---- which processes there are --------------------------------------------------------- */

static int compare_ids (const void *a, const void *b)
{
    return ((const listed_process_t *)a)->pid - ((const listed_process_t *)b)->pid;
}

static const listed_process_t *find_process (const process_list_t *self, pid_t pid)
{
    const listed_process_t key = {.pid = pid};
    return self->all.count
               ? bsearch (&key, self->all.items, self->all.count, sizeof (key), compare_ids)
               : NULL;
}

static pid_t read_parent (pid_t pid)
{
    char text[KERNEL_FILE_MAX];
    read_process (pid, "status", text);
    return (pid_t)kernel_file_number (text, "PPid:");
}

/*  A parent can have a higher id than its child, and then another pass is needed. */
static void find_tops (process_list_t *self)
{
    const pid_t own = getpid ();
    for (bool changed = true; changed;) {
        changed = false;
        for (size_t i = 0; i < self->all.count; i++) {
            listed_process_t *process = &self->all.items[i];
            if (process->top)
                continue;
            const listed_process_t *parent = find_process (self, process->parent);
            if (process->parent == own)
                process->top = process->pid;
            else if (parent)
                process->top = parent->top;
            changed |= process->top != 0;
        }
    }
}

void process_list_update (process_list_t *self)
{
    process_list_t next = {0};
    DIR *proc = opendir ("/proc");
    if (!proc)
        return;
    /*  /proc lists processes in the order of their ids. */
    for (const struct dirent *entry = readdir (proc); entry; entry = readdir (proc)) {
        pid_t pid = (pid_t)strtol (entry->d_name, NULL, 10);
        if (pid <= 0)
            continue;
        const listed_process_t *known = find_process (self, pid);
        listed_process_t process = {.pid = pid, .inode = entry->d_ino};
        /*  A process whose parent has ended has a new one, which may be a shim. */
        bool is_same = known && known->inode == process.inode &&
                       (!known->parent || find_process (&next, known->parent));
        process.parent = is_same ? known->parent : read_parent (pid);
        *array_add (&next.all) = process;
    }
    closedir (proc);
    find_tops (&next);
    process_list_free (self);
    *self = next;
}

pid_t process_list_find_branch (const process_list_t *self, pid_t parent, pid_t pid)
{
    const listed_process_t *process = find_process (self, pid);
    for (size_t depth = 0; process && depth < self->all.count; depth++) {
        if (process->parent == parent)
            return process->pid;
        process = find_process (self, process->parent);
    }
    return 0;
}

void process_list_free (process_list_t *self)
{
    array_free (&self->all);
}

/*  ---- their memory ---------------------------------------------------------------------- */

static bool is_below (const listed_process_t *process, pid_t shim)
{
    return process->top == shim && process->pid != shim;
}

/*  Returns the bytes that /proc/PID/status names. */
static uint64_t count_resident (const char *status)
{
    return KIB *
           (kernel_file_number (status, "RssAnon:") + kernel_file_number (status, "RssShmem:") +
            kernel_file_number (status, "VmSwap:"));
}

uint64_t memory_usage_bound (const process_list_t *list, pid_t shim, bool *ret_is_exact)
{
    char status[KERNEL_FILE_MAX];
    uint64_t bytes = 0, shared = 0;
    size_t count = 0;
    for (size_t i = 0; i < list->all.count; i++)
        if (is_below (&list->all.items[i], shim) &&
            read_process (list->all.items[i].pid, "status", status)) {
            bytes += count_resident (status);
            shared += kernel_file_number (status, "RssShmem:");
            count++;
        }
    *ret_is_exact = count <= 1 && !shared;
    return bytes;
}

/*  Returns true between vfork and exec, when the kernel shows all memory of the parent for both. */
static bool is_in_parents_memory (const listed_process_t *process)
{
    static const char *const keys[] = {"VmSize:", "RssAnon:", "RssFile:"};
    char own[KERNEL_FILE_MAX], parents[KERNEL_FILE_MAX];
    long order = syscall (SYS_kcmp, process->pid, process->parent, KCMP_VM, 0UL, 0UL);
    if (order >= 0)
        return order == 0;
    /*  Containers forbid kcmp. After a fork the figures differ, because it copies no file pages. */
    read_process (process->pid, "status", own);
    read_process (process->parent, "status", parents);
    for (size_t i = 0; i < sizeof (keys) / sizeof (keys[0]); i++)
        if (kernel_file_number (own, keys[i]) != kernel_file_number (parents, keys[i]))
            return false;
    return true;
}

uint64_t memory_usage_measure (const process_list_t *list, pid_t shim, uint64_t files)
{
    char text[KERNEL_FILE_MAX];
    uint64_t bytes = 0, shared = 0, largest = 0;
    for (size_t i = 0; i < list->all.count; i++) {
        const listed_process_t *process = &list->all.items[i];
        if (!is_below (process, shim) || is_in_parents_memory (process))
            continue;
        if (read_process (process->pid, "smaps_rollup", text) &&
            kernel_file_find (text, "Pss_Anon:")) {
            shared += KIB * kernel_file_number (text, "Pss_Shmem:");
            bytes += KIB * (kernel_file_number (text, "Pss_Anon:") +
                            kernel_file_number (text, "SwapPss:"));
        } else if (read_process (process->pid, "status", text) && count_resident (text) > largest)
            largest = count_resident (text);
    }
    bytes += shared > files ? shared : files;
    return bytes > largest ? bytes : largest; /* they may have the same pages */
}

uint64_t memory_usage_of_self (void)
{
    char status[KERNEL_FILE_MAX];
    read_process (getpid (), "status", status);
    return KIB * (kernel_file_number (status, "RssAnon:") + kernel_file_number (status, "VmSwap:"));
}

int64_t memory_usage_of_machine (uint64_t *ret_total)
{
    char text[KERNEL_FILE_MAX];
    kernel_file_read (AT_FDCWD, "/proc/meminfo", text);
    const uint64_t available = KIB * kernel_file_number (text, "MemAvailable:");
    *ret_total = KIB * kernel_file_number (text, "MemTotal:");
    return *ret_total > available ? (int64_t)(*ret_total - available) : -1;
}

static bool has_library (pid_t pid, const char *name)
{
    char line[KERNEL_FILE_MAX];
    (void)snprintf (line, sizeof (line), "/proc/%d/maps", (int)pid);
    FILE *maps = fopen (line, "re");
    bool found = false;
    while (maps && !found && fgets (line, sizeof (line), maps)) {
        const char *slash = strrchr (line, '/');
        found = slash && !strncmp (slash + 1, name, strlen (name));
    }
    if (maps)
        (void)fclose (maps);
    return found;
}

bool memory_usage_has_library (const process_list_t *list, pid_t shim, const char *name)
{
    for (size_t i = 0; i < list->all.count; i++)
        if (is_below (&list->all.items[i], shim) && has_library (list->all.items[i].pid, name))
            return true;
    return false;
}
