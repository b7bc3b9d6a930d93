/*  pack - sends files of a directory to the masters

    Reading, asking which chunks the masters lack, and sending these overlap. After a failure the next
    master is asked. Only chunks that the masters lack are sent, so nothing is sent twice, also after a
    restart of the worker.

    Before outputs are sent, the masters tell how much room they have. What does not fit stays here.

    One bundle is sent at a time, and a large one lets the others have a turn. Checkpoints travel in
    the background, with a limited bandwidth. Ranks that have ended don't wait for those of others. */
#include "actors/chunks/worker/group_files.h"
#include "actors/chunks/worker/listing.h"
#include "actors/chunks/worker/task_files_private.h"

#include <stdlib.h>
#include <string.h>

enum {
    ANSWER_MS = 30000,
    ANSWER_MS_MAX = 120000,
    PAUSE_MS = 500,
    PAUSE_MS_MAX = 30000,
    READ_AHEAD = 256, /* chunks that are named and not sent yet: the page cache should have them */
    REPORTED_BYTES = 16 << 20,
    /*  Ten minutes of failures that may pass. An older master with a full disk answers like that. */
    REFUSALS_MAX = 24
};
/*  So often the masters are asked again, so that they don't delete the first chunks of a checkpoint
    before the last ones have come. */
#define FIND_NS MS_TO_NS (120000)
#define PACE_NS MS_TO_NS (20)    /* what a late timer may make up for */
#define TURN_NS MS_TO_NS (10000) /* if other bundles wait */
#define FLUSH_NS \
    MS_TO_NS (60000) /* the kernel has written the files by then, so a flush is quick */

/*  Returns whether a request is about a checkpoint. */
static bool is_checkpoint (const pack_t *pack)
{
    return pack->order->checkpoints;
}

/*  Returns whether a rank has ended, and waits for this request. */
static bool is_urgent (const pack_t *pack)
{
    return !is_checkpoint (pack) || pack->order->ended;
}

/*  ---- the end ------------------------------------------------------------------------------- */

static void begin_next (task_files_t *self, context_t *ctx);

/*  Forgets the requests in progress, and stops the timers. */
static void interrupt (context_t *ctx, pack_t *pack)
{
    context_cancel (ctx, pack->pause);
    context_cancel (ctx, pack->wake);
    pack->pause = pack->wake = 0;
    pack->open.count = 0;
    pack->turn_ns = 0;
}

static void end_pack (task_files_t *self, context_t *ctx, size_t index)
{
    pack_t *pack = self->packs.items[index];
    interrupt (ctx, pack);
    message_release (&pack->request);
    outgoing_close (&pack->outgoing);
    array_free (&pack->entries);
    array_free (&pack->open);
    array_free (&pack->rooms);
    arena_reset (&pack->arena);
    free (pack);
    array_remove (&self->packs, index);
}

/*  Ends the first bundle of the queue, whose request has its reply. */
static void end_first (task_files_t *self, context_t *ctx)
{
    if (!is_checkpoint (self->packs.items[0]))
        kept_files_end_sending (&self->kept, self->packs.items[0]->name);
    end_pack (self, ctx, 0);
    begin_next (self, ctx);
}

static void finish (task_files_t *self, context_t *ctx)
{
    pack_t *pack = self->packs.items[0];
    context_reply (ctx, pack->request, &bundle_packed_record, &pack->result);
    end_first (self, ctx);
}

static void refuse (task_files_t *self, context_t *ctx, const nexus_error_t *error)
{
    pack_t *pack = self->packs.items[0];
    if (is_checkpoint (pack) && pack->stage != PACK_WAITING)
        pack_remember (pack, context_wall_ms (ctx), error);
    /*  No user misses an empty copy. */
    context_reply_failure (ctx, pack->request, pack->empty ? NEXUS_UNAVAILABLE : error->code, "%s",
                           error->text);
    end_first (self, ctx);
}

/*  ---- requests to masters ------------------------------------------------------------------- */

/*  Sends a request. On a slow uplink, the time for an answer follows that of the last one: a training
    may leave only a fifth of the rate at any moment. */
static question_t *ask (context_t *ctx, pack_t *pack, const record_key_t *master,
                        const record_t *kind, const void *body)
{
    address_t to = address_remote (master, is_checkpoint (pack) ? "checkpoints" : "chunks", 0);
    int64_t timeout_ms = ANSWER_MS + 5 * pack->answer_ms;
    question_t *question = array_add (&pack->open);
    *question = (question_t){.kind = kind, .master = *master, .asked_ns = context_now (ctx)};
    question->correlation = context_request (
        ctx, &to, kind, body, timeout_ms < ANSWER_MS_MAX ? timeout_ms : ANSWER_MS_MAX);
    return question;
}

/*  Tries again with another master after a pause. */
static void retry (task_files_t *self, context_t *ctx, const nexus_error_t *reason)
{
    pack_t *pack = self->packs.items[0];
    if (pack->request->deadline_ns && context_now (ctx) > pack->request->deadline_ns) {
        refuse (self, ctx, reason);
        return;
    }
    int64_t pause_ms = (int64_t)PAUSE_MS << (pack->failures < 6 ? pack->failures : 6);
    pack->open.count = 0;
    pack->window = (window_t){0};
    pack->failures++;
    pack->choice++;
    pack->pause = context_after (ctx, MS_TO_NS (pause_ms < PAUSE_MS_MAX ? pause_ms : PAUSE_MS_MAX),
                                 TIMER_PACK);
}

/*  Forgets which chunks the masters have, so that they are asked again. */
static void doubt_stored (context_t *ctx, pack_t *pack)
{
    for (size_t i = 0; i < pack->outgoing.pieces.count; i++)
        pack->outgoing.pieces.items[i].stored = false;
    pack->found = pack->next = 0;
    pack->found_ns = context_now (ctx);
}

static bool is_in_question (const piece_t *piece)
{
    return !piece->stored && piece_travels (piece);
}

/*  Asks which of the next chunks the masters lack, unless such a question is open. */
static void find_more (context_t *ctx, pack_t *pack)
{
    const piece_t *pieces = pack->outgoing.pieces.items;
    ARRAY (record_key_t) names = {0};
    size_t end = pack->found;
    for (size_t i = 0; i < pack->open.count; i++)
        if (pack->open.items[i].kind == &file_chunks_find_record)
            return;
    for (; end < pack->outgoing.pieces.count && names.count < FIND_NAMES_MAX; end++)
        if (is_in_question (&pieces[end]))
            *array_add (&names) = pieces[end].name;
    if (!names.count) {
        pack->found = end;
        return;
    }
    file_chunks_find_t find = {.names = {names.items->bytes, names.count * sizeof (record_key_t)}};
    question_t *question = ask (ctx, pack, &pack->master, &file_chunks_find_record, &find);
    question->first = pack->found;
    question->end = end;
    array_free (&names);
}

/*  The answer names the missing chunks in the order of the question. */
static void take_missing (pack_t *pack, const question_t *question, const file_chunks_t *chunks)
{
    const record_key_t *names = (const void *)chunks->names.data;
    size_t count = chunks->names.size / sizeof (record_key_t), k = 0;
    for (size_t i = question->first; i < question->end; i++) {
        piece_t *piece = &pack->outgoing.pieces.items[i];
        if (!is_in_question (piece))
            continue;
        bool missing = k < count && record_key_equal (&names[k], &piece->name);
        piece->stored = !missing;
        k += missing;
    }
    pack->found = question->end;
    pack->failures = count ? pack->failures : 0;
}

/*  Records the bundle in the ledger. */
static void record_run (context_t *ctx, pack_t *pack)
{
    run_files_t run = {.job_id = pack->order->job_id,
                       .rank = pack->order->rank,
                       .attempt = pack->order->attempt,
                       .bundle = pack->result.bundle,
                       .checkpoint = is_checkpoint (pack),
                       .bytes = pack->result.bytes,
                       .saved_ms = pack->saved_ms,
                       .left_out = pack->result.left_out,
                       .kept = pack->result.kept};
    pack->stage = PACK_RECORDING;
    ask (ctx, pack, &pack->master, &run_files_record, &run);
}

/*  ---- sending ------------------------------------------------------------------------------- */

static void wake_after (context_t *ctx, pack_t *pack, int64_t delay_ns)
{
    if (!pack->wake)
        pack->wake = context_after (ctx, delay_ns, TIMER_PACE);
}

static size_t find_older (const task_files_t *self, const record_key_t *master)
{
    size_t i = 0;
    while (i < self->older_masters.count &&
           !record_key_equal (&self->older_masters.items[i], master))
        i++;
    return i;
}

static int send_chunk (task_files_t *self, context_t *ctx, pack_t *pack, nexus_error_t *error)
{
    const piece_t *piece = &pack->outgoing.pieces.items[pack->next];
    int64_t rate = (int64_t)self->args->config->checkpoint_bytes_per_second;
    int64_t now = context_now (ctx);
    if (outgoing_load (&pack->outgoing, piece, self->data, error))
        return -1;
    file_chunk_put_t put = {.data = {self->data, piece->size}};
    question_t *question = ask (ctx, pack, &pack->master, &file_chunk_put_record, &put);
    question->first = pack->next;
    /*  The zeros of a sparse file travel once. */
    while (++pack->next < pack->found &&
           record_key_equal (&pack->outgoing.pieces.items[pack->next].name, &piece->name))
        continue;
    question->end = pack->next;
    pack->next_ns = (pack->next_ns > now - PACE_NS ? pack->next_ns : now - PACE_NS) +
                    piece->size * INT64_C (1000000000) / rate;
    return 0;
}

/*  Returns true if no further chunk may be on its way. The window counts whole chunks, so many small
    files travel at once. An older master gets one chunk at a time: heartbeats wait behind them. */
static bool is_window_full (const task_files_t *self, const pack_t *pack)
{
    size_t bytes = 0;
    if (find_older (self, &pack->master) < self->older_masters.count)
        return pack->open.count;
    for (size_t i = 0; i < pack->open.count; i++)
        if (pack->open.items[i].kind == &file_chunk_put_record)
            bytes += pack->outgoing.pieces.items[pack->open.items[i].first].size;
    /*  One request is left for the next question. */
    return pack->open.count >= WINDOW_MAX - 1 ||
           bytes + CHUNK_BYTES_MAX > window_size (&pack->window) * CHUNK_BYTES_MAX;
}

/*  Sends the next missing chunks. */
static int send_more (task_files_t *self, context_t *ctx, pack_t *pack, nexus_error_t *error)
{
    while (pack->next < pack->found) {
        int64_t wait_ns = is_checkpoint (pack) ? pack->next_ns - context_now (ctx) : 0;
        if (!is_in_question (&pack->outgoing.pieces.items[pack->next]))
            pack->next++;
        else if (is_window_full (self, pack))
            break;
        else if (wait_ns > 0) {
            wake_after (ctx, pack, wait_ns);
            break;
        } else if (send_chunk (self, ctx, pack, error))
            return -1;
    }
    return 0;
}

static bool may_read (const pack_t *pack)
{
    return !outgoing_is_read (&pack->outgoing) &&
           pack->outgoing.pieces.count - pack->next < READ_AHEAD;
}

static int list_files (task_files_t *self, context_t *ctx, pack_t *pack, nexus_error_t *error)
{
    if (pack->listed || !outgoing_is_read (&pack->outgoing))
        return 0;
    pack->listed = true;
    return is_checkpoint (pack) ? pack_list_checkpoint (pack, context_wall_ms (ctx), error)
                                : pack_list_outputs (self, pack, context_wall_ms (ctx), error);
}

/*  Lets the next bundle of the queue have its turn. */
static void give_turn (task_files_t *self, context_t *ctx)
{
    pack_t *pack = self->packs.items[0];
    interrupt (ctx, pack);
    array_remove (&self->packs, 0);
    *array_add (&self->packs) = pack;
    begin_next (self, ctx);
}

/*  Returns true if the turn of the first bundle is over. A rank that waits for its last checkpoint has
    a time limit. */
static bool must_give_turn (const task_files_t *self, const context_t *ctx)
{
    const pack_t *pack = self->packs.items[0];
    return self->packs.count > 1 && !pack->order->ended &&
           context_now (ctx) - pack->turn_ns > TURN_NS;
}

/*  Does what is possible now. With reads, that includes a step of reading. */
static void go_on (task_files_t *self, context_t *ctx, bool reads)
{
    pack_t *pack = self->packs.items[0];
    const outgoing_t *outgoing = &pack->outgoing;
    nexus_error_t error;
    bool stale = is_checkpoint (pack) && context_now (ctx) - pack->found_ns > FIND_NS;
    if ((stale || must_give_turn (self, ctx)) && pack->open.count)
        return;
    if (must_give_turn (self, ctx)) {
        give_turn (self, ctx);
        return;
    }
    if (stale)
        doubt_stored (ctx, pack);
    if (reads && may_read (pack) && outgoing_read_more (&pack->outgoing, self->data, &error)) {
        refuse (self, ctx, &error);
        return;
    }
    int rc = list_files (self, ctx, pack, &error);
    if (!rc && pack->changed) {
        find_more (ctx, pack);
        rc = send_more (self, ctx, pack, &error);
    }
    if (rc)
        refuse (self, ctx, &error);
    else if (!pack->changed)
        finish (self, ctx);
    else if (may_read (pack))
        wake_after (ctx, pack, 0);
    else if (pack->listed && pack->next == outgoing->pieces.count && !pack->open.count)
        record_run (ctx, pack);
}

static void begin_sending (task_files_t *self, context_t *ctx)
{
    pack_t *pack = self->packs.items[0];
    pack->stage = PACK_SENDING;
    pack->admitted = true;
    pack->open.count = pack->found = pack->next = 0;
    pack->found_ns = pack->found_ns ? pack->found_ns : context_now (ctx);
    go_on (self, ctx, true);
}

void pack_pace (task_files_t *self, context_t *ctx)
{
    pack_t *pack = self->packs.count ? self->packs.items[0] : NULL;
    if (!pack || !pack->wake)
        return;
    pack->wake = 0;
    if (pack->stage == PACK_SENDING && !pack->pause)
        go_on (self, ctx, true);
}

/*  ---- room for outputs ---------------------------------------------------------------------- */

static int compare_rooms (const void *a, const void *b)
{
    uint64_t x = *(const uint64_t *)a, y = *(const uint64_t *)b;
    return (x < y) - (x > y);
}

/*  Returns what other outputs of this worker will take of the room. */
static uint64_t count_promised (const task_files_t *self)
{
    uint64_t bytes = 0;
    for (size_t i = 1; !self->packs.items[0]->admitted && i < self->packs.count; i++) {
        const pack_t *other = self->packs.items[i];
        if (other->admitted && !is_checkpoint (other))
            bytes += outgoing_count_travelling (&other->outgoing) -
                     outgoing_count_stored (&other->outgoing);
    }
    return bytes;
}

/*  Takes a master's answer; chunks is NULL if it has failed. Goes on when a majority has room for all
    outputs, or all masters have answered. */
static void take_room (task_files_t *self, context_t *ctx, const question_t *question,
                       const file_chunks_t *chunks, const nexus_error_t *error)
{
    pack_t *pack = self->packs.items[0];
    size_t majority = pack->rooms_asked / 2 + 1;
    if (chunks) {
        /*  The quickest master gets the chunks. After a failure, they are tried in turn. */
        if (!pack->rooms.count && !pack->choice)
            pack->master = question->master;
        *array_add (&pack->rooms) = chunks->room < 0 ? UINT64_MAX : (uint64_t)chunks->room;
        qsort (pack->rooms.items, pack->rooms.count, sizeof (uint64_t), compare_rooms);
    }
    if (!pack->rooms.count && !pack->open.count)
        retry (self, ctx, error);
    if (!pack->rooms.count || (pack->rooms.count < majority && pack->open.count))
        return;
    size_t count = pack->rooms.count < majority ? pack->rooms.count : majority;
    uint64_t room = pack->rooms.items[count - 1], promised = count_promised (self);
    room = room > promised ? room - promised : 0;
    if (pack_count_need (pack) > room) {
        if (pack->open.count)
            return;
        pack_keep_excess (pack, room);
    }
    begin_sending (self, ctx);
}

/*  Begins to talk to the masters, or does it again. They tell what they have received. */
static void resume (task_files_t *self, context_t *ctx)
{
    static const nexus_error_t unconnected = {NEXUS_UNAVAILABLE, "no master is connected"};
    pack_t *pack = self->packs.items[0];
    size_t count = self->fetcher.masters.count;
    if (!count) {
        retry (self, ctx, &unconnected);
        return;
    }
    pack->master = self->fetcher.masters.items[pack->choice % count];
    if (is_checkpoint (pack)) {
        begin_sending (self, ctx);
        return;
    }
    pack->stage = PACK_MEASURING;
    pack->rooms.count = 0;
    pack->rooms_asked = count;
    for (size_t i = 0; i < count; i++)
        ask (ctx, pack, &self->fetcher.masters.items[i], &file_chunks_find_record,
             &(file_chunks_find_t){.names.size = 0});
}

/*  ---- replies ------------------------------------------------------------------------------- */

/*  Returns true if the masters have refused outputs so often that these should stay here. */
static bool is_hopeless (const task_files_t *self, pack_t *pack, const question_t *question,
                         nexus_code_t code)
{
    if (code == NEXUS_EXHAUSTED)
        return true;
    if (question->kind == &run_files_record && code != NEXUS_UNAVAILABLE)
        return code == NEXUS_INVALID;
    /*  An older master does not record a run without a list, and says that it lacks the list. */
    if (code == NEXUS_DEADLINE || (question->kind != &file_chunk_put_record && !pack->all_kept))
        return false;
    return ++pack->refusals >=
           (code == NEXUS_UNAVAILABLE ? REFUSALS_MAX : self->fetcher.masters.count);
}

static void take_failure (task_files_t *self, context_t *ctx, const question_t *question,
                          const nexus_error_t *error)
{
    pack_t *pack = self->packs.items[0];
    bool passing = error->code == NEXUS_UNAVAILABLE || error->code == NEXUS_DEADLINE;
    if (!is_checkpoint (pack) && is_hopeless (self, pack, question, error->code)) {
        const source_t *refused = question->kind == &file_chunk_put_record
                                      ? pack->outgoing.pieces.items[question->first].source
                                      : NULL;
        passing = pack_keep_refused (pack, refused, error->text);
        pack->refusals = pack->failures = 0;
        doubt_stored (ctx, pack); /* the chunks of a refused upload give way to others */
    } else if (!is_checkpoint (pack) && question->kind == &file_chunk_put_record)
        passing = true;
    else if (question->kind == &run_files_record) {
        doubt_stored (ctx, pack);
        pack->outgoing.careful = true;
    }
    (passing ? retry : refuse) (self, ctx, error);
}

/*  Counts the time of a chunk that is stored now. Chunks travel side by side, and no time counts
    twice. */
static void count_group_time (pack_t *pack, const question_t *question, int64_t now_ns)
{
    const source_t *source = pack->outgoing.pieces.items[question->first].source;
    int64_t since_ns = question->asked_ns > pack->stored_ns ? question->asked_ns : pack->stored_ns;
    if (source && group_files_contain (source->entry->path))
        pack->group_ns += now_ns - since_ns;
    pack->stored_ns = now_ns;
}

static void take_success (task_files_t *self, context_t *ctx, const question_t *question,
                          const file_chunks_t *chunks)
{
    pack_t *pack = self->packs.items[0];
    if (question->kind == &run_files_record) {
        if (is_checkpoint (pack))
            pack_remember (pack, context_wall_ms (ctx), NULL);
        finish (self, ctx);
        return;
    }
    if (question->kind == &file_chunks_find_record)
        take_missing (pack, question, chunks);
    else {
        for (size_t i = question->first; i < question->end; i++)
            pack->outgoing.pieces.items[i].stored = true;
        if (pack->outgoing.pieces.items[question->first].size == CHUNK_BYTES_MAX)
            window_note (&pack->window, context_now (ctx) - question->asked_ns);
        count_group_time (pack, question, context_now (ctx));
        pack->failures = pack->refusals = 0;
    }
    go_on (self, ctx, false);
}

bool pack_take_reply (task_files_t *self, context_t *ctx, const message_t *reply)
{
    pack_t *pack = self->packs.count ? self->packs.items[0] : NULL;
    size_t i = 0;
    while (pack && i < pack->open.count && pack->open.items[i].correlation != reply->correlation)
        i++;
    if (!pack || i == pack->open.count)
        return false;
    const question_t question = pack->open.items[i];
    const failure_t *failure = message_body (reply, failure);
    const file_chunks_t *chunks = message_body (reply, file_chunks);
    nexus_error_t error = {NEXUS_UNAVAILABLE, "a master has sent a wrong answer"};
    array_remove (&pack->open, i);
    pack->answer_ms = NS_TO_MS (context_now (ctx) - question.asked_ns);
    if (failure)
        nexus_error_set (&error, (nexus_code_t)failure->code, "%s", failure->text);
    if (pack->stage == PACK_MEASURING)
        take_room (self, ctx, &question, chunks, &error);
    else if (failure || (question.kind == &file_chunks_find_record && !chunks))
        take_failure (self, ctx, &question, &error);
    else
        take_success (self, ctx, &question, chunks);
    return true;
}

/*  ---- the queue ----------------------------------------------------------------------------- */

static int choose_files (task_files_t *self, context_t *ctx, pack_t *pack, nexus_error_t *error)
{
    int rc = is_checkpoint (pack)
                 ? pack_choose_checkpoint (self, pack, context_wall_ms (ctx), error)
                 : pack_choose_outputs (self, pack, error);
    pack->result.left_out = listing_name_left_out (&pack->entries, &pack->arena);
    if (!rc)
        pack->stage = PACK_MEASURING;
    return rc;
}

/*  Gives the first bundle of the queue its turn, unless it has it. */
static void begin_next (task_files_t *self, context_t *ctx)
{
    nexus_error_t error = {.code = NEXUS_OK};
    if (!self->packs.count || self->packs.items[0]->turn_ns)
        return;
    pack_t *pack = self->packs.items[0];
    pack->turn_ns = context_now (ctx) | 1;
    if (pack->stage == PACK_WAITING && choose_files (self, ctx, pack, &error))
        refuse (self, ctx, &error);
    else if (!pack->changed)
        finish (self, ctx);
    else
        resume (self, ctx);
}

/*  Lets the urgent request at the end of the queue go before the others. */
static void go_first (task_files_t *self, context_t *ctx)
{
    static const nexus_error_t later = {NEXUS_UNAVAILABLE, "other files are sent first"};
    pack_t **packs = self->packs.items, *urgent = packs[self->packs.count - 1];
    packs[self->packs.count - 1] = packs[1];
    packs[1] = urgent;
    if (!is_urgent (packs[0]))
        refuse (self, ctx, &later);
}

void pack_take (task_files_t *self, context_t *ctx, const message_t *message)
{
    const bundle_pack_t *request = message->body;
    if (request->ended) /* an earlier look must not be recorded after this one */
        pack_cancel_copies (self, ctx, request->job_id, request->rank);
    pack_t *pack = memory_new (sizeof (*pack));
    pack->request = message_retain ((message_t *)message);
    pack->order = request;
    pack->taken_ns = context_now (ctx);
    arena_init (&pack->arena, 0, NULL, 0);
    pack->outgoing = (outgoing_t){
        .dir = task_files_path (self->tasks, request->job_id, request->rank, &pack->arena),
        .arena = &pack->arena,
        .checkpoint = is_checkpoint (pack)};
    pack->name = strrchr (pack->outgoing.dir, '/') + 1;
    *array_add (&self->packs) = pack;
    if (request->resumes && !kept_files_can_resume (&self->kept, pack->name, request->attempt)) {
        context_reply_failure (ctx, message, NEXUS_CORRUPT,
                               "the machine was restarted before the outputs were on its disk");
        end_pack (self, ctx, self->packs.count - 1);
        return;
    }
    if (!is_checkpoint (pack) && !request->resumes)
        kept_files_begin_sending (&self->kept, pack->name, request->attempt, false);
    if (self->packs.count > 1 && is_urgent (pack))
        go_first (self, ctx);
    begin_next (self, ctx);
}

void pack_cancel_copies (task_files_t *self, context_t *ctx, const char *job_id, uint64_t rank)
{
    for (size_t i = self->packs.count; i-- > 0;) {
        const message_t *message = self->packs.items[i]->request;
        const bundle_pack_t *request = message->body;
        if (!request->checkpoints || request->rank != rank || strcmp (request->job_id, job_id))
            continue;
        context_reply_failure (ctx, message, NEXUS_UNAVAILABLE, "the rank has ended");
        end_pack (self, ctx, i);
    }
    begin_next (self, ctx);
}

void pack_take_peer (task_files_t *self, context_t *ctx, const peer_event_t *event)
{
    static const nexus_error_t lost = {NEXUS_UNAVAILABLE, "the connection to a master was lost"};
    pack_t *pack = self->packs.count ? self->packs.items[0] : NULL;
    size_t i = find_older (self, &event->node);
    if (i < self->older_masters.count)
        array_remove (&self->older_masters, i);
    if (event->up && !event->channels)
        *array_add (&self->older_masters) = event->node;
    if (pack && pack->pause && event->up) {
        context_cancel (ctx, pack->pause);
        pack->pause = context_after (ctx, MS_TO_NS (PAUSE_MS), TIMER_PACK);
    }
    if (!pack || pack->pause)
        return;
    bool affected = record_key_equal (&pack->master, &event->node);
    for (i = 0; i < pack->open.count; i++)
        affected |= record_key_equal (&pack->open.items[i].master, &event->node);
    if (affected)
        retry (self, ctx, &lost);
}

void pack_timer (task_files_t *self, context_t *ctx)
{
    if (!self->packs.count)
        return;
    self->packs.items[0]->pause = 0;
    if (must_give_turn (self, ctx))
        give_turn (self, ctx);
    else
        resume (self, ctx);
}

static void report_progress (context_t *ctx, pack_t *pack)
{
    const outgoing_t *outgoing = &pack->outgoing;
    uint64_t all = 0, travel = outgoing_count_travelling (outgoing);
    uint64_t stored = outgoing_count_stored (outgoing);
    for (size_t i = 0; i < outgoing->files.count; i++)
        all += outgoing->files.items[i].entry->size;
    /*  A rank that runs does not wait for its copies. Only a large one is worth a report. */
    if (!is_urgent (pack) && (pack->failures || travel - stored < REPORTED_BYTES))
        return;
    bool reads = !pack->failures && !outgoing_is_read (outgoing) && stored == travel;
    const char *doing = pack->failures         ? PACK_WAITS
                        : is_checkpoint (pack) ? "copies its checkpoint"
                        : reads                ? "reads its outputs"
                                               : "sends its outputs";
    progress_report (&pack->progress, ctx, pack->request, doing,
                     reads ? outgoing->read_bytes : stored, reads ? all : travel);
}

void pack_poll (task_files_t *self, context_t *ctx)
{
    for (size_t i = 0; i < self->packs.count; i++) {
        pack_t *pack = self->packs.items[i];
        if (pack->stage == PACK_WAITING)
            continue;
        report_progress (ctx, pack);
        if (is_checkpoint (pack) || pack->flushed || context_now (ctx) - pack->taken_ns < FLUSH_NS)
            continue;
        pack->flushed = true;
        if (!outgoing_flush (&pack->outgoing, false))
            kept_files_begin_sending (&self->kept, pack->name, pack->order->attempt, true);
    }
}

void pack_stop (task_files_t *self, context_t *ctx)
{
    while (self->packs.count)
        end_pack (self, ctx, 0);
    array_free (&self->packs);
    array_free (&self->older_masters);
}
