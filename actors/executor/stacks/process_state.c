/*  process_state - what /proc says about a process of a task */
#include "actors/executor/stacks/process_state.h"

#include "actors/executor/resources/kernel_file.h"
#include "actors/executor/session/server.h"
#include "actors/executor/stacks/downloads.h"
#include "runtime/memory.h"

#include <dirent.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

/*  Longer than any secret, so that one in the part that is shown is found whole. */
enum { COMMAND_BYTES_MAX = 132 << 10 };

/*  thread 0: the whole process. */
static const char *read_proc (pid_t pid, pid_t thread, const char *file, char text[KERNEL_FILE_MAX])
{
    char path[80];
    if (thread)
        (void)snprintf (path, sizeof (path), "/proc/%d/task/%d/%s", pid, thread, file);
    else
        (void)snprintf (path, sizeof (path), "/proc/%d/%s", pid, file);
    kernel_file_read (AT_FDCWD, path, text);
    return text;
}

process_stat_t process_stat_parse (const char *text)
{
    static const char *const libnexus[] = {"(ZMQbg/", "(nexus/tls)", "(link)", "(data)",
                                           "(contributor)"};
    const char *name = strchr (text, '('), *at = strrchr (text, ')');
    uint64_t fields[23] = {0}; /* numbered as in proc(5) */
    if (!name || !at || strnlen (at, 3) < 3)
        return (process_stat_t){0};
    process_stat_t stat = {.state = at[2]};
    for (size_t i = 0; i < sizeof (libnexus) / sizeof (*libnexus); i++)
        stat.is_of_libnexus |= !strncmp (name, libnexus[i], strlen (libnexus[i]));
    at += 3;
    for (size_t i = 4; i < sizeof (fields) / sizeof (*fields); i++) {
        char *end = NULL;
        fields[i] = strtoull (at, &end, 10);
        at = end;
    }
    stat.faults = fields[10] + fields[12];
    stat.child_faults = fields[11] + fields[13];
    stat.ticks = fields[14] + fields[15];
    stat.child_ticks = fields[16] + fields[17];
    stat.started = fields[22];
    return stat;
}

static int64_t ticks_to_ms (uint64_t ticks)
{
    return (int64_t)ticks * 1000 / sysconf (_SC_CLK_TCK);
}

static bool has_signal (const char *status, const char *key)
{
    const char *mask = kernel_file_find (status, key);
    return mask && strtoull (mask, NULL, 16) >> (STACK_SIGNAL - 1) & 1;
}

bool process_is_of_rank (const process_list_t *list, const listed_process_t *process, pid_t shim)
{
    if (process->top != shim || process->pid == shim)
        return false;
    char *command = process_state_command (process_list_find_branch (list, shim, process->pid));
    const bool is_session = !strncmp (command, "nexus ", 6) && strstr (command, SERVER_ARGUMENT);
    free (command);
    return !is_session;
}

static uint64_t find_inner_pid (const char *status, uint64_t pid)
{
    for (const char *at = kernel_file_find (status, "NSpid:"); at && *at && *at != '\n'; at++)
        pid = *at == '\t' ? strtoull (at, NULL, 10) : pid;
    return pid;
}

process_state_t process_state_read (pid_t pid)
{
    char text[KERNEL_FILE_MAX];
    struct timespec now = {0};
    clock_gettime (CLOCK_BOOTTIME, &now);
    const process_stat_t stat = process_stat_parse (read_proc (pid, pid, "stat", text));
    read_proc (pid, 0, "status", text);
    return (process_state_t){
        .state = stat.state,
        .is_traced = kernel_file_number (text, "TracerPid:") || stat.state == 't',
        .is_young = now.tv_sec * 1000 + now.tv_nsec / 1000000 - ticks_to_ms (stat.started) < 1000,
        .catches = has_signal (text, "SigCgt:"),
        .holds = has_signal (text, "SigPnd:") || has_signal (text, "SigBlk:"),
        .uid = (uid_t)kernel_file_number (text, "Uid:"),
        .inner_pid = find_inner_pid (text, (uint64_t)pid)};
}

const char *process_state_describe (pid_t pid, const process_state_t *state, arena_t *arena)
{
    static const char *const names[128] = {['R'] = "running",
                                           ['D'] = "blocked",
                                           ['T'] = "stopped",
                                           ['t'] = "stopped by a debugger",
                                           ['Z'] = "ended"};
    const char *name = names[state->state & 127];
    char channel[KERNEL_FILE_MAX];
    read_proc (pid, 0, "wchan", channel);
    const bool waits = (!name || state->state == 'D') && *channel && *channel != '0';
    return arena_printf (arena, "%s%s%.100s", name ? name : "sleeping", waits ? " in " : "",
                         waits ? channel : "");
}

char *process_state_command (pid_t pid)
{
    char text[COMMAND_BYTES_MAX];
    (void)snprintf (text, sizeof (text), "/proc/%d/cmdline", pid);
    const int fd = open (text, O_RDONLY | O_CLOEXEC);
    ssize_t size = fd < 0 ? 0 : read (fd, text, sizeof (text) - 1);
    if (fd >= 0)
        close (fd);
    while (size > 0 && !text[size - 1])
        size--;
    for (ssize_t i = 0; i < size; i++)
        if (!text[i])
            text[i] = ' ';
    if (size <= 0)
        size = (ssize_t)strcspn (read_proc (pid, 0, "comm", text), "\n");
    text[size] = 0;
    return memory_copy_text (text);
}

static int64_t count_bytes (pid_t pid, pid_t thread, uint64_t faults)
{
    char io[KERNEL_FILE_MAX];
    read_proc (pid, thread, "io", io);
    return (int64_t)(kernel_file_number (io, "rchar:") + kernel_file_number (io, "wchar:") +
                     kernel_file_number (io, "read_bytes:") + faults * (uint64_t)getpagesize ());
}

/*  Only the figures of the whole process include threads that have ended. */
static void subtract_libnexus (pid_t pid, activity_sample_t *sample)
{
    char text[KERNEL_FILE_MAX];
    (void)snprintf (text, sizeof (text), "/proc/%d/task", pid);
    DIR *threads = opendir (text);
    if (!threads)
        return;
    for (const struct dirent *entry = readdir (threads); entry; entry = readdir (threads)) {
        const pid_t thread = (pid_t)strtol (entry->d_name, NULL, 10);
        if (!thread || thread == pid)
            continue;
        const process_stat_t stat = process_stat_parse (read_proc (pid, thread, "stat", text));
        if (stat.is_of_libnexus) {
            sample->processor_ms -= ticks_to_ms (stat.ticks);
            sample->bytes -= count_bytes (pid, thread, stat.faults);
        }
    }
    closedir (threads);
}

void process_state_sample (pid_t pid, activity_sample_t *sample)
{
    char text[KERNEL_FILE_MAX];
    const process_state_t state = process_state_read (pid);
    const process_stat_t stat = process_stat_parse (read_proc (pid, 0, "stat", text));
    sample->pids += pid;
    sample->is_runnable |= state.state == 'R';
    sample->is_traced |= state.is_traced;
    sample->processor_ms += ticks_to_ms (stat.ticks + stat.child_ticks);
    sample->bytes += count_bytes (pid, 0, stat.faults + stat.child_faults);
    sample->bytes += downloads_count_bytes (pid);
    if (state.catches)
        sample->written += (int64_t)kernel_file_number (read_proc (pid, pid, "io", text), "wchar:");
    subtract_libnexus (pid, sample);
}
