/*  task_files - the actor that handles the files of tasks on a worker

    A file of this folder uses only those of later lines:

        task_files                         the behaviour
        outputs checkpoints part_sender    the three policies of uploads
        expire group_tidy group_fetch      delete directories, and states; fetch for a rank
        upload_queue unpack part_loader    take the requests in turn; fetch for an aggregator
        upload restore                     send a bundle; bring checkpoints up to date
        outgoing merge_saves tree_writer   cut files into chunks; join copies; write files
        choose_saves stage                 choose the next copy; collect the content of files
        group_files origins                the checkpoints of a training; the ages of files
        group_plan lean_file part_orders   what travels of one; ask the aggregators to send it
        saves sources kept_files           group files; find them here; serve outputs
        listing file_formats task_memory   read a directory, and remember it
        workspace progress                 what all parts share
*/
#include "actors/chunks/worker/checkpoints.h"
#include "actors/chunks/worker/expire.h"
#include "actors/chunks/worker/group_fetch.h"
#include "actors/chunks/worker/group_tidy.h"
#include "actors/chunks/worker/outputs.h"
#include "actors/chunks/worker/part_loader.h"
#include "actors/chunks/worker/part_sender.h"
#include "actors/protocol/messages/part_save.h"
#include "storage/file_error.h"
#include "transport/link.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <sys/stat.h>

enum { POLL_MS = 1000, EXPIRE_MS_MIN = 1000, EXPIRE_MS_MAX = 600000 };

typedef struct {
    workspace_t space;
    arena_t paths;
    kept_files_t kept;
    unpacker_t unpacker;
    upload_queue_t uploads;
    group_fetcher_t group;
    part_sender_t parts;
    part_loader_t loader;
    group_tidy_t tidy;
    expire_t expire;
} task_files_t;

/*  ---- life ---------------------------------------------------------------------------------- */

static int open_dirs (task_files_t *self, nexus_error_t *error)
{
    workspace_t *space = &self->space;
    const char *dir = space->args->dir;
    chunk_store_config_t config = {.bytes_max = space->args->config->cache_bytes, .evict = true};
    arena_init (&self->paths, 0, NULL, 0);
    space->tasks = arena_printf (&self->paths, "%s/tasks", dir);
    space->unpack = arena_printf (&self->paths, "%s/unpack", dir);
    space->memory = arena_printf (&self->paths, "%s/memory", dir);
    space->origins = arena_printf (&self->paths, "%s/origins", dir);
    space->store = chunk_store_open (arena_printf (&self->paths, "%s/chunks", dir), &config, error);
    if (!space->store || unpack_recover (&self->unpacker, error))
        return -1;
    const char *const folders[] = {space->unpack, space->memory, space->origins};
    for (size_t i = 0; i < sizeof (folders) / sizeof (*folders); i++)
        if (mkdir (folders[i], 0700) && errno != EEXIST)
            return file_error (folders[i], "create the directory", errno, error);
    return kept_files_open (&self->kept, dir, space->tasks, error);
}

static void close_dirs (task_files_t *self)
{
    chunk_store_close (&self->space.store);
    arena_reset (&self->paths);
}

/*  Old directories are looked for ten times in the time that they are kept, at most. */
static void schedule_expire (const task_files_t *self, context_t *ctx)
{
    int64_t period_ms = (int64_t)self->space.args->config->keep_ms / 10;
    period_ms = period_ms < EXPIRE_MS_MIN ? EXPIRE_MS_MIN : period_ms;
    context_after (ctx, MS_TO_NS (period_ms < EXPIRE_MS_MAX ? period_ms : EXPIRE_MS_MAX),
                   TIMER_EXPIRE);
}

static int task_files_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    task_files_t *self = state;
    address_t link = address_local ("link", 0), lane = address_local ("lane", 0);
    self->space.args = args;
    self->unpacker.space = &self->space;
    self->group = (group_fetcher_t){.space = &self->space, .uploads = &self->uploads};
    self->parts = (part_sender_t){.space = &self->space, .uploads = &self->uploads};
    self->loader.space = &self->space;
    self->tidy.space = &self->space;
    self->expire =
        (expire_t){.space = &self->space, .kept = &self->kept, .unpacker = &self->unpacker};
    if (open_dirs (self, error)) {
        close_dirs (self);
        return -1;
    }
    fetcher_init (&self->space.fetcher, self->space.store, "chunks", false, ctx);
    fetcher_init (&self->space.checkpoints, self->space.store, "checkpoints", false, ctx);
    context_send (ctx, &link, &link_subscribe_record, &(link_subscribe_t){0});
    context_send (ctx, &lane, &link_subscribe_record, &(link_subscribe_t){0});
    context_after (ctx, MS_TO_NS (POLL_MS), TIMER_POLL);
    schedule_expire (self, ctx);
    return 0;
}

static void task_files_stop (void *state, context_t *ctx)
{
    task_files_t *self = state;
    unpack_stop (&self->unpacker);
    array_free (&self->expire.unused);
    array_free (&self->tidy.dirs);
    upload_queue_stop (&self->uploads, ctx);
    part_sender_stop (&self->parts, ctx);
    part_loader_stop (&self->loader);
    group_fetch_stop (&self->group);
    kept_files_close (&self->kept);
    fetcher_free (&self->space.fetcher);
    fetcher_free (&self->space.checkpoints);
    close_dirs (self);
}

/*  ---- messages ------------------------------------------------------------------------------ */

static void take_end (task_files_t *self, context_t *ctx, const fetched_t *end)
{
    unpack_take_end (&self->unpacker, ctx, end);
    group_fetch_take_end (&self->group, ctx, end);
    part_loader_take_end (&self->loader, ctx, end);
}

static void take_pack (task_files_t *self, context_t *ctx, const message_t *message)
{
    const bundle_pack_t *request = message->body;
    if (request->checkpoints)
        group_fetch_watch (&self->group, ctx, request);
    if (request->ended) /* an earlier look must not be recorded after this one */
        upload_queue_cancel (&self->uploads, ctx, &checkpoints_policy, request->job_id,
                             request->rank);
    upload_t *upload = request->checkpoints
                           ? checkpoints_new (&self->space, message)
                           : outputs_new (&self->space, &self->kept, &self->unpacker, ctx, message);
    if (upload)
        upload_queue_add (&self->uploads, ctx, upload);
}

static void take_peer (task_files_t *self, context_t *ctx, const peer_event_t *event)
{
    workspace_t *space = &self->space;
    fetcher_take_peer (&space->fetcher, ctx, &event->node, event->up);
    fetcher_take_peer (&space->checkpoints, ctx, &event->node, event->up);
    upload_queue_take_peer (&self->uploads, ctx, &event->node, event->up);
}

static void take_reply (task_files_t *self, context_t *ctx, const message_t *reply)
{
    fetched_t end;
    if (fetcher_take_reply (&self->space.fetcher, ctx, reply, &end) ||
        fetcher_take_reply (&self->space.checkpoints, ctx, reply, &end)) {
        if (!record_key_is_zero (&end.name))
            take_end (self, ctx, &end);
    } else if (!expire_take_reply (&self->expire, ctx, reply) &&
               !unpack_take_reply (&self->unpacker, ctx, reply) &&
               !part_sender_take_reply (&self->parts, ctx, reply) &&
               !group_tidy_take_reply (&self->tidy, ctx, reply) &&
               !group_fetch_take_reply (&self->group, ctx, reply))
        upload_queue_take_reply (&self->uploads, ctx, reply);
}

static void serve_kept (task_files_t *self, context_t *ctx, const message_t *message)
{
    const kept_chunk_get_t *get = message->body;
    char name[NAME_MAX + 1];
    nexus_error_t error;
    snprintf (name, sizeof (name), "%s.%" PRIu64, get->job_id, get->rank);
    int64_t size = kept_files_read (&self->kept, name, &get->name, self->space.data, &error);
    if (size < 0)
        context_reply_failure (ctx, message, error.code, "%s", error.text);
    else
        context_reply (ctx, message, &kept_chunk_record,
                       &(kept_chunk_t){{self->space.data, (size_t)size}});
}

static void task_files_receive (void *state, context_t *ctx, const message_t *message)
{
    task_files_t *self = state;
    const peer_event_t *event = message_body (message, peer_event);
    const bundle_unpack_t *unpack = message_body (message, bundle_unpack);
    const link_load_t *load = message_body (message, link_load);
    const address_t lane = address_local ("lane", 0);
    const bool is_worker = message->role == ROLE_WORKER || message->role == ROLE_LOCAL;
    if (message->flags & MESSAGE_REPLY)
        take_reply (self, ctx, message);
    else if (is_worker && message_body (message, part_save))
        part_sender_take_order (&self->parts, ctx, message);
    else if (is_worker && (message_body (message, part_saved) || message_body (message, part_holders)))
        upload_queue_take (&self->uploads, ctx, message);
    else if (message->role == ROLE_MASTER && message_body (message, kept_chunk_get))
        serve_kept (self, ctx, message);
    else if (message->role != ROLE_LOCAL)
        return;
    else if (message_body (message, part_chunk_fetch))
        part_loader_take_request (&self->loader, ctx, message);
    else if (load)
        self->space.lane_rate = load->bytes_per_s;
    else if (event && event->role == ROLE_MASTER && !address_equal (&message->from, &lane))
        take_peer (self, ctx, event);
    else if (unpack) {
        upload_queue_cancel (&self->uploads, ctx, &checkpoints_policy, unpack->job_id,
                             unpack->rank);
        unpack_take (&self->unpacker, ctx, message);
    } else if (message_body (message, bundle_pack))
        take_pack (self, ctx, message);
}

static void task_files_timer (void *state, context_t *ctx, uint64_t id, uint64_t data)
{
    task_files_t *self = state;
    fetched_t end;
    (void)id;
    if (data == TIMER_UPLOAD)
        upload_queue_timer (&self->uploads, ctx);
    else if (data == TIMER_UNPACK)
        unpack_timer (&self->unpacker, ctx);
    else if (data == TIMER_GROUP)
        group_fetch_timer (&self->group, ctx);
    else if (data == TIMER_LISTEN)
        group_fetch_listen (&self->group, ctx);
    else if (data == TIMER_EXPIRE) {
        unpack_expire (&self->unpacker);
        expire_begin (&self->expire, ctx);
        schedule_expire (self, ctx);
    } else {
        while (fetcher_expire (&self->space.fetcher, ctx, &end) ||
               fetcher_expire (&self->space.checkpoints, ctx, &end))
            take_end (self, ctx, &end);
        unpack_poll (&self->unpacker, ctx);
        upload_queue_poll (&self->uploads, ctx);
        group_fetch_poll (&self->group, ctx);
        part_sender_poll (&self->parts, ctx);
        group_tidy_poll (&self->tidy, ctx);
        context_after (ctx, MS_TO_NS (POLL_MS), TIMER_POLL);
    }
}

static void task_files_end_turn (void *state, context_t *ctx)
{
    task_files_t *self = state;
    if (!self->expire.request && unpack_wants_room (&self->unpacker))
        expire_begin (&self->expire, ctx);
}

const behaviour_t task_files_behaviour = {
    .name = "task_files",
    .state_size = sizeof (task_files_t),
    .start = task_files_start,
    .receive = task_files_receive,
    .end_turn = task_files_end_turn,
    .timer = task_files_timer,
    .stop = task_files_stop,
};
