/*  task_files - the actor that handles the files of tasks on a worker */
#include "actors/chunks/worker/task_files_private.h"

#include "storage/file_error.h"
#include "transport/link.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>

enum { POLL_MS = 1000, EXPIRE_MS_MIN = 1000, EXPIRE_MS_MAX = 600000 };

/*  ---- life ---------------------------------------------------------------------------------- */

static char *path_in (const char *dir, const char *name)
{
    size_t size = strlen (dir) + strlen (name) + 2;
    char *path = memory_new (size);
    snprintf (path, size, "%s/%s", dir, name);
    return path;
}

static int open_dirs (task_files_t *self, nexus_error_t *error)
{
    const task_files_args_t *args = self->args;
    chunk_store_config_t config = {.bytes_max = args->config->cache_bytes, .evict = true};
    char *chunks = path_in (args->dir, "chunks");
    self->tasks = path_in (args->dir, "tasks");
    self->unpack = path_in (args->dir, "unpack");
    self->memory = path_in (args->dir, "memory");
    self->store = chunk_store_open (chunks, &config, error);
    free (chunks);
    if (!self->store || unpack_recover (self, error))
        return -1;
    if (mkdir (self->memory, 0700) && errno != EEXIST)
        return file_error (self->memory, "create the directory", errno, error);
    return mkdir (self->unpack, 0700)
               ? file_error (self->unpack, "create the directory", errno, error)
               : 0;
}

static void close_dirs (task_files_t *self)
{
    chunk_store_close (&self->store);
    free (self->tasks);
    free (self->unpack);
    free (self->memory);
}

/*  Old directories are looked for ten times in the time that they are kept, at most. */
static void schedule_expire (const task_files_t *self, context_t *ctx)
{
    int64_t period_ms = (int64_t)self->args->config->keep_ms / 10;
    period_ms = period_ms < EXPIRE_MS_MIN ? EXPIRE_MS_MIN : period_ms;
    context_after (ctx, MS_TO_NS (period_ms < EXPIRE_MS_MAX ? period_ms : EXPIRE_MS_MAX),
                   TIMER_EXPIRE);
}

static int task_files_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    task_files_t *self = state;
    address_t link = address_local ("link", 0);
    self->args = args;
    if (open_dirs (self, error) ||
        kept_files_open (&self->kept, self->args->dir, self->tasks, error)) {
        close_dirs (self);
        return -1;
    }
    fetcher_init (&self->fetcher, self->store, "chunks", false, ctx);
    fetcher_init (&self->checkpoints, self->store, "checkpoints", false, ctx);
    context_send (ctx, &link, &link_subscribe_record, &(link_subscribe_t){0});
    context_after (ctx, MS_TO_NS (POLL_MS), TIMER_POLL);
    schedule_expire (self, ctx);
    return 0;
}

static void task_files_stop (void *state, context_t *ctx)
{
    task_files_t *self = state;
    unpack_stop (self);
    array_free (&self->unused);
    pack_stop (self, ctx);
    group_fetch_stop (self);
    kept_files_close (&self->kept);
    fetcher_free (&self->fetcher);
    fetcher_free (&self->checkpoints);
    close_dirs (self);
}

const char *task_files_path (const char *folder, const char *job_id, uint64_t rank, arena_t *arena)
{
    return arena_printf (arena, "%s/%s.%" PRIu64, folder, job_id, rank);
}

/*  ---- messages ------------------------------------------------------------------------------ */

static void take_end (task_files_t *self, context_t *ctx, const fetched_t *end)
{
    unpack_take_end (self, ctx, end);
    group_fetch_take_end (self, ctx, end);
}

static void take_pack (task_files_t *self, context_t *ctx, const message_t *message)
{
    const bundle_pack_t *request = message->body;
    if (request->checkpoints)
        group_fetch_watch (self, ctx, request);
    pack_take (self, ctx, message);
}

static void take_reply (task_files_t *self, context_t *ctx, const message_t *reply)
{
    fetched_t end;
    if (fetcher_take_reply (&self->fetcher, ctx, reply, &end) ||
        fetcher_take_reply (&self->checkpoints, ctx, reply, &end)) {
        if (!record_key_is_zero (&end.name))
            take_end (self, ctx, &end);
    } else if (!expire_take_reply (self, ctx, reply) && !unpack_take_reply (self, ctx, reply) &&
               !group_fetch_take_reply (self, ctx, reply))
        pack_take_reply (self, ctx, reply);
}

static void serve_kept (task_files_t *self, context_t *ctx, const message_t *message)
{
    const kept_chunk_get_t *get = message->body;
    char name[NAME_MAX + 1];
    nexus_error_t error;
    snprintf (name, sizeof (name), "%s.%" PRIu64, get->job_id, get->rank);
    int64_t size = kept_files_read (&self->kept, name, &get->name, self->data, &error);
    if (size < 0)
        context_reply_failure (ctx, message, error.code, "%s", error.text);
    else
        context_reply (ctx, message, &kept_chunk_record,
                       &(kept_chunk_t){{self->data, (size_t)size}});
}

static void task_files_receive (void *state, context_t *ctx, const message_t *message)
{
    task_files_t *self = state;
    const peer_event_t *event = message_body (message, peer_event);
    if (message->flags & MESSAGE_REPLY)
        take_reply (self, ctx, message);
    else if (message->role == ROLE_MASTER && message_body (message, kept_chunk_get))
        serve_kept (self, ctx, message);
    else if (message->role != ROLE_LOCAL)
        return;
    else if (event && event->role == ROLE_MASTER) {
        fetcher_take_peer (&self->fetcher, ctx, &event->node, event->up);
        fetcher_take_peer (&self->checkpoints, ctx, &event->node, event->up);
        pack_take_peer (self, ctx, event);
    } else if (message_body (message, bundle_unpack))
        unpack_take (self, ctx, message);
    else if (message_body (message, bundle_pack))
        take_pack (self, ctx, message);
}

static void task_files_timer (void *state, context_t *ctx, uint64_t id, uint64_t data)
{
    task_files_t *self = state;
    fetched_t end;
    (void)id;
    if (data == TIMER_PACK)
        pack_timer (self, ctx);
    else if (data == TIMER_PACE)
        pack_pace (self, ctx);
    else if (data == TIMER_UNPACK)
        unpack_timer (self, ctx);
    else if (data == TIMER_GROUP)
        group_fetch_timer (self, ctx);
    else if (data == TIMER_EXPIRE) {
        unpack_expire (self);
        expire_begin (self, ctx);
        schedule_expire (self, ctx);
    } else {
        while (fetcher_expire (&self->fetcher, ctx, &end) ||
               fetcher_expire (&self->checkpoints, ctx, &end))
            take_end (self, ctx, &end);
        unpack_poll (self, ctx);
        pack_poll (self, ctx);
        group_fetch_poll (self, ctx);
        context_after (ctx, MS_TO_NS (POLL_MS), TIMER_POLL);
    }
}

const behaviour_t task_files_behaviour = {
    .name = "task_files",
    .state_size = sizeof (task_files_t),
    .start = task_files_start,
    .receive = task_files_receive,
    .timer = task_files_timer,
    .stop = task_files_stop,
};
