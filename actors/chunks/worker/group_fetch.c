/*  group_fetch - fetches a checkpoint of the whole training for a rank that runs */
#include "actors/chunks/worker/group_fetch.h"

#include "actors/chunks/worker/group_files.h"
#include "actors/chunks/worker/listing.h"
#include "actors/chunks/worker/saves.h"
#include "actors/chunks/worker/tree_writer.h"
#include "actors/protocol/messages/kept.h"
#include "storage/file_error.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <limits.h>
#include <stdio.h>
#include <unistd.h>

enum {
    ANSWER_MS = 10000,
    LISTEN_MS = 100,  /* each training ends up to so much later */
    WATCH_MS = 60000, /* after the last look for checkpoints, plus the time that it took */
    WARNING_MS = 30000,
    LOSSES_MAX = 3 /* a copy that is missing may just have been replaced by a newer one */
};

/*  One try to answer a request. */
typedef struct {
    uint64_t question; /* to a master, in progress */
    message_t *answer; /* its rank_copies */
    gather_t *lists;   /* of these copies; NULL: no master has named them yet */
    size_t count;
    tree_writer_t writer; /* has an entry when the lists are there */
} try_t;

struct group_fetch {
    char job_id[64];
    uint64_t rank, attempt;
    char dir[PATH_MAX];
    int64_t looked_ns, watched_ns; /* when it was last copying its checkpoints; until when */
    char request[NAME_MAX + 1];    /* "LOWEST-BELOW"; empty: the rank wants nothing */
    int64_t lowest, below;
    unsigned tries, losses;
    int64_t warned_ns;
    try_t *current; /* NULL: the next poll begins one */
};

static void end_try (group_fetch_t *fetch)
{
    try_t *current = fetch->current;
    if (!current)
        return;
    tree_writer_free (&current->writer);
    for (size_t i = 0; i < current->count; i++)
        gather_free (&current->lists[i]);
    free (current->lists);
    message_release (&current->answer);
    free (current);
    fetch->current = NULL;
}

/*  ---- the request --------------------------------------------------------------------------- */

/*  Gives the file of a request another first word, or with NULL deletes it. */
static void mark_request (const group_fetch_t *fetch, const char *before, const char *after)
{
    char from[2 * NAME_MAX], to[2 * NAME_MAX];
    snprintf (from, sizeof (from), "%s-%s", before, fetch->request);
    snprintf (to, sizeof (to), "%s-%s", after ? after : "", fetch->request);
    group_files_mark (fetch->dir, from, after ? to : NULL);
}

static void end_request (group_fetch_t *fetch)
{
    end_try (fetch);
    mark_request (fetch, "fetching", NULL);
    mark_request (fetch, "wanted", NULL); /* if a full disk has refused the new name */
    *fetch->request = 0;
}

/*  Follows what the directory asks for now. */
static void read_request (group_fetch_t *fetch)
{
    bundle_entries_t found = {0};
    nexus_error_t ignored;
    arena_t arena;
    const char *request = "";
    char folder[sizeof (fetch->dir) + sizeof (GROUP_FOLDER)];
    snprintf (folder, sizeof (folder), "%s/" GROUP_FOLDER, fetch->dir);
    arena_init (&arena, 0, NULL, 0);
    if (!access (folder, F_OK))
        (void)group_files_list (fetch->dir, &arena, &found, &ignored);
    for (size_t i = 0; i < found.count; i++) {
        const char *name = save_last_name (found.items[i].path);
        if (!strncmp (name, "wanted-", 7) || !strncmp (name, "fetching-", 9))
            request = strchr (name, '-') + 1;
    }
    if (strcmp (request, fetch->request)) {
        char *end;
        end_try (fetch);
        snprintf (fetch->request, sizeof (fetch->request), "%s", request);
        fetch->lowest = strtoll (request, &end, 10);
        fetch->below = *end ? strtoll (end + 1, NULL, 10) : 0;
        fetch->losses = 0;
    }
    if (*request)
        mark_request (fetch, "wanted", "fetching");
    array_free (&found);
    arena_reset (&arena);
}

/*  ---- one try ------------------------------------------------------------------------------- */

static void warn (const group_fetch_t *fetch, context_t *ctx, const char *what, const char *why)
{
    log_warning (context_log (ctx), what, LOG_TEXT ("job", fetch->job_id),
                 LOG_UINT ("rank", fetch->rank), LOG_TEXT ("reason", why));
}

static void fail_try (group_fetch_t *fetch, context_t *ctx, const char *why)
{
    if (!fetch->warned_ns || context_now (ctx) - fetch->warned_ns > MS_TO_NS (WARNING_MS)) {
        fetch->warned_ns = context_now (ctx);
        warn (fetch, ctx, "a rank waits for the checkpoint of its training; trying again", why);
    }
    if (fetch->current)
        fetch->current->writer.stage.keep = true;
    end_try (fetch);
}

static void begin_try (group_fetcher_t *self, context_t *ctx, group_fetch_t *fetch)
{
    char stage[PATH_MAX];
    size_t count = self->space->fetcher.masters.count;
    if (!count) {
        fail_try (fetch, ctx, "no master is connected");
        return;
    }
    address_t to = address_remote (&self->space->fetcher.masters.items[fetch->tries++ % count],
                                   "checkpoints", 0);
    rank_copies_get_t get = {.job_id = fetch->job_id, .rank = fetch->rank};
    snprintf (stage, sizeof (stage), "%s/partial%s.group", self->space->args->dir,
              strrchr (fetch->dir, '/'));
    fetch->current = memory_new (sizeof (try_t));
    tree_writer_init (&fetch->current->writer, self->space->args, stage, self->space->tasks);
    fetch->current->question = context_request (ctx, &to, &rank_copies_get_record, &get, ANSWER_MS);
}

/*  Fetches the lists, and chooses the file. Any file of a job is newer than those of the jobs before it.
    Returns 1 while it waits, 0, or -1. */
static int choose_file (group_fetcher_t *self, context_t *ctx, group_fetch_t *fetch,
                        nexus_error_t *error)
{
    const rank_copy_t *copies = ((const rank_copies_t *)fetch->current->answer->body)->copies.items;
    const bundle_file_t *best = NULL;
    uint64_t age = UINT64_MAX;
    int waiting = 0;
    for (size_t i = 0; i < fetch->current->count; i++) {
        gather_t *list = &fetch->current->lists[i];
        int rc = gather_continue (list, &self->space->checkpoints, ctx);
        if (rc < 0 && (list->error.code != NEXUS_NOT_FOUND || fetch->losses < LOSSES_MAX)) {
            *error = list->error;
            return -1;
        }
        waiting |= rc == 1;
        for (size_t k = 0; !rc && k < list->bundle.files.count; k++) {
            const bundle_file_t *file = &list->bundle.files.items[k];
            int64_t progress = group_file_progress (file);
            if (progress < 0 || progress >= fetch->below || copies[i].age > age ||
                !model_part_has (copies[i].part, file->path))
                continue;
            if (!best || copies[i].age < age || progress > group_file_progress (best))
                best = file;
            age = copies[i].age;
        }
    }
    if (best && !waiting && group_file_progress (best) >= fetch->lowest)
        *array_add (&fetch->current->writer.entries) = *best;
    return waiting;
}

static int place_file (const group_fetch_t *fetch, context_t *ctx, nexus_error_t *error)
{
    tree_writer_t *writer = &fetch->current->writer;
    int dir = open (fetch->dir, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    if (dir < 0)
        return file_error (fetch->dir, "write the checkpoint", errno, error);
    int rc = tree_writer_place (writer, dir, error);
    close (dir);
    if (!rc)
        log_info (context_log (ctx), "fetched the checkpoint of a training",
                  LOG_TEXT ("job", fetch->job_id), LOG_UINT ("rank", fetch->rank),
                  LOG_TEXT ("file", writer->entries.items->path),
                  LOG_UINT ("bytes", writer->entries.items->size));
    return rc;
}

static void advance (group_fetcher_t *self, context_t *ctx, group_fetch_t *fetch)
{
    if (!fetch->current || !fetch->current->lists)
        return;
    tree_writer_t *writer = &fetch->current->writer;
    nexus_error_t error = {.code = NEXUS_OK};
    int rc = writer->entries.count ? 0 : choose_file (self, ctx, fetch, &error);
    if (!rc && writer->entries.count) {
        rc = tree_writer_fetch (writer, &self->space->checkpoints, ctx, self->space->data, &error);
        rc = rc ? rc : place_file (fetch, ctx, &error);
    }
    if (rc == 1 && (writer->stage.busy || writer->stage.wants_room) && !self->timer)
        self->timer = context_after (ctx, 0, TIMER_GROUP);
    writer->stage.wants_room = false; /* the next step says what the disk lacks */
    if (!rc)
        end_request (fetch);
    if (rc >= 0)
        return;
    if (error.code == NEXUS_NOT_FOUND && ++fetch->losses > LOSSES_MAX && writer->entries.count) {
        warn (fetch, ctx, "the masters have lost a checkpoint; taking an older one", error.text);
        fetch->below = group_file_progress (writer->entries.items);
    }
    fail_try (fetch, ctx, error.text);
}

/*  ---- events -------------------------------------------------------------------------------- */

static void forget (group_fetcher_t *self, size_t index)
{
    end_try (self->fetches.items[index]);
    free (self->fetches.items[index]);
    array_remove (&self->fetches, index);
}

static bool is_about (const group_fetch_t *fetch, const bundle_pack_t *request)
{
    return fetch->rank == request->rank && !strcmp (fetch->job_id, request->job_id);
}

void group_fetch_watch (group_fetcher_t *self, context_t *ctx, const bundle_pack_t *request)
{
    group_fetch_t *fetch = NULL;
    for (size_t i = self->fetches.count; i-- > 0;) {
        group_fetch_t *known = self->fetches.items[i];
        if (is_about (known, request) && (request->ended || known->attempt != request->attempt))
            forget (self, i);
        else if (is_about (known, request))
            fetch = known;
    }
    if (request->ended)
        return;
    if (!fetch) {
        *array_add (&self->fetches) = fetch = memory_new (sizeof (*fetch));
        snprintf (fetch->job_id, sizeof (fetch->job_id), "%s", request->job_id);
        snprintf (fetch->dir, sizeof (fetch->dir), "%s/%s.%" PRIu64, self->space->tasks,
                  request->job_id, request->rank);
        fetch->rank = request->rank;
        fetch->attempt = request->attempt;
    }
    fetch->looked_ns = context_now (ctx);
    fetch->watched_ns = fetch->looked_ns + MS_TO_NS (WATCH_MS);
    if (!self->listen_timer)
        self->listen_timer = context_after (ctx, MS_TO_NS (LISTEN_MS), TIMER_LISTEN);
}

void group_fetch_listen (group_fetcher_t *self, context_t *ctx)
{
    address_t executor = address_local ("executor", 0);
    for (size_t i = 0; i < self->fetches.count; i++) {
        const group_fetch_t *fetch = self->fetches.items[i];
        if (!group_files_take_request (fetch->dir))
            continue;
        context_send (ctx, &executor, &copy_awaited_record,
                      &(copy_awaited_t){.job_id = fetch->job_id, .rank = fetch->rank});
        upload_queue_make_way (self->uploads, ctx, fetch->job_id, fetch->rank);
    }
    self->listen_timer =
        self->fetches.count ? context_after (ctx, MS_TO_NS (LISTEN_MS), TIMER_LISTEN) : 0;
}

/*  "executor" pauses for as long as a copy took. Without a further request, the rank has ended. */
static bool is_running (const group_fetcher_t *self, group_fetch_t *fetch, int64_t now_ns)
{
    if (upload_queue_has (self->uploads, fetch->job_id, fetch->rank))
        fetch->watched_ns = now_ns + (now_ns - fetch->looked_ns) + MS_TO_NS (WATCH_MS);
    return now_ns < fetch->watched_ns;
}

void group_fetch_poll (group_fetcher_t *self, context_t *ctx)
{
    for (size_t i = self->fetches.count; i-- > 0;) {
        group_fetch_t *fetch = self->fetches.items[i];
        if (!is_running (self, fetch, context_now (ctx))) {
            forget (self, i);
            continue;
        }
        read_request (fetch);
        if (*fetch->request && !fetch->current)
            begin_try (self, ctx, fetch);
        advance (self, ctx, fetch);
    }
}

void group_fetch_timer (group_fetcher_t *self, context_t *ctx)
{
    self->timer = 0;
    for (size_t i = 0; i < self->fetches.count; i++)
        advance (self, ctx, self->fetches.items[i]);
}

void group_fetch_take_end (group_fetcher_t *self, context_t *ctx, const fetched_t *end)
{
    for (size_t i = 0; i < self->fetches.count; i++) {
        try_t *current = self->fetches.items[i]->current;
        if (!current)
            continue;
        for (size_t k = 0; k < current->count; k++)
            gather_take_end (&current->lists[k], end);
        stage_take_end (&current->writer.stage, end);
        advance (self, ctx, self->fetches.items[i]);
    }
}

bool group_fetch_take_reply (group_fetcher_t *self, context_t *ctx, const message_t *reply)
{
    const rank_copies_t *answer = message_body (reply, rank_copies);
    const failure_t *failure = message_body (reply, failure);
    for (size_t i = 0; i < self->fetches.count; i++) {
        group_fetch_t *fetch = self->fetches.items[i];
        try_t *current = fetch->current;
        if (!current || current->lists || current->question != reply->correlation)
            continue;
        if (!answer) {
            fail_try (fetch, ctx, failure ? failure->text : "a master has sent a wrong answer");
            return true;
        }
        current->answer = message_retain ((message_t *)reply);
        current->lists = memory_new ((answer->copies.count + 1) * sizeof (gather_t));
        for (; current->count < answer->copies.count; current->count++)
            gather_init (&current->lists[current->count],
                         &answer->copies.items[current->count].bundle);
        advance (self, ctx, fetch);
        return true;
    }
    return false;
}

void group_fetch_stop (group_fetcher_t *self)
{
    while (self->fetches.count)
        forget (self, 0);
    array_free (&self->fetches);
}
