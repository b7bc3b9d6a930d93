/*  search - finds out which chunks a majority of the masters does not have

    Before a job is submitted, and before the outputs of a run are recorded, all their chunks must
    be there. The list of files comes from a client or a worker, so it is checked, too.

    A chunk that is only on this master may have been left by an upload that was never confirmed. So
    the other masters are asked, too.

    A confirmed chunk can be on one reachable master only, if another one that has it has just
    failed. A job that needs the chunk waits until the reachable masters have copied it.

    The chunks are asked for in batches, so that other requests do not wait for a long list. */
#include "actors/chunks/master/chunks_private.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

enum {
    ANSWER_MS = 5000,
    REPEAT_MS = 200,
    CATCH_UP_MS = 5000,
    NAMES_MAX = 1 << 19 /* in all searches of more than one batch, unless there is only one */
};

/*  ---- the end ------------------------------------------------------------------------------- */

static void end_search (chunks_t *self, size_t i)
{
    search_t *search = self->searches.items[i];
    message_release (&search->request);
    if (search->gather)
        gather_free (search->gather);
    free (search->gather);
    free (search->names);
    free (search->stored);
    free (search);
    array_remove (&self->searches, i);
}

/*  Returns the bundle that is checked as a whole, or zero. */
static record_key_t find_bundle (const search_t *search)
{
    const bundle_check_t *check = message_body (search->request, bundle_check);
    const run_files_t *run = message_body (search->request, run_files);
    if (check && check->part && *check->part)
        return (record_key_t){{0}};
    return check ? check->bundle : run ? run->bundle : (record_key_t){{0}};
}

static bool has_all (const chunks_t *self, const search_t *search, size_t first, size_t count)
{
    size_t i = 0;
    while (i < count && voters_are_majority (&self->voters, search->stored[first + i]))
        i++;
    return i == count;
}

/*  Moves the missing chunks to the start of names. Returns their number. */
static size_t select_missing (const chunks_t *self, search_t *search)
{
    size_t missing = 0;
    for (size_t i = 0; i < search->count; i++)
        if (!voters_are_majority (&self->voters, search->stored[i]))
            search->names[missing++] = search->names[i];
    return missing;
}

/*  Copies the chunks of a bundle that some masters have, but no majority. Returns false if a chunk
    is on no reachable master, or the sender of the request no longer waits. */
static bool spread (chunks_t *self, context_t *ctx, search_t *search)
{
    int64_t deadline_ns = search->request->deadline_ns;
    if (message_body (search->request, file_chunks_find) ||
        has_all (self, search, 0, search->count) ||
        (deadline_ns && context_now (ctx) + MS_TO_NS (ANSWER_MS) > deadline_ns))
        return false;
    for (size_t i = 0; i < search->count; i++)
        if (!search->stored[i])
            return false;
    for (size_t i = 0; i < search->count; i++)
        if (voters_are_majority (&self->voters, search->stored[i]))
            continue;
        else if (search->stored[i] & 1)
            copy_to_others (self, &search->names[i]);
        else
            fetcher_want (&self->fetcher, ctx, &search->names[i]);
    search->count = select_missing (self, search);
    search->next = 0;
    search->timer = context_after (ctx, MS_TO_NS (REPEAT_MS), TIMER_SEARCH);
    return true;
}

static void reply (chunks_t *self, context_t *ctx, search_t *search)
{
    size_t missing = select_missing (self, search);
    if (message_body (search->request, file_chunks_find)) {
        const message_t *request = search->request;
        uint64_t room = room_left_for_run (self, ctx);
        uint64_t left =
            budget_find_left (self, request->role == ROLE_WORKER ? &request->from.node : NULL);
        file_chunks_t chunks = {{search->names->bytes, missing * sizeof (record_key_t)},
                                room_for_job (self),
                                (int64_t)(left < room ? left : room),
                                .pads = true}; /* workers of 0.6.0 read it */
        context_reply (ctx, search->request, &file_chunks_record, &chunks);
    } else if (missing && message_body (search->request, run_files))
        context_reply_failure (ctx, search->request, NEXUS_UNAVAILABLE,
                               "the masters lack %zu of %zu chunks of the outputs: send them again",
                               missing, search->total);
    else if (missing)
        context_reply_failure (
            ctx, search->request, NEXUS_CONFLICT,
            "the masters lack %zu of %zu chunks of the job's files: repeat the command, "
            "which sends them again",
            missing, search->total);
    else if (message_body (search->request, run_files))
        runs_record (self, ctx, search->request);
    else
        context_reply (ctx, search->request, &done_record, &(done_t){0});
}

/*  Ends a batch, and after the last one the search, unless it must be repeated. Returns whether it has ended. */
static bool conclude (chunks_t *self, context_t *ctx, size_t index)
{
    search_t *search = self->searches.items[index];
    memset (search->questions, 0, sizeof (search->questions));
    search->open = 0;
    search->next += search->batch;
    if (search->next < search->count) {
        search->timer = context_after (ctx, 0, TIMER_SEARCH);
        return false;
    }
    if (spread (self, ctx, search))
        return false;
    reply (self, ctx, search);
    end_search (self, index);
    return true;
}

/*  ---- asking the masters -------------------------------------------------------------------- */

/*  Asks this master's store, and the other masters. */
static void ask (chunks_t *self, context_t *ctx, size_t index)
{
    search_t *search = self->searches.items[index];
    size_t left = search->count - search->next;
    search->batch = left < FIND_NAMES_MAX ? left : FIND_NAMES_MAX;
    file_chunks_find_t find = {
        .names = {search->names[search->next].bytes, search->batch * sizeof (record_key_t)},
        .local = true,
        .bundle = find_bundle (search)};
    for (size_t i = search->next; i < search->next + search->batch; i++)
        search->stored[i] = chunk_store_use (self->store, &search->names[i]);
    if (!record_key_is_zero (&find.bundle))
        collect_pin (self, ctx, &find.bundle);
    for (size_t i = 1; i < self->voters.count; i++) {
        const voter_t *voter = &self->voters.items[i];
        if (!voter->connected || !(voter->votes || voter->votes_outgoing))
            continue;
        address_t to = address_remote (&voter->key, self->args->name, 0);
        search->questions[i] =
            context_request (ctx, &to, &file_chunks_find_record, &find, ANSWER_MS);
        search->open++;
    }
    if (!search->open)
        conclude (self, ctx, index);
}

void search_timer (chunks_t *self, context_t *ctx, uint64_t timer)
{
    for (size_t i = self->searches.count; i-- > 0;)
        if (self->searches.items[i]->timer == timer) {
            self->searches.items[i]->timer = 0;
            ask (self, ctx, i);
        }
}

/*  Records which masters have each chunk. The answer lists missing chunks in the order of the
    question. */
static void take_missing (search_t *search, size_t voter, const record_bytes_t *missing)
{
    size_t next = 0, count = missing->size / sizeof (record_key_t);
    const record_key_t *names = (const void *)missing->data;
    for (size_t i = search->next; i < search->next + search->batch; i++)
        if (next < count && record_key_equal (&names[next], &search->names[i]))
            next++;
        else
            search->stored[i] |= UINT64_C (1) << voter;
}

bool search_take_reply (chunks_t *self, context_t *ctx, const message_t *message)
{
    for (size_t i = 0; i < self->searches.count; i++) {
        search_t *search = self->searches.items[i];
        size_t voter = 1;
        while (voter < VOTERS_MAX && search->questions[voter] != message->correlation)
            voter++;
        if (voter == VOTERS_MAX)
            continue;
        const file_chunks_t *chunks = message_body (message, file_chunks);
        search->questions[voter] = 0;
        if (chunks)
            take_missing (search, voter, &chunks->names);
        if (--search->open == 0 || has_all (self, search, search->next, search->batch))
            conclude (self, ctx, i);
        return true;
    }
    return false;
}

/*  ---- questions ----------------------------------------------------------------------------- */

static search_t *add_search (chunks_t *self, context_t *ctx, const message_t *message)
{
    if (self->searches.count == SEARCHES_MAX) {
        context_reply_failure (ctx, message, NEXUS_UNAVAILABLE,
                               "too many requests about files wait on this master: retry");
        return NULL;
    }
    search_t *search = memory_new (sizeof (*search));
    search->request = message_retain ((message_t *)message);
    return *array_add (&self->searches) = search;
}

/*  Takes over names. */
static void set_names (search_t *search, record_key_t *names, size_t count)
{
    search->count = search->total = count;
    search->names = names;
    search->stored = memory_new ((count + 1) * sizeof (voter_set_t));
}

/*  Answers with the chunks that this master's own store lacks. */
static void answer_local (chunks_t *self, context_t *ctx, const message_t *message)
{
    const file_chunks_find_t *find = message->body;
    const record_key_t *names = (const void *)find->names.data;
    size_t count = find->names.size / sizeof (record_key_t), missing = 0;
    record_key_t *list = memory_new ((count + 1) * sizeof (*list));
    for (size_t i = 0; i < count; i++)
        if (!chunk_store_use (self->store, &names[i]))
            list[missing++] = names[i];
    if (find->refused)
        room_note_refusal (self);
    if (!record_key_is_zero (&find->bundle)) {
        collect_pin (self, ctx, &find->bundle);
        if (missing) /* the others were a majority without this master */
            collect_soon (self, ctx, CATCH_UP_MS);
    }
    file_chunks_t chunks = {{list->bytes, missing * sizeof (*list)}, 0, -1};
    context_reply (ctx, message, &file_chunks_record, &chunks);
    free (list);
}

void search_take_find (chunks_t *self, context_t *ctx, const message_t *message)
{
    const file_chunks_find_t *find = message->body;
    if (find->names.size % sizeof (record_key_t)) {
        context_reply_failure (ctx, message, NEXUS_INVALID,
                               "names: expected 32 bytes for each chunk");
        return;
    }
    if (find->local) {
        answer_local (self, ctx, message);
        return;
    }
    if (find->names.size <= sizeof (record_key_t)) /* senders ask for the room in this way */
        spare_measure (self);
    search_t *search = add_search (self, ctx, message);
    if (!search)
        return;
    record_key_t *names = memory_new (find->names.size + sizeof (record_key_t));
    if (find->names.size)
        memcpy (names, find->names.data, find->names.size);
    set_names (search, names, find->names.size / sizeof (record_key_t));
    ask (self, ctx, self->searches.count - 1);
}

/*  ---- bundles ------------------------------------------------------------------------------- */

/*  A short list can name one chunk very often, so that its files would fill the disk of the
    user that fetches them. */
static int check_outputs (const chunks_t *self, const gather_t *gather, nexus_error_t *error)
{
    uint64_t max = room_for_run (self);
    if (gather->bytes <= max)
        return 0;
    return nexus_error_set (error, NEXUS_INVALID,
                            "the %s %" PRIu64 " MiB, and %" PRIu64
                            " MiB are allowed: name fewer files, or raise files.%s of the masters "
                            "and make room on their disks",
                            self->args->checkpoints ? "checkpoint has" : "outputs have",
                            gather->bytes >> 20, max >> 20,
                            self->args->checkpoints ? "checkpoints" : "size");
}

static int check_job (const chunks_t *self, const gather_t *gather, nexus_error_t *error)
{
    uint64_t max = self->args->checkpoints ? BUNDLE_BYTES_MAX : self->args->config->job_bytes;
    max = max < BUNDLE_BYTES_MAX ? max : BUNDLE_BYTES_MAX;
    if (gather->bytes > max)
        return nexus_error_set (error, NEXUS_INVALID,
                                "the job's files have %" PRIu64 " MiB, and %" PRIu64
                                " MiB are allowed: leave out what the job does not need "
                                "(.nexusignore), or raise files.job_size of the masters",
                                gather->bytes >> 20, max >> 20);
    return 0;
}

/*  A search holds its names until the other masters have answered. */
static int check_memory (const chunks_t *self, size_t names, nexus_error_t *error)
{
    size_t held = 0;
    for (size_t i = 0; i < self->searches.count; i++)
        if (self->searches.items[i]->total > FIND_NAMES_MAX)
            held += self->searches.items[i]->total;
    if (names <= FIND_NAMES_MAX || !held || held + names <= NAMES_MAX)
        return 0;
    return nexus_error_set (error, NEXUS_UNAVAILABLE,
                            "this master checks other long lists of files: retry");
}

/*  Takes the names of the chunks from the complete list. */
static int take_names (const chunks_t *self, search_t *search, nexus_error_t *error)
{
    const gather_t *gather = search->gather;
    size_t total;
    record_key_t *names = gather_list_chunks (gather, &total);
    if (check_memory (self, total, error)) {
        free (names);
        return -1;
    }
    set_names (search, names, total);
    return 0;
}

/*  Waits for the list of files. Then asks for the chunks. Returns false if the search has ended. */
static bool advance (chunks_t *self, context_t *ctx, size_t index)
{
    search_t *search = self->searches.items[index];
    size_t count = self->searches.count;
    int rc = gather_continue (search->gather, &self->fetcher, ctx);
    nexus_error_t error = search->gather->error;
    if (rc == 1)
        return true;
    bool outputs = message_body (search->request, run_files);
    if (rc == 0 && (outputs ? check_outputs : check_job) (self, search->gather, &error) == 0 &&
        take_names (self, search, &error) == 0) {
        gather_free (search->gather);
        free (search->gather);
        search->gather = NULL;
        ask (self, ctx, index);
        return self->searches.count == count;
    }
    if (error.code == NEXUS_NOT_FOUND && outputs)
        nexus_error_set (&error, NEXUS_UNAVAILABLE,
                         "the masters do not have the list of the outputs: send it again");
    else if (error.code == NEXUS_NOT_FOUND)
        nexus_error_set (&error, NEXUS_CONFLICT,
                         "the masters do not have the list of the job's files: repeat the command, "
                         "which sends it again");
    context_reply_failure (ctx, search->request, error.code, "%s", error.text);
    end_search (self, index);
    return false;
}

void search_take_check (chunks_t *self, context_t *ctx, const message_t *message)
{
    const bundle_check_t *check = message_body (message, bundle_check);
    const run_files_t *run = message_body (message, run_files);
    if (run && run->checkpoint != self->args->checkpoints) {
        context_reply_failure (ctx, message, NEXUS_INVALID,
                               "checkpoints belong to the actor \"checkpoints\"");
        return;
    }
    if (run && !run->checkpoint && record_key_is_zero (&run->bundle)) {
        runs_record (self, ctx, message); /* all outputs stay on the worker */
        return;
    }
    search_t *search = add_search (self, ctx, message);
    if (!search)
        return;
    search->gather = memory_new (sizeof (gather_t));
    gather_init (search->gather, run ? &run->bundle : &check->bundle);
    search->gather->part = check ? check->part : NULL;
    advance (self, ctx, self->searches.count - 1);
}

void search_take_end (chunks_t *self, context_t *ctx, const fetched_t *end)
{
    for (size_t i = 0; i < self->searches.count;) {
        if (self->searches.items[i]->gather) {
            gather_take_end (self->searches.items[i]->gather, end);
            i += advance (self, ctx, i);
        } else
            i++;
    }
}

void search_stop (chunks_t *self)
{
    while (self->searches.count)
        end_search (self, self->searches.count - 1);
    array_free (&self->searches);
}
