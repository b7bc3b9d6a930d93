/*  group_fetch - fetches a checkpoint of the whole training for a rank that runs */
#include "actors/chunks/worker/group_fetch.h"

#include "actors/chunks/worker/group_files.h"
#include "actors/chunks/worker/lean_file.h"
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
#include <sys/stat.h>
#include <unistd.h>

enum {
    ANSWER_MS = 10000,
    LISTEN_MS = 100,  /* each training ends up to so much later */
    WATCH_MS = 60000, /* after the last look for checkpoints, plus the time that it took */
    WARNING_MS = 30000,
    LEAN_FILE_BYTES = 1 << 20, /* a smaller file travels whole */
    LOSSES_MAX = 3 /* a copy that is missing may just have been replaced by a newer one */
};

/*  One try to answer a request. */
typedef struct {
    uint64_t question; /* to a master, in progress */
    message_t *answer; /* its rank_copies */
    gather_t *lists;   /* of these copies; NULL: no master has named them yet */
    size_t count;
    const bundle_file_t *file; /* in a list; NULL: none is chosen */
    bool is_former;            /* a former job has made it */
    bool awaits_index;         /* the last chunk of the file, which tells what a lean copy has */
    arena_t arena;             /* of that copy's entry */
    tree_writer_t writer;      /* has an entry when it is known what travels */
} try_t;

struct group_fetch {
    char job_id[64];
    uint64_t rank, attempt;
    char dir[PATH_MAX];
    int64_t looked_ns, watched_ns; /* when it was last copying its checkpoints; until when */
    struct timespec changed;       /* of its folder, when that was last read */
    char request[NAME_MAX + 1];    /* after its first word; empty: the rank wants nothing */
    bool is_lean;                  /* the rank takes a lean copy first */
    bool completes;                /* it has got one, and the whole file follows */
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
    arena_reset (&current->arena);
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
    const char *word = fetch->completes ? "completing" : "fetching";
    if (fetch->current->is_former) {
        char request[2 * NAME_MAX];
        snprintf (request, sizeof (request), "%s-%s", word, fetch->request);
        group_files_mark_former (fetch->dir, request, fetch->current->file);
    }
    end_try (fetch);
    mark_request (fetch, word, NULL);
    mark_request (fetch, "wanted", NULL); /* if a full disk has refused the new name */
    *fetch->request = 0;
}

static void set_request (group_fetch_t *fetch, const char *request, bool completes)
{
    char *end;
    snprintf (fetch->request, sizeof (fetch->request), "%s", request);
    fetch->lowest = strtoll (request, &end, 10);
    fetch->below = *end ? strtoll (end + 1, &end, 10) : 0;
    fetch->is_lean = strcmp (end, "-lean") == 0;
    fetch->completes = completes;
    fetch->losses = 0;
}

/*  Answers the request with the lean copy, and leaves one for the whole file. */
static void request_rest (group_fetch_t *fetch, int64_t progress)
{
    char from[2 * NAME_MAX], to[NAME_MAX];
    snprintf (from, sizeof (from), "fetching-%s", fetch->request);
    snprintf (to, sizeof (to), "completing-%" PRId64 "-%" PRId64, progress, progress + 1);
    if (group_files_mark (fetch->dir, from, to))
        set_request (fetch, strchr (to, '-') + 1, true);
    else /* a full disk has refused a new name, so the rank waits for the whole file */
        fetch->is_lean = false;
}

/*  Follows what the directory asks for now. The rank waits for "wanted", so "completing" pauses. */
static void read_request (group_fetch_t *fetch)
{
    bundle_entries_t found = {0};
    nexus_error_t ignored;
    arena_t arena;
    const char *request = "", *rest = "";
    char folder[sizeof (fetch->dir) + sizeof (GROUP_FOLDER)];
    snprintf (folder, sizeof (folder), "%s/" GROUP_FOLDER, fetch->dir);
    arena_init (&arena, 0, NULL, 0);
    if (!access (folder, F_OK))
        (void)group_files_list (fetch->dir, &arena, &found, &ignored);
    for (size_t i = 0; i < found.count; i++) {
        const char *name = save_last_name (found.items[i].path);
        if (!strncmp (name, "wanted-", 7) || !strncmp (name, "fetching-", 9))
            request = strchr (name, '-') + 1;
        else if (!strncmp (name, "completing-", 11))
            rest = strchr (name, '-') + 1;
    }
    const bool completes = !*request && *rest;
    request = completes ? rest : request;
    if (strcmp (request, fetch->request) != 0 || completes != fetch->completes) {
        if (fetch->current)
            fetch->current->writer.stage.keep = fetch->completes && *rest;
        end_try (fetch);
        set_request (fetch, request, completes);
    }
    if (*request && !completes)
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
    arena_init (&fetch->current->arena, 0, NULL, 0);
    tree_writer_init (&fetch->current->writer, self->space->args, stage, self->space->tasks);
    fetch->current->question = context_request (ctx, &to, &rank_copies_get_record, &get, ANSWER_MS);
}

/*  Returns the largest copy of a file. A job may have made a lean copy of the file that it has resumed. */
static const bundle_file_t *find_whole (const try_t *current, const bundle_file_t *file)
{
    for (const gather_t *list = current->lists; list < current->lists + current->count; list++) {
        const bundle_file_t *other = bundle_find (list->bundle.files.items, list->bundle.files.count,
                                                  file->path, strlen (file->path));
        if (other && other->mtime_ms == file->mtime_ms && other->size > file->size)
            file = other;
    }
    return file;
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
                (fetch->completes && progress < fetch->lowest) ||
                !model_part_has (copies[i].part, file->path))
                continue;
            if (!best || copies[i].age < age || progress > group_file_progress (best))
                best = file;
            age = copies[i].age;
        }
    }
    if (best && !waiting && group_file_progress (best) >= fetch->lowest) {
        fetch->current->file = find_whole (fetch->current, best);
        fetch->current->is_former = age > 0;
    }
    return waiting;
}

static const record_key_t *name_last_chunk (const bundle_file_t *file)
{
    return bundle_file_chunk (file, bundle_file_chunks (file) - 1);
}

/*  Decides what travels of the chosen file. Returns 1 while it waits for the file's index, or 0. */
static int choose_entry (group_fetcher_t *self, context_t *ctx, const group_fetch_t *fetch)
{
    try_t *current = fetch->current;
    current->awaits_index = fetch->is_lean && current->file->size > LEAN_FILE_BYTES;
    if (current->awaits_index)
        (void)fetcher_want (&self->space->checkpoints, ctx, name_last_chunk (current->file));
    else
        *array_add (&current->writer.entries) = *current->file;
    return current->awaits_index;
}

/*  Without an index that can be read, the whole file travels. */
static void take_index (try_t *current, const fetched_t *end)
{
    if (!current->awaits_index || !record_key_equal (&end->name, name_last_chunk (current->file)))
        return;
    bundle_file_t entry = *current->file;
    (void)lean_file_make (current->file, end->data, &current->arena, &entry);
    *array_add (&current->writer.entries) = entry;
    current->awaits_index = false;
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
    int rc = fetch->current->file ? 0 : choose_file (self, ctx, fetch, &error);
    if (fetch->current->file && !writer->entries.count)
        rc = choose_entry (self, ctx, fetch);
    if (!rc && writer->entries.count) {
        rc = tree_writer_fetch (writer, &self->space->checkpoints, ctx, self->space->data, &error);
        rc = rc ? rc : place_file (fetch, ctx, &error);
    }
    if (rc == 1 && (writer->stage.busy || writer->stage.wants_room) && !self->timer)
        self->timer = context_after (ctx, 0, TIMER_GROUP);
    writer->stage.wants_room = false; /* the next step says what the disk lacks */
    /* NOLINTNEXTLINE(clang-analyzer-core.NullDereference): only a chosen file has entries */
    if (!rc && writer->entries.count && writer->entries.items->size < fetch->current->file->size) {
        request_rest (fetch, group_file_progress (fetch->current->file));
        end_try (fetch);
        begin_try (self, ctx, fetch);
    } else if (!rc)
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

static void serve (group_fetcher_t *self, context_t *ctx, group_fetch_t *fetch)
{
    read_request (fetch);
    if (*fetch->request && !fetch->current)
        begin_try (self, ctx, fetch);
    advance (self, ctx, fetch);
}

/*  Returns true once after each change of the names in the rank's folder. */
static bool has_changed (group_fetch_t *fetch)
{
    struct stat status;
    char folder[sizeof (fetch->dir) + sizeof (GROUP_FOLDER)];
    snprintf (folder, sizeof (folder), "%s/" GROUP_FOLDER, fetch->dir);
    if (lstat (folder, &status) || (status.st_mtim.tv_sec == fetch->changed.tv_sec &&
                                    status.st_mtim.tv_nsec == fetch->changed.tv_nsec))
        return false;
    fetch->changed = status.st_mtim;
    return true;
}

void group_fetch_listen (group_fetcher_t *self, context_t *ctx)
{
    address_t executor = address_local ("executor", 0);
    for (size_t i = 0; i < self->fetches.count; i++) {
        group_fetch_t *fetch = self->fetches.items[i];
        if (has_changed (fetch))
            serve (self, ctx, fetch);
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
        if (is_running (self, fetch, context_now (ctx)))
            serve (self, ctx, fetch);
        else
            forget (self, i);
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
        take_index (current, end);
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
