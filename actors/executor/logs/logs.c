/*  logs - the I/O actor that stores the output of a worker's tasks */
#include "actors/executor/logs/logs.h"

#include "actors/executor/logs/error_line.h"
#include "actors/executor/logs/log_copies.h"
#include "actors/executor/logs/log_relay.h"
#include "actors/executor/logs/mask.h"
#include "actors/executor/logs/output.h"
#include "actors/executor/sandbox/unshared.h"
#include "actors/executor/settings/other_variables.h"
#include "actors/protocol/messages/adopted.h"
#include "actors/protocol/messages/restart.h"
#include "runtime/array.h"
#include "transport/pace/pacer.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    PIECE = 65536,              /* bytes that are read from a pipe in one turn */
    PIPE_PIECES = 17,           /* the largest pipe of a task, and its end */
    READERS_MAX = 4096,         /* reads that wait for more output */
    LINES_BYTES_MAX = 64 << 20, /* memory of an answer with lines */
    ENDED_MAX = 1024,           /* ended runs whose logs are not completely on disk */
    HURRY_MS = 20,              /* followed output is gathered for so long */
    WORKER_MS = 5000,           /* for a worker to answer a master */
    TROUBLE_MS = 60000,         /* users read from the worker after a copy was not stored */
    EXPIRE_MS = 600000          /* old logs are deleted this often */
};

/*  The data of timers. */
enum { TIMER_READER, TIMER_COPY, TIMER_HURRY, TIMER_EXPIRE };

/*  A run whose output is being captured or could not be stored yet. */
typedef struct {
    char job[64];
    job_log_run_t run; /* its job_id is the text above */
    int fd;            /* -1: the run has ended */
    output_t *output;
    mask_t *mask; /* NULL: the run has no secrets */
    buffer_t secrets;
    bool failed; /* output was lost, and this node has logged that */
} capture_t;

/*  A read that waits for more output. */
typedef struct {
    const message_t *message; /* retained */
    uint64_t offset;          /* of a log_read: where to begin */
    uint64_t timer;
    uint64_t request; /* on a master: to the worker; 0: none */
    bool passed;      /* that request is the read itself, not a log_follow */
} reader_t;

typedef struct {
    const logs_args_t *args;
    ARRAY (capture_t *) captures;
    ARRAY (reader_t) readers;
    log_sender_t sender;
    uint64_t hurry;   /* a timer; 0: none */
    size_t unsent;    /* the number of such logs that was last sent to "agent" */
    bool must_repeat; /* "agent" starts later than this actor, so it may have missed that */
    message_t *flush; /* the logs_flush that waits; or NULL */
    log_relay_t relay;
    key_table_t budgets; /* of the workers that send copies */
    bool paused;         /* another process continues the logs, if this one stops */
    uint8_t piece[PIECE];
} logs_t;

static job_log_run_t run_of (const log_read_t *read)
{
    return (job_log_run_t){.job = read->job_id, .rank = read->rank, .attempt = read->attempt};
}

static bool same_run (const job_log_run_t *a, const job_log_run_t *b)
{
    return a->rank == b->rank && a->attempt == b->attempt && !strcmp (a->job, b->job);
}

/*  ---- reading --------------------------------------------------------------------------- */

static capture_t *find_capture (const logs_t *self, const job_log_run_t *run)
{
    for (size_t i = 0; i < self->captures.count; i++)
        if (same_run (&self->captures.items[i]->run, run))
            return self->captures.items[i];
    return NULL;
}

static int64_t read_log (const void *context, const job_log_run_t *run, uint64_t offset, void *out,
                         size_t max, job_log_position_t *position, nexus_error_t *error)
{
    const logs_t *self = context;
    const capture_t *capture = find_capture (self, run);
    return capture ? output_read (capture->output, offset, out, max, position, error)
                   : job_log_read (self->args->dir, run, offset, out, max, position, error);
}

/*  Returns the worker whose output a read follows in the copy of this master, or NULL. */
static const record_key_t *followed_worker (const message_t *message)
{
    const log_read_t *bytes = message_body (message, log_read);
    const record_key_t *worker =
        bytes ? &bytes->follow : &((const log_lines_read_t *)message->body)->follow;
    return message->role == ROLE_LOCAL && !record_key_is_zero (worker) ? worker : NULL;
}

/*  A copy as a source for followers. */
typedef struct {
    const logs_t *logs;
    bool *lacks; /* is set if the copy has left out or deleted what is read */
} copy_t;

/*  Output that has not arrived yet is no error. */
static int64_t read_copy (const void *context, const job_log_run_t *run, uint64_t offset, void *out,
                          size_t max, job_log_position_t *position, nexus_error_t *error)
{
    const copy_t *copy = context;
    int64_t size = read_log (copy->logs, run, offset, out, max, position, error);
    if (size >= 0 && position->offset == offset)
        return size;
    *copy->lacks |= size >= 0 || position->first > offset ||
                    (error->code != NEXUS_NOT_FOUND && error->code != NEXUS_INVALID);
    *position = (job_log_position_t){.offset = offset, .next = offset};
    return 0;
}

typedef enum { READ_ANSWERED, READ_WAITS, READ_LACKS } outcome_t;

/*  Returns where to begin: at an offset, or at a line that tail and since_ms name. */
static uint64_t find_offset (const logs_t *self, const log_read_t *read)
{
    job_log_run_t run = run_of (read);
    uint64_t offset = 0;
    if (read->tail < 0 && !read->since_ms)
        return read->offset;
    job_log_find (self->args->dir, &run, read->tail, read->since_ms, &offset, NULL);
    return offset;
}

/*  Replies if there is output, if the log has ended, or if now is set. */
static outcome_t answer_bytes (logs_t *self, context_t *ctx, const message_t *message,
                               uint64_t offset, bool now)
{
    const log_read_t *read = message->body;
    job_log_run_t run = run_of (read);
    job_log_position_t position;
    nexus_error_t error;
    bool lacks = false;
    size_t max = log_sender_fit (&self->sender, read->max ? read->max : 1);
    uint8_t *data = memory_try (NULL, max);
    if (!data) {
        context_reply_failure (ctx, message, NEXUS_EXHAUSTED,
                               "the worker has not enough memory for this read: ask for less");
        return READ_ANSWERED;
    }
    int64_t size =
        followed_worker (message)
            ? read_copy (&(copy_t){self, &lacks}, &run, offset, data, max, &position, &error)
            : read_log (self, &run, offset, data, max, &position, &error);
    /*  Rotation has deleted this part, so continue with the oldest part that exists. The reply
        contains its offset. */
    if (size < 0 && error.code == NEXUS_NOT_FOUND && position.first > offset)
        size = read_log (self, &run, position.first, data, max, &position, &error);
    bool said = size != 0 || position.end || (now && !lacks);
    if (size < 0)
        context_reply_failure (ctx, message, error.code, "%s", error.text);
    else if (said) {
        log_chunk_t chunk = {
            .offset = position.offset, .data = {data, (size_t)size}, .end = position.end};
        context_reply (ctx, message, &log_chunk_record, &chunk);
    }
    free (data);
    return said ? READ_ANSWERED : lacks ? READ_LACKS : READ_WAITS;
}

/*  The same for a log_lines_read: replies if there is a line, or if a run has ended. */
static outcome_t answer_lines (logs_t *self, context_t *ctx, const message_t *message, bool now)
{
    log_lines_read_t read = *(const log_lines_read_t *)message->body;
    log_lines_t lines;
    nexus_error_t error;
    arena_t arena;
    bool lacks = false, follows = followed_worker (message);
    copy_t copy = {self, &lacks};
    arena_init (&arena, LINES_BYTES_MAX, NULL, 0);
    read.max = log_sender_fit (&self->sender, read.max);
    bool failed = log_lines_collect (&read, self->args->dir, self->args->tables != NULL,
                                     follows ? read_copy : read_log,
                                     follows ? (const void *)&copy : self, &arena, &lines, &error);
    bool said = now || failed || lines.lines.count;
    for (size_t i = 0; !said && i < lines.runs.count; i++)
        said = lines.runs.items[i].end;
    if (failed)
        context_reply_failure (ctx, message, error.code, "%s", error.text);
    else if (said && !lacks)
        context_reply (ctx, message, &log_lines_record, &lines);
    arena_reset (&arena);
    return lacks && !failed ? READ_LACKS : said ? READ_ANSWERED : READ_WAITS;
}

/*  Passes a follower's read on to the worker. It waits there, too, unless it has waited here. */
static void pass_read (context_t *ctx, reader_t *reader, bool waited)
{
    address_t to = address_remote (followed_worker (reader->message), "logs", 0);
    const log_read_t *bytes = message_body (reader->message, log_read);
    log_read_t read = bytes ? *bytes : (log_read_t){0};
    log_lines_read_t lines =
        bytes ? (log_lines_read_t){0} : *(const log_lines_read_t *)reader->message->body;
    if (waited)
        read.wait_ms = lines.wait_ms = 0;
    context_cancel (ctx, reader->timer);
    reader->timer = 0;
    reader->passed = true;
    reader->request =
        context_request (ctx, &to, reader->message->kind, bytes ? (const void *)&read : &lines,
                         (int64_t)(read.wait_ms + lines.wait_ms) + WORKER_MS);
}

/*  Returns false if it did not reply. */
static bool answer (logs_t *self, context_t *ctx, reader_t *reader, bool now)
{
    outcome_t outcome = message_body (reader->message, log_read)
                            ? answer_bytes (self, ctx, reader->message, reader->offset, now)
                            : answer_lines (self, ctx, reader->message, now);
    if (outcome == READ_LACKS)
        pass_read (ctx, reader, reader->timer);
    return outcome == READ_ANSWERED;
}

/*  Returns whether a read waits for the output of this run. */
static bool waits_for (const message_t *message, const job_log_run_t *run)
{
    const log_read_t *bytes = message_body (message, log_read);
    const log_lines_read_t *lines = message_body (message, log_lines_read);
    if (bytes) {
        job_log_run_t wanted = run_of (bytes);
        return same_run (&wanted, run);
    }
    for (size_t i = 0; i < lines->runs.count; i++) {
        const log_position_t *position = &lines->runs.items[i];
        job_log_run_t wanted = {lines->job_id, position->rank, position->attempt};
        if (same_run (&wanted, run))
            return true;
    }
    return false;
}

static void drop_reader (logs_t *self, context_t *ctx, size_t i)
{
    context_cancel (ctx, self->readers.items[i].timer);
    message_release ((message_t **)&self->readers.items[i].message);
    array_remove_unordered (&self->readers, i);
}

static void wake_readers (logs_t *self, context_t *ctx, const job_log_run_t *run)
{
    for (size_t i = self->readers.count; i-- > 0;) {
        reader_t *reader = &self->readers.items[i];
        if (!reader->passed && waits_for (reader->message, run) &&
            answer (self, ctx, reader, false))
            drop_reader (self, ctx, i);
    }
}

/*  The copy may be stuck, so the worker has the last word for a follower. */
static void end_wait (logs_t *self, context_t *ctx, size_t i)
{
    reader_t *reader = &self->readers.items[i];
    if (followed_worker (reader->message))
        pass_read (ctx, reader, true);
    else if (answer (self, ctx, reader, true))
        drop_reader (self, ctx, i);
}

/*  ---- followers, on a master ------------------------------------------------------------ */

/*  Only the worker knows where the last lines begin. */
static bool can_follow_copy (const logs_t *self, context_t *ctx, const message_t *message)
{
    const log_budget_t *budget = key_table_find (&self->budgets, followed_worker (message));
    const log_read_t *bytes = message_body (message, log_read);
    const log_lines_read_t *lines = message_body (message, log_lines_read);
    bool begun = lines || (bytes->tail < 0 && !bytes->since_ms);
    for (size_t i = 0; lines && i < lines->runs.count; i++)
        begun &= lines->runs.items[i].begun;
    return begun && self->args->config->copy_bytes && budget &&
           context_now (ctx) >= budget->troubled_ns;
}

/*  Tells the worker what a read follows. Returns the request. */
static uint64_t ask_to_hurry (context_t *ctx, const message_t *message)
{
    address_t to = address_remote (followed_worker (message), "logs", 0);
    const log_read_t *bytes = message_body (message, log_read);
    const log_lines_read_t *lines = message_body (message, log_lines_read);
    log_position_t one = {0};
    log_follow_t follow = {.runs = {&one, 1}};
    if (bytes) {
        one = (log_position_t){bytes->rank, bytes->attempt, bytes->offset};
        follow.job_id = bytes->job_id;
        follow.wait_ms = bytes->wait_ms;
    } else
        follow =
            (log_follow_t){lines->job_id, {lines->runs.items, lines->runs.count}, lines->wait_ms};
    return context_request (ctx, &to, &log_follow_record, &follow, WORKER_MS);
}

static void take_worker_reply (logs_t *self, context_t *ctx, const message_t *reply)
{
    size_t i = 0;
    while (i < self->readers.count && self->readers.items[i].request != reply->correlation)
        i++;
    if (i == self->readers.count)
        return;
    reader_t *reader = &self->readers.items[i];
    reader->request = 0;
    if (reader->passed) {
        context_reply (ctx, reader->message, reply->kind, reply->body);
        drop_reader (self, ctx, i);
    } else if (!message_body (reply, done))
        pass_read (ctx, reader, false);
}

/*  ---- requests -------------------------------------------------------------------------- */

static void take_read (logs_t *self, context_t *ctx, const message_t *message, uint64_t wait_ms)
{
    const log_read_t *bytes = message_body (message, log_read);
    reader_t reader = {.message = message, .offset = bytes ? find_offset (self, bytes) : 0};
    bool follows = followed_worker (message), full = self->readers.count >= READERS_MAX;
    bool answered = false;
    if (follows && full) {
        context_reply_failure (ctx, message, NEXUS_EXHAUSTED,
                               "%d reads wait for output at this master: retry later", READERS_MAX);
        return;
    }
    if (follows && !can_follow_copy (self, ctx, message))
        pass_read (ctx, &reader, false);
    else
        answered = answer (self, ctx, &reader, !wait_ms || full);
    if (follows && !reader.passed)
        reader.request = ask_to_hurry (ctx, message);
    if (answered)
        return;
    message_retain ((message_t *)message);
    if (!reader.passed)
        reader.timer = context_after (ctx, MS_TO_NS (wait_ms), TIMER_READER);
    *array_add (&self->readers) = reader;
}

/*  ---- capturing ------------------------------------------------------------------------- */

static void drop_capture (logs_t *self, size_t i)
{
    output_destroy (&self->captures.items[i]->output);
    mask_destroy (&self->captures.items[i]->mask);
    buffer_free (&self->captures.items[i]->secrets);
    free (self->captures.items[i]);
    array_remove_unordered (&self->captures, i);
}

/*  Completes the logs of ended runs when the disk allows it. Gives up some of them if there are
    too many. */
static void finish_logs (logs_t *self)
{
    size_t ended = 0;
    for (size_t i = 0; i < self->captures.count;)
        if (self->captures.items[i]->fd < 0 &&
            (output_end (self->captures.items[i]->output) || ++ended > ENDED_MAX))
            drop_capture (self, i);
        else
            i++;
}

static void end_capture (logs_t *self, context_t *ctx, capture_t *capture)
{
    job_log_run_t run = capture->run;
    char job[sizeof (capture->job)];
    run.job = strcpy (job, capture->job);
    context_poll (ctx, NULL, capture->fd, 0, NULL);
    close (capture->fd);
    capture->fd = -1;
    finish_logs (self);
    wake_readers (self, ctx, &run);
    log_sender_end (&self->sender, ctx, &run);
    log_sender_send (&self->sender, ctx);
}

static void hurry (logs_t *self, context_t *ctx)
{
    if (!self->hurry && log_sender_is_followed (&self->sender, ctx))
        self->hurry = context_after (ctx, MS_TO_NS (HURRY_MS), TIMER_HURRY);
}

/*  Reads a pipe once. Returns false at its end. */
static bool drain (logs_t *self, context_t *ctx, capture_t *capture)
{
    ssize_t size = read (capture->fd, self->piece, PIECE);
    bool end = size == 0 || (size < 0 && errno != EAGAIN && errno != EINTR);
    record_bytes_t shown =
        mask_take (capture->mask, (record_bytes_t){self->piece, size > 0 ? (size_t)size : 0}, end);
    nexus_error_t error;
    output_set_time (capture->output, context_wall_ms (ctx));
    if (shown.size && output_append (capture->output, shown.data, shown.size, &error) &&
        !capture->failed) {
        capture->failed = true;
        log_error (context_log (ctx),
                   "cannot store the output of a task: a part is lost, and its log says how much. "
                   "Free some "
                   "space on the disk",
                   LOG_TEXT ("job", capture->job), LOG_UINT ("rank", capture->run.rank),
                   LOG_TEXT ("reason", error.text));
    }
    if (shown.size) {
        wake_readers (self, ctx, &capture->run);
        hurry (self, ctx);
    }
    return !end;
}

static void readable (void *state, context_t *ctx, void *socket, int fd, short events)
{
    logs_t *self = state;
    (void)socket;
    (void)events;
    for (size_t i = 0; i < self->captures.count; i++)
        if (self->captures.items[i]->fd == fd) {
            if (!drain (self, ctx, self->captures.items[i]))
                end_capture (self, ctx, self->captures.items[i]);
            return;
        }
}

static capture_t *add_capture (logs_t *self, const log_capture_t *order)
{
    capture_t *capture = memory_new (sizeof (*capture));
    strncpy (capture->job, order->job_id, sizeof (capture->job) - 1);
    capture->run = (job_log_run_t){capture->job, order->rank, order->attempt};
    capture->fd = (int)order->fd;
    capture->mask = mask_new (&order->secrets);
    if (order->secrets.size)
        buffer_append (&capture->secrets, order->secrets.data, order->secrets.size);
    capture->output = output_new (self->args->dir, &capture->run);
    /*  Each read follows a poll. But if another process reads the data first, a read without
        this flag would block. */
    fcntl (capture->fd, F_SETFL, O_NONBLOCK);
    *array_add (&self->captures) = capture;
    log_sender_begin (&self->sender, &capture->run);
    return capture;
}

static void take_capture (logs_t *self, context_t *ctx, const log_capture_t *order)
{
    context_poll (ctx, NULL, add_capture (self, order)->fd, POLLIN, readable);
}

static void take_notice (logs_t *self, context_t *ctx, const rank_notice_t *notice)
{
    capture_t *capture =
        find_capture (self, &(job_log_run_t){notice->job_id, notice->rank, notice->attempt});
    if (!capture || capture->fd < 0 || self->paused)
        return;
    output_set_time (capture->output, context_wall_ms (ctx));
    output_note (capture->output, notice->text);
    wake_readers (self, ctx, &capture->run);
    hurry (self, ctx);
}

/*  ---- the error of a program ------------------------------------------------------------ */

/*  Stores what the processes of an ended run have left in their pipe. */
static void drain_rest (logs_t *self, context_t *ctx, capture_t *capture)
{
    struct pollfd pipe = {.fd = capture->fd, .events = POLLIN};
    for (int i = 0; i < PIPE_PIECES && poll (&pipe, 1, 0) > 0; i++)
        if (!drain (self, ctx, capture)) {
            end_capture (self, ctx, capture);
            return;
        }
}

/*  Reads the end of a log into self->piece, and returns its size. */
static size_t read_end (logs_t *self, const job_log_run_t *run)
{
    job_log_position_t position;
    nexus_error_t error;
    uint64_t end = 0;
    if (job_log_find (self->args->dir, run, 0, 0, &end, NULL))
        return 0;
    size_t used = 0;
    for (uint64_t at = end > PIECE ? end - PIECE : 0; at < end; at = position.next) {
        const int64_t size =
            read_log (self, run, at, self->piece + used, PIECE - used, &position, &error);
        if (size <= 0)
            return 0;
        used += (size_t)size;
    }
    return used;
}

static void explain_end (logs_t *self, context_t *ctx, process_ended_t ended)
{
    const address_t executor = address_local ("executor", 0);
    const job_log_run_t run = {ended.job_id, ended.rank, ended.attempt};
    capture_t *capture = find_capture (self, &run);
    if (capture && capture->fd >= 0)
        drain_rest (self, ctx, capture);
    char reason[180];
    const record_bytes_t end = {self->piece, read_end (self, &run)};
    const error_line_t line = error_line_find (end, ended.exit_code, ended.process);
    snprintf (reason, sizeof (reason), "%s", *ended.error ? ended.error : line.text);
    if (ended.was_isolated && !ended.lacks_gpus)
        unshared_explain (self->args->view, end, reason, sizeof (reason));
    if (ended.withheld && !ended.lacks_gpus)
        other_variables_explain (ended.withheld, end, reason, sizeof (reason));
    ended.error = reason;
    ended.unrunnable |= line.is_unrunnable;
    context_send (ctx, &executor, &process_ended_record, &ended);
}

/*  ---- a restart of the worker ----------------------------------------------------------- */

static void leave_capture (adoption_t *adoption, const capture_t *capture)
{
    buffer_t held = {0};
    const size_t hidden = mask_get_held (capture->mask, &held);
    const output_backlog_t backlog = output_get_backlog (capture->output);
    adoption_put (adoption, &adopted_output_record,
                  &(adopted_output_t){.job_id = capture->job,
                                      .rank = capture->run.rank,
                                      .attempt = capture->run.attempt,
                                      .fd = adoption_put_fd (adoption, capture->fd),
                                      .secrets = {capture->secrets.data, capture->secrets.size},
                                      .held = {held.data, held.size},
                                      .hidden = hidden,
                                      .notices = backlog.notices,
                                      .lost = backlog.lost});
    buffer_free (&held);
}

static void leave_outputs (const logs_t *self)
{
    for (size_t i = 0; i < self->captures.count; i++)
        leave_capture (self->args->adoption, self->captures.items[i]);
    for (size_t i = 0; i < self->sender.runs.count; i++) {
        const job_log_run_t *run = &self->sender.runs.items[i]->run;
        if (!find_capture (self, run))
            adoption_put (self->args->adoption, &adopted_output_record,
                          &(adopted_output_t){run->job, run->rank, run->attempt, .fd = -1,
                                              .is_stored = true});
    }
}

static void adopt_capture (logs_t *self, context_t *ctx, const adopted_output_t *former)
{
    capture_t *capture =
        add_capture (self, &(log_capture_t){former->job_id, former->rank, former->attempt,
                                            adoption_take_fd (self->args->adoption, former->fd),
                                            former->secrets});
    output_set_backlog (capture->output, &(output_backlog_t){former->notices, former->lost});
    output_set_time (capture->output, context_wall_ms (ctx));
    mask_set_hidden (capture->mask, former->hidden);
    /*  Nothing is shown, unless this release looks for other forms of a secret. */
    record_bytes_t shown = mask_take (capture->mask, former->held, false);
    if (shown.size)
        (void)output_append (capture->output, shown.data, shown.size, NULL);
}

static void adopt_output (logs_t *self, context_t *ctx, const adopted_output_t *former)
{
    const job_log_run_t run = {former->job_id, former->rank, former->attempt};
    if (former->is_stored)
        log_sender_begin (&self->sender, &run);
    else
        adopt_capture (self, ctx, former);
    if (former->fd < 0)
        log_sender_end (&self->sender, ctx, &run);
}

/*  The reply shows that no pipe waits in the mailbox. */
static void take_pause (logs_t *self, context_t *ctx, const message_t *message)
{
    self->paused = ((const restart_pause_t *)message->body)->on;
    for (size_t i = 0; i < self->captures.count; i++)
        if (self->captures.items[i]->fd >= 0)
            context_poll (ctx, NULL, self->captures.items[i]->fd, POLLIN, readable);
    finish_logs (self);
    context_reply (ctx, message, &done_record, &(done_t){0});
}

/*  ---- copies and old logs --------------------------------------------------------------- */

static void take_follow (logs_t *self, context_t *ctx, const message_t *message)
{
    if (log_sender_follow (&self->sender, ctx, message->body))
        context_reply (ctx, message, &done_record, &(done_t){0});
    else
        context_reply_failure (ctx, message, NEXUS_NOT_FOUND, "this output is not being copied");
    hurry (self, ctx);
}

static void take_flush (logs_t *self, context_t *ctx, const message_t *message)
{
    if (self->unsent)
        log_info (context_log (ctx),
                  "this worker sends the end of its logs to the masters before it ends. A second "
                  "signal ends it at once",
                  LOG_UINT ("logs", self->unsent));
    message_release (&self->flush);
    self->flush = message_retain ((message_t *)message);
    log_sender_send (&self->sender, ctx);
}

/*  Lets the followers of a worker read from it, because its copies are late. */
static void pass_followers (logs_t *self, context_t *ctx, const record_key_t *worker)
{
    for (size_t i = 0; i < self->readers.count; i++) {
        reader_t *reader = &self->readers.items[i];
        const record_key_t *followed = followed_worker (reader->message);
        if (!reader->passed && followed && record_key_equal (followed, worker))
            pass_read (ctx, reader, true);
    }
}

static void take_copies (logs_t *self, context_t *ctx, const message_t *message)
{
    const log_copies_t *copies = message->body;
    nexus_error_t error;
    int rc = log_copies_admit (&self->budgets, message, context_now (ctx))
                 ? log_copies_store (self->args->dir, self->args->config, self->args->tables,
                                     message, &error)
                 : nexus_error_set (&error, NEXUS_UNAVAILABLE,
                                    "this worker sends too much output: retry later");
    log_budget_t *budget = key_table_find (&self->budgets, log_copies_worker (message));
    if (rc) {
        context_reply_failure (ctx, message, error.code, "%s", error.text);
        budget->troubled_ns = context_now (ctx) + MS_TO_NS (TROUBLE_MS);
        pass_followers (self, ctx, log_copies_worker (message));
        return;
    }
    log_relay_pass (&self->relay, ctx, message);
    for (size_t i = 0; i < copies->copies.count; i++) {
        const log_copy_t *copy = &copies->copies.items[i];
        wake_readers (self, ctx, &(job_log_run_t){copy->job_id, copy->rank, copy->attempt});
    }
}

/*  Logs that are written or copied stay. */
static void expire (const logs_t *self, context_t *ctx)
{
    size_t count = self->sender.runs.count, used = 0;
    job_log_run_t *runs = memory_new ((self->captures.count + count + 1) * sizeof (job_log_run_t));
    for (size_t i = 0; i < self->captures.count; i++)
        runs[used++] = self->captures.items[i]->run;
    for (size_t i = 0; i < count; i++)
        runs[used++] = self->sender.runs.items[i]->run;
    size_t deleted = job_log_expire (self->args->dir, context_wall_ms (ctx),
                                     (int64_t)self->args->config->keep_ms,
                                     self->args->config->bytes_max, runs, used);
    if (deleted)
        log_info (context_log (ctx), "deleted old output of ranks", LOG_UINT ("runs", deleted));
    free (runs);
}

/*  ---- the actor ------------------------------------------------------------------------- */

static int logs_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    logs_t *self = state;
    (void)error;
    self->args = args;
    self->sender = (log_sender_t){
        .dir = self->args->dir, .config = self->args->config, .read = read_log, .context = self};
    self->paused = adoption_is_loaded (self->args->adoption);
    if (!self->args->tables && !self->paused)
        log_sender_recover (&self->sender, ctx);
    ADOPTION_EACH (item, self->args->adoption, adopted_output, 0)
        adopt_output (self, ctx, item->body);
    context_after (ctx, MS_TO_NS (EXPIRE_MS), TIMER_EXPIRE);
    address_t link = address_local ("link", 0);
    context_send (ctx, &link, &link_subscribe_record, &(link_subscribe_t){0});
    if (!self->args->tables)
        context_after (ctx, MS_TO_NS (LOG_COPIES_PERIOD_MS), TIMER_COPY);
    return 0;
}

/*  After a failure the next message waits for its period. */
static void take_reply (logs_t *self, context_t *ctx, const message_t *reply)
{
    if (!log_sender_take_reply (&self->sender, ctx, reply)) {
        if (!log_relay_take_reply (&self->relay, ctx, reply))
            take_worker_reply (self, ctx, reply);
    } else if (message_body (reply, done))
        log_sender_hurry (&self->sender, ctx);
}

static void take_peer (logs_t *self, const peer_event_t *event)
{
    if (event->role == ROLE_MASTER && self->args->tables)
        log_relay_take_peer (&self->relay, event);
    else if (event->role == ROLE_MASTER) {
        log_sender_take_peer (&self->sender, event);
        self->must_repeat = true;
    }
}

static void logs_receive (void *state, context_t *ctx, const message_t *message)
{
    logs_t *self = state;
    const log_read_t *bytes = message_body (message, log_read);
    const log_lines_read_t *lines = message_body (message, log_lines_read);
    const pace_traffic_t *traffic = message_body (message, pace_traffic);
    bool local = message->role == ROLE_LOCAL;
    if (message->flags & MESSAGE_REPLY)
        take_reply (self, ctx, message);
    else if ((message->role == ROLE_WORKER || message->role == ROLE_MASTER) && self->args->tables &&
             message_body (message, log_copies))
        take_copies (self, ctx, message);
    else if (local && message_body (message, peer_event))
        take_peer (self, message->body);
    else if (local && message_body (message, log_capture))
        take_capture (self, ctx, message->body);
    else if (local && message_body (message, rank_notice))
        take_notice (self, ctx, message->body);
    else if (local && message_body (message, process_ended))
        explain_end (self, ctx, *(const process_ended_t *)message->body);
    else if (local && message_body (message, logs_flush))
        take_flush (self, ctx, message);
    else if (local && message_body (message, restart_pause))
        take_pause (self, ctx, message);
    else if (local && traffic)
        self->sender.rate = traffic->limit;
    else if (!local && message->role != ROLE_MASTER)
        return;
    else if (message_body (message, log_follow))
        take_follow (self, ctx, message);
    else if (bytes)
        take_read (self, ctx, message, bytes->wait_ms);
    else if (lines)
        take_read (self, ctx, message, lines->wait_ms);
}

static void logs_timer (void *state, context_t *ctx, uint64_t id, uint64_t data)
{
    logs_t *self = state;
    if (data == TIMER_COPY) {
        log_sender_send (&self->sender, ctx);
        context_after (ctx, MS_TO_NS (LOG_COPIES_PERIOD_MS), TIMER_COPY);
    } else if (data == TIMER_HURRY) {
        self->hurry = 0;
        log_sender_hurry (&self->sender, ctx);
    } else if (data == TIMER_EXPIRE) {
        expire (self, ctx);
        context_after (ctx, MS_TO_NS (EXPIRE_MS), TIMER_EXPIRE);
    }
    for (size_t i = 0; data == TIMER_READER && i < self->readers.count; i++)
        if (self->readers.items[i].timer == id) {
            end_wait (self, ctx, i);
            return;
        }
}

static void logs_end_turn (void *state, context_t *ctx)
{
    logs_t *self = state;
    const size_t unsent = log_sender_count_unsent (&self->sender);
    address_t agent = address_local ("agent", 0);
    if (unsent != self->unsent || self->must_repeat)
        context_send (ctx, &agent, &logs_unsent_record, &(logs_unsent_t){unsent});
    self->unsent = unsent;
    self->must_repeat = false;
    if (self->flush && (!unsent || !log_sender_is_connected (&self->sender))) {
        context_reply (ctx, self->flush, &done_record, &(done_t){0});
        message_release (&self->flush);
    }
}

static void logs_stop (void *state, context_t *ctx)
{
    logs_t *self = state;
    if (adoption_has_begun (self->args->adoption))
        leave_outputs (self);
    else if (self->unsent)
        log_warning (context_log (ctx),
                     "this worker ends before the masters have the end of each log. Start it "
                     "again: then it sends the rest",
                     LOG_UINT ("logs", self->unsent), LOG_TEXT ("dir", self->args->dir));
    message_release (&self->flush);
    for (size_t i = 0; i < self->captures.count; i++)
        if (self->captures.items[i]->fd >= 0) {
            close (self->captures.items[i]->fd);
            if (!self->paused)
                output_end (self->captures.items[i]->output);
        }
    while (self->captures.count)
        drop_capture (self, self->captures.count - 1);
    while (self->readers.count)
        drop_reader (self, ctx, self->readers.count - 1);
    array_free (&self->captures);
    array_free (&self->readers);
    log_sender_free (&self->sender);
    log_relay_free (&self->relay);
    for (size_t i = 0; i < self->budgets.count; i++)
        free (self->budgets.items[i].value);
    key_table_free (&self->budgets);
}

const behaviour_t logs_behaviour = {
    .name = "logs",
    .state_size = sizeof (logs_t),
    .start = logs_start,
    .receive = logs_receive,
    .timer = logs_timer,
    .end_turn = logs_end_turn,
    .stop = logs_stop,
};
