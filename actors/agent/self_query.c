/*  self_query - asks a short process of the program nexus */
#include "actors/agent/self_query.h"

#include "runtime/clock.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <spawn.h>
#include <stdio.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

enum { END_MS = 5000, ANSWER_BYTES_MAX = 1 << 20 };

int self_query_answer (const record_t *kind, const void *answer)
{
    buffer_t bytes = {0};
    record_encode (kind, answer, &bytes);
    bool is_written = fwrite (bytes.data, 1, bytes.size, stdout) == bytes.size && !fflush (stdout);
    buffer_free (&bytes);
    return is_written ? 0 : 1;
}

static int spawn_child (self_query_t *self, nexus_error_t *error)
{
    assert (!self->pid && !self->is_open);
    int ends[2];
    if (pipe2 (ends, O_CLOEXEC))
        return nexus_error_set (error, NEXUS_EXHAUSTED, "cannot make a pipe: %s", strerror (errno));
    pid_t pid = 0;
    char name[] = "nexus", argument[32];
    snprintf (argument, sizeof (argument), "%s", self->argument);
    posix_spawn_file_actions_t files;
    posix_spawn_file_actions_init (&files);
    int rc = posix_spawn_file_actions_adddup2 (&files, ends[1], STDOUT_FILENO);
    if (!rc)
        rc = posix_spawnp (&pid, self->program, &files, NULL, (char *[]){name, argument, NULL},
                           environ);
    posix_spawn_file_actions_destroy (&files);
    close (ends[1]);
    if (rc) {
        close (ends[0]);
        return nexus_error_set (error,
                                rc == EAGAIN || rc == ENOMEM ? NEXUS_EXHAUSTED : NEXUS_NOT_FOUND,
                                "cannot start the program %s: %s", self->program, strerror (rc));
    }
    self->pid = pid;
    self->is_open = true;
    self->fd = ends[0];
    self->since_ms = clock_now_ms ();
    self->answer = (buffer_t){.limit = ANSWER_BYTES_MAX};
    return 0;
}

/*  Returns whether the answer is complete. What has arrived is read also after that time. */
static bool read_answer (self_query_t *self, int64_t until_ms)
{
    for (;;) {
        uint8_t piece[4096];
        int64_t left_ms = until_ms - clock_now_ms ();
        int ready = poll (&(struct pollfd){.fd = self->fd, .events = POLLIN}, 1,
                          left_ms > 0 ? (int)left_ms : 0);
        ssize_t size = ready > 0 ? read (self->fd, piece, sizeof (piece)) : -1;
        if (size > 0)
            buffer_append (&self->answer, piece, (size_t)size);
        else if (size == 0 || left_ms <= 0)
            return size == 0;
    }
}

/*  Returns the status of the child; 0 if it is not known. A process in a broken driver may never end. */
static int reap_child (self_query_t *self, int wait_ms)
{
    int status = 0;
    for (int64_t until_ms = clock_now_ms () + wait_ms; self->pid;)
        if (waitpid (self->pid, &status, WNOHANG))
            self->pid = 0;
        else if (clock_now_ms () >= until_ms)
            break;
        else
            poll (NULL, 0, 2);
    return status;
}

static void close_answer (self_query_t *self)
{
    close (self->fd);
    buffer_free (&self->answer);
    self->is_open = false;
}

void self_query_cancel (self_query_t *self)
{
    if (!self->is_open)
        return;
    assert (self->pid > 0);
    kill (self->pid, SIGKILL);
    close_answer (self);
    reap_child (self, END_MS);
}

static int take_answer (self_query_t *self, arena_t *arena, void *ret_answer, nexus_error_t *error)
{
    int status = reap_child (self, END_MS);
    if (self->pid)
        kill (self->pid, SIGKILL);
    int rc =
        record_decode (self->kind, self->answer.data, self->answer.size, arena, ret_answer, NULL);
    close_answer (self);
    if (!rc)
        return 1;
    if (WIFSIGNALED (status))
        return nexus_error_set (error, NEXUS_IO, "nexus %s has crashed: %s", self->argument,
                                strsignal (WTERMSIG (status)));
    return nexus_error_set (error, NEXUS_NOT_FOUND, "%s %s has ended without an answer",
                            self->program, self->argument);
}

int self_query_ask (self_query_t *self, int wait_ms, int limit_ms, arena_t *arena, void *ret_answer,
                    nexus_error_t *error)
{
    if (!self->is_open) {
        reap_child (self, 0);
        if (!self->pid && spawn_child (self, error))
            return -1;
    }
    if (self->is_open) {
        int64_t limit_at_ms = self->since_ms + limit_ms, until_ms = clock_now_ms () + wait_ms;
        if (read_answer (self, until_ms < limit_at_ms ? until_ms : limit_at_ms))
            return take_answer (self, arena, ret_answer, error);
        if (until_ms < limit_at_ms)
            return 0;
        self_query_cancel (self);
    }
    return nexus_error_set (error, NEXUS_DEADLINE,
                            "the NVIDIA driver has not answered for %d s; read dmesg, and restart "
                            "the machine if nvidia-smi hangs, too",
                            limit_ms / 1000);
}
