/*  owner - the I/O actor on a worker that informs the machine's owner, and speaks for it */
#include "actors/owner/owner.h"

#include "actors/protocol/messages/worker_terms.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <sys/file.h>
#include <unistd.h>

enum {
    CHECK_MS = 1000,     /* until the first question about users; each later one waits twice as long */
    CHECKS_MAX = 12,     /* in about an hour */
    ANSWER_MS = 5000,
    WRITE_AGAIN_MS = 100 /* while the file is being read */
};

enum { TIMER_CHECK, TIMER_WRITE };

typedef struct {
    const owner_args_t *args;
    message_t *use; /* the last machine_use, retained; or NULL */
    uint64_t write_timer;
    unsigned checks;
    bool has_failed; /* to write the file */
} owner_t;

/*  It writes in place and flushes nothing, because that happens every few seconds. Returns 0 or an errno. */
static int overwrite (const char *path, const buffer_t *bytes)
{
    const int fd = open (path, O_WRONLY | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0600);
    if (fd < 0)
        return errno;
    int reason = flock (fd, LOCK_EX | LOCK_NB) && errno == EWOULDBLOCK ? EWOULDBLOCK : 0;
    if (!reason) {
        errno = ENOSPC; /* of a short write */
        if (write (fd, bytes->data, bytes->size) != (ssize_t)bytes->size)
            reason = errno;
        if (ftruncate (fd, reason ? 0 : (off_t)bytes->size))
            reason = errno;
    }
    (void)flock (fd, LOCK_UN); /* a task that starts may have a copy of the descriptor */
    close (fd);
    return reason;
}

static void write_status (owner_t *self, context_t *ctx)
{
    machine_status_t status = self->args->status;
    char path[1200];
    buffer_t bytes = {0};
    if (self->use)
        status.use = *(const machine_use_t *)self->use->body;
    (void)snprintf (path, sizeof (path), "%s/" STATUS_FILE, status.dir);
    record_encode (&machine_status_record, &status, &bytes);
    const int reason = overwrite (path, &bytes);
    buffer_free (&bytes);
    context_cancel (ctx, self->write_timer);
    if (reason == EWOULDBLOCK)
        self->write_timer = context_after (ctx, MS_TO_NS (WRITE_AGAIN_MS), TIMER_WRITE);
    else if (reason && !self->has_failed)
        log_warning (context_log (ctx), "cannot write the file for nexus worker status",
                     LOG_TEXT ("file", path), LOG_TEXT ("reason", strerror (reason)));
    self->has_failed |= reason && reason != EWOULDBLOCK;
}

static void check_later (owner_t *self, context_t *ctx)
{
    if (self->args->status.tasks.users.count && self->args->master_count &&
        self->checks < CHECKS_MAX)
        context_after (ctx, MS_TO_NS ((int64_t)CHECK_MS << self->checks), TIMER_CHECK);
}

static void check_users (owner_t *self, context_t *ctx)
{
    const master_t *master = &self->args->masters[self->checks++ % self->args->master_count];
    const address_t gateway = address_remote (&master->key, "gateway", 0);
    context_request (ctx, &gateway, &users_check_record,
                     &(users_check_t){self->args->status.tasks.users}, ANSWER_MS);
}

static void warn_unknown (context_t *ctx, const record_strings_t *names)
{
    for (size_t i = 0; i < names->count; i++)
        log_warning (context_log (ctx),
                     strpbrk (names->items[i], ", ")
                         ? "an entry of tasks.users is taken as one name, so this worker gets no "
                           "jobs of these users: write a list, as in [alice, bob]"
                         : "no token of the cluster has this name of tasks.users (--users): check "
                           "its spelling",
                     LOG_TEXT ("name", names->items[i]));
}

static void owner_receive (void *state, context_t *ctx, const message_t *message)
{
    owner_t *self = state;
    const tasks_config_t *tasks = &self->args->status.tasks;
    const unknown_users_t *unknown = message_body (message, unknown_users);
    if (message->flags & MESSAGE_REPLY) {
        if (unknown)
            warn_unknown (ctx, &unknown->names);
        else
            check_later (self, ctx);
    } else if (message->role == ROLE_MASTER && message_body (message, terms_get))
        context_reply (ctx, message, &worker_terms_record,
                       &(worker_terms_t){.shares = tasks->share,
                                         .no_exec = tasks->no_exec,
                                         .no_forward = tasks->no_forward});
    else if (message->role == ROLE_LOCAL && message_body (message, machine_use)) {
        message_release (&self->use);
        self->use = message_retain ((message_t *)message);
        write_status (self, ctx);
    }
}

static void owner_timer (void *state, context_t *ctx, uint64_t timer, uint64_t data)
{
    (void)timer;
    if (data == TIMER_CHECK)
        check_users (state, ctx);
    else
        write_status (state, ctx);
}

static int owner_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    owner_t *self = state;
    char command[1200];
    (void)error;
    self->args = args;
    write_status (self, ctx);
    (void)snprintf (command, sizeof (command), "nexus worker status --dir %s",
                    self->args->status.dir);
    log_info (context_log (ctx), "this command shows what jobs can read and write here, and what they use",
              LOG_TEXT ("command", command));
    check_later (self, ctx);
    return 0;
}

static void owner_stop (void *state, context_t *ctx)
{
    (void)ctx;
    message_release (&((owner_t *)state)->use);
}

const behaviour_t owner_behaviour = {
    .name = OWNER_ACTOR,
    .state_size = sizeof (owner_t),
    .start = owner_start,
    .receive = owner_receive,
    .timer = owner_timer,
    .stop = owner_stop,
};
