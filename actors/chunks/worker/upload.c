/*  upload - sends files of a working directory to the masters as a bundle, and records its name */
#include "actors/chunks/worker/upload.h"

#include "actors/chunks/worker/listing.h"
#include "actors/protocol/messages/kept.h"

enum {
    ANSWER_MS = 30000,
    ANSWER_MS_MAX = 120000,
    PAUSE_MS = 500,
    PAUSE_MS_MAX = 30000,
    PACE_MS = 20,     /* what a late timer may make up for */
    READ_AHEAD = 256, /* chunks that are named and not sent yet: the page cache should have them */
    HELD_MS = 50,
    RATE_BYTES = 64 << 20, /* over which the rate of the uplink is measured */
    REPORTED_BYTES = 16 << 20,
    SLOW_RATE = 4 << 20 /* bytes a second; a faster uplink needs under 0.1 s for a chunk */
};

/*  ---- life ---------------------------------------------------------------------------------- */

void *upload_new (size_t size, const upload_policy_t *policy, workspace_t *space,
                  const message_t *request)
{
    upload_t *self = memory_new (size);
    *self = (upload_t){.policy = policy,
                       .space = space,
                       .request = message_retain ((message_t *)request),
                       .order = request->body,
                       .outgoing.arena = &self->arena};
    arena_init (&self->arena, 0, NULL, 0);
    self->outgoing.dir =
        workspace_path (space->tasks, self->order->job_id, self->order->rank, &self->arena);
    self->name = strrchr (self->outgoing.dir, '/') + 1;
    return self;
}

void upload_destroy (upload_t **self_p, context_t *ctx)
{
    upload_t *self = *self_p;
    if (self->policy->release)
        self->policy->release (self, ctx);
    context_cancel (ctx, self->timer);
    message_release (&self->request);
    outgoing_close (&self->outgoing);
    array_free (&self->entries);
    array_free (&self->open);
    array_free (&self->rooms);
    arena_reset (&self->arena);
    free (self);
    *self_p = NULL;
}

/*  Changes the state. The requests and the timer of the former one are forgotten. */
static void enter (upload_t *self, context_t *ctx, upload_state_t state)
{
    context_cancel (ctx, self->timer);
    self->timer = self->open.count = 0;
    self->state = state;
}

void upload_interrupt (upload_t *self, context_t *ctx)
{
    enter (self, ctx, UPLOAD_WAITING);
}

void upload_end (upload_t *self, context_t *ctx, const nexus_error_t *error)
{
    nexus_error_t told = error ? *error : (nexus_error_t){.code = NEXUS_OK};
    self->policy->end (self, context_wall_ms (ctx), error ? &told : NULL);
    if (self->begins_again) {
        outgoing_close (&self->outgoing);
        self->begins_again = self->listed = false;
        self->result = (bundle_packed_t){0};
        self->found_ns = 0;
        enter (self, ctx, UPLOAD_NEW);
        return;
    }
    if (error)
        context_reply_failure (ctx, self->request, told.code, "%s", told.text);
    else
        context_reply (ctx, self->request, &bundle_packed_record, &self->result);
    enter (self, ctx, UPLOAD_DONE);
}

static void wake_after (upload_t *self, context_t *ctx, int64_t delay_ns)
{
    if (!self->timer)
        self->timer = context_after (ctx, delay_ns, TIMER_UPLOAD);
}

/*  ---- requests to masters ------------------------------------------------------------------- */

/*  Sends a request. On a slow uplink, the time for an answer follows that of the last one: a training
    may leave only a fifth of the rate at any moment. */
static upload_question_t *ask (upload_t *self, context_t *ctx, const record_key_t *master,
                               const record_t *kind, const void *body)
{
    address_t to = address_remote (master, self->policy->actor, 0);
    int64_t timeout_ms = ANSWER_MS + 5 * self->answer_ms;
    upload_question_t *question = array_add (&self->open);
    *question = (upload_question_t){.kind = kind, .master = *master, .asked_ns = context_now (ctx)};
    question->correlation = context_request (
        ctx, &to, kind, body, timeout_ms < ANSWER_MS_MAX ? timeout_ms : ANSWER_MS_MAX);
    return question;
}

/*  Tries again with another master after a pause. */
static void retry (upload_t *self, context_t *ctx, const nexus_error_t *reason)
{
    if (self->request->deadline_ns && context_now (ctx) > self->request->deadline_ns) {
        upload_end (self, ctx, reason);
        return;
    }
    int64_t pause_ms = (int64_t)PAUSE_MS << (self->failures < 6 ? self->failures : 6);
    self->window = (window_t){0};
    self->failures++;
    self->choice++;
    enter (self, ctx, UPLOAD_PAUSED);
    wake_after (self, ctx, MS_TO_NS (pause_ms < PAUSE_MS_MAX ? pause_ms : PAUSE_MS_MAX));
}

/*  Forgets which chunks the masters have, so that they are asked again. */
static void doubt_stored (upload_t *self, context_t *ctx)
{
    for (size_t i = 0; i < self->outgoing.pieces.count; i++)
        self->outgoing.pieces.items[i].stored = false;
    self->found = self->next = 0;
    self->found_ns = context_now (ctx) | 1;
}

static bool is_in_question (const piece_t *piece)
{
    return !piece->stored && piece_travels (piece);
}

/*  Asks which of the next chunks the masters lack, unless such a question is open. */
static void find_more (upload_t *self, context_t *ctx)
{
    const piece_t *pieces = self->outgoing.pieces.items;
    ARRAY (record_key_t) names = {0};
    size_t end = self->found;
    for (size_t i = 0; i < self->open.count; i++)
        if (self->open.items[i].kind == &file_chunks_find_record)
            return;
    for (; end < self->outgoing.pieces.count && names.count < FIND_NAMES_MAX; end++)
        if (is_in_question (&pieces[end]))
            *array_add (&names) = pieces[end].name;
    if (!names.count) {
        self->found = end;
        return;
    }
    file_chunks_find_t find = {.names = {names.items->bytes, names.count * sizeof (record_key_t)}};
    upload_question_t *question = ask (self, ctx, &self->master, &file_chunks_find_record, &find);
    question->first = self->found;
    question->end = end;
    array_free (&names);
}

static void record_run (upload_t *self, context_t *ctx)
{
    run_files_t *run = &self->run;
    if (self->policy->only_chunks) {
        upload_end (self, ctx, NULL);
        return;
    }
    run->job_id = self->order->job_id;
    run->rank = self->order->rank;
    run->attempt = self->order->attempt;
    run->bundle = self->result.bundle;
    run->bytes = self->result.bytes;
    run->left_out = self->result.left_out;
    enter (self, ctx, UPLOAD_RECORDING);
    ask (self, ctx, &self->master, &run_files_record, run);
}

/*  ---- sending ------------------------------------------------------------------------------- */

/*  A file may be filled with zeros up to a whole chunk in many places, and a slow uplink needs seconds for them.
    They travel if no rank waits, because only whole chunks measure the uplink. */
static void trim_zeros (const upload_t *self, file_chunk_put_t *put)
{
    const uint64_t rate = workspace_find_rate (self->space);
    size_t size = put->data.size;
    if (!self->urgent || !rate || rate > SLOW_RATE || size < CHUNK_BYTES_MAX)
        return;
    while (size > 1 && !put->data.data[size - 1])
        size--;
    put->is_padded = size < CHUNK_BYTES_MAX - CHUNK_BYTES_MAX / 16;
    put->data.size = put->is_padded ? size : put->data.size;
}

static int send_chunk (upload_t *self, context_t *ctx, nexus_error_t *error)
{
    const piece_t *piece = &self->outgoing.pieces.items[self->next];
    int64_t earliest_ns = context_now (ctx) - MS_TO_NS (PACE_MS);
    if (outgoing_load (&self->outgoing, piece, self->space->data, error))
        return -1;
    const uint64_t passed = (uint64_t)self->next * CHUNK_BYTES_MAX;
    file_chunk_put_t put = {.data = {self->space->data, piece->size},
                            .total = self->total,
                            .left = self->total > passed ? self->total - passed : 0};
    trim_zeros (self, &put);
    upload_question_t *question = ask (self, ctx, &self->master, &file_chunk_put_record, &put);
    question->is_padded = put.is_padded;
    question->first = self->next;
    /*  The zeros of a sparse file travel once. */
    while (++self->next < self->found &&
           record_key_equal (&self->outgoing.pieces.items[self->next].name, &piece->name))
        continue;
    question->end = self->next;
    if (self->bytes_per_second)
        self->next_ns = (self->next_ns > earliest_ns ? self->next_ns : earliest_ns) +
                        piece->size * INT64_C (1000000000) / self->bytes_per_second;
    return 0;
}

/*  Returns true if no further chunk may be on its way. The window counts whole chunks, so many small
    files travel at once. */
static bool is_window_full (const upload_t *self)
{
    size_t bytes = 0;
    for (size_t i = 0; i < self->open.count; i++)
        if (self->open.items[i].kind == &file_chunk_put_record)
            bytes += self->outgoing.pieces.items[self->open.items[i].first].size;
    /*  One request is left for the next question. */
    return self->open.count >= WINDOW_MAX - 1 ||
           bytes + CHUNK_BYTES_MAX > window_size (&self->window) * CHUNK_BYTES_MAX;
}

/*  Sends the next missing chunks. */
static int send_more (upload_t *self, context_t *ctx, nexus_error_t *error)
{
    while (self->next < self->found) {
        int64_t wait_ns = self->next_ns - context_now (ctx);
        if (!is_in_question (&self->outgoing.pieces.items[self->next]))
            self->next++;
        else if (is_window_full (self))
            break;
        else if (wait_ns > 0) {
            wake_after (self, ctx, wait_ns);
            break;
        } else if (send_chunk (self, ctx, error))
            return -1;
    }
    return 0;
}

static bool may_read (const upload_t *self)
{
    return !outgoing_is_read (&self->outgoing) &&
           self->outgoing.pieces.count - self->next < READ_AHEAD;
}

/*  Reads, lists, asks and sends as far as possible. Returns as the policy's list does. */
static int work (upload_t *self, context_t *ctx, bool reads, nexus_error_t *error)
{
    if (reads && may_read (self) && outgoing_read_more (&self->outgoing, self->space->data, error))
        return -1;
    if (!self->listed && outgoing_is_read (&self->outgoing)) {
        self->listed = true;
        int rc = self->policy->list (self, context_wall_ms (ctx), error);
        if (rc <= 0)
            return rc;
    }
    find_more (self, ctx);
    return send_more (self, ctx, error) ? -1 : 1;
}

/*  Does what is possible now. With reads, that includes a step of reading. */
static void go_on (upload_t *self, context_t *ctx, bool reads)
{
    nexus_error_t error;
    int64_t refresh_ns = MS_TO_NS (self->policy->refresh_ms);
    bool stale = !self->found_ns || (refresh_ns && context_now (ctx) - self->found_ns > refresh_ns);
    if ((stale || self->yields) && self->open.count)
        return;
    if (self->yields) {
        enter (self, ctx, UPLOAD_WAITING);
        return;
    }
    if (stale)
        doubt_stored (self, ctx);
    int rc = work (self, ctx, reads, &error);
    if (rc <= 0)
        upload_end (self, ctx, rc ? &error : NULL);
    else if (may_read (self))
        wake_after (self, ctx, 0);
    else if (self->listed && self->next == self->outgoing.pieces.count && !self->open.count)
        record_run (self, ctx);
}

static void begin_sending (upload_t *self, context_t *ctx)
{
    enter (self, ctx, UPLOAD_SENDING);
    self->found = self->next = 0;
    go_on (self, ctx, true);
}

/*  Begins to talk to the masters, or does it again. They tell what they have received. */
static void resume (upload_t *self, context_t *ctx)
{
    static const nexus_error_t unconnected = {NEXUS_UNAVAILABLE, "no master is connected"};
    const record_key_t *masters = self->space->fetcher.masters.items;
    size_t count = self->space->fetcher.masters.count;
    self->is_held = self->policy->is_ready && !self->policy->is_ready (self, ctx);
    if (self->is_held) {
        enter (self, ctx, UPLOAD_PAUSED);
        wake_after (self, ctx, MS_TO_NS (HELD_MS));
        return;
    }
    if (!count) {
        retry (self, ctx, &unconnected);
        return;
    }
    self->master = masters[self->choice % count];
    if (!self->policy->fit) {
        begin_sending (self, ctx);
        return;
    }
    enter (self, ctx, UPLOAD_MEASURING);
    self->rooms.count = 0;
    self->rooms_asked = count;
    for (size_t i = 0; i < count; i++)
        ask (self, ctx, &masters[i], &file_chunks_find_record,
             &(file_chunks_find_t){.names.size = 0});
}

void upload_begin (upload_t *self, context_t *ctx)
{
    nexus_error_t error;
    int rc = 1;
    if (self->state == UPLOAD_NEW) {
        rc = self->policy->choose (self, context_wall_ms (ctx), &error);
        self->result.left_out = listing_name_left_out (&self->entries, &self->arena);
        self->total = outgoing_count_travelling (&self->outgoing);
    }
    if (rc <= 0) {
        upload_end (self, ctx, rc ? &error : NULL);
        return;
    }
    enter (self, ctx, UPLOAD_WAITING);
    resume (self, ctx);
}

/*  ---- replies ------------------------------------------------------------------------------- */

static int compare_rooms (const void *a, const void *b)
{
    uint64_t x = *(const uint64_t *)a, y = *(const uint64_t *)b;
    return (x < y) - (x > y);
}

/*  Takes a master's answer; chunks is NULL if it has failed. Goes on when a majority has room for all
    files, or all masters have answered. */
static void take_room (upload_t *self, context_t *ctx, const upload_question_t *question,
                       const file_chunks_t *chunks, const nexus_error_t *error)
{
    size_t majority = self->rooms_asked / 2 + 1;
    if (chunks) {
        /*  The quickest master gets the chunks. After a failure, they are tried in turn. */
        if (!self->rooms.count && !self->choice)
            self->master = question->master;
        *array_add (&self->rooms) = chunks->room < 0 ? UINT64_MAX : (uint64_t)chunks->room;
        qsort (self->rooms.items, self->rooms.count, sizeof (uint64_t), compare_rooms);
    }
    if (!self->rooms.count && !self->open.count)
        retry (self, ctx, error);
    if (!self->rooms.count || (self->rooms.count < majority && self->open.count))
        return;
    size_t count = self->rooms.count < majority ? self->rooms.count : majority;
    uint64_t room = self->rooms.items[count - 1], promised = self->found_ns ? 0 : self->promised;
    if (self->policy->fit (self, room > promised ? room - promised : 0, !self->open.count))
        begin_sending (self, ctx);
}

static void take_failure (upload_t *self, context_t *ctx, const upload_question_t *question,
                          const nexus_error_t *error)
{
    const source_t *source = question->kind == &file_chunk_put_record
                                 ? self->outgoing.pieces.items[question->first].source
                                 : NULL;
    upload_verdict_t verdict = self->policy->judge
                                   ? self->policy->judge (self, question->kind, source, error)
                                   : UPLOAD_AS_USUAL;
    bool passing = error->code == NEXUS_UNAVAILABLE || error->code == NEXUS_DEADLINE;
    if (verdict == UPLOAD_BEGIN_AGAIN) {
        self->refusals = self->failures = 0;
        doubt_stored (self, ctx); /* the chunks of a refused upload give way to others */
    } else if (question->kind == &run_files_record) {
        doubt_stored (self, ctx);
        self->outgoing.careful = true;
    }
    if (verdict == UPLOAD_GIVE_UP || (verdict == UPLOAD_AS_USUAL && !passing))
        upload_end (self, ctx, error);
    else
        retry (self, ctx, error);
}

/*  The answer names the missing chunks in the order of the question. */
static void take_missing (upload_t *self, context_t *ctx, const upload_question_t *question,
                          const file_chunks_t *chunks)
{
    const record_key_t *names = (const void *)chunks->names.data;
    size_t count = chunks->names.size / sizeof (record_key_t), k = 0;
    for (size_t i = question->first; i < question->end; i++) {
        piece_t *piece = &self->outgoing.pieces.items[i];
        if (!is_in_question (piece))
            continue;
        bool missing = k < count && record_key_equal (&names[k], &piece->name);
        piece->stored = !missing;
        k += missing;
    }
    self->found = question->end;
    self->failures = count ? self->failures : 0;
    go_on (self, ctx, false);
}

static void note_rate (workspace_t *space, int64_t sent_ns)
{
    if (space->sent_bytes > RATE_BYTES) {
        space->sent_bytes /= 2;
        space->sent_ns /= 2;
    }
    space->sent_bytes += CHUNK_BYTES_MAX;
    space->sent_ns += sent_ns;
}

static void take_stored (upload_t *self, context_t *ctx, const upload_question_t *question)
{
    piece_t *pieces = self->outgoing.pieces.items, *piece = &pieces[question->first];
    int64_t now_ns = context_now (ctx);
    for (size_t i = question->first; i < question->end; i++)
        pieces[i].stored = true;
    /*  Chunks travel side by side, and no time counts twice. */
    const int64_t sent_ns =
        now_ns - (question->asked_ns > self->stored_ns ? question->asked_ns : self->stored_ns);
    if (piece->size == CHUNK_BYTES_MAX && !question->is_padded) {
        window_note (&self->window, now_ns - question->asked_ns);
        note_rate (self->space, sent_ns);
    }
    if (piece->source)
        piece->source->sent_ns += sent_ns;
    self->stored_ns = now_ns;
    self->failures = self->refusals = 0;
    go_on (self, ctx, false);
}

void upload_take_reply (upload_t *self, context_t *ctx, const message_t *reply)
{
    size_t i = 0;
    while (i < self->open.count && self->open.items[i].correlation != reply->correlation)
        i++;
    if (i == self->open.count)
        return;
    const upload_question_t question = self->open.items[i];
    const failure_t *failure = message_body (reply, failure);
    const file_chunks_t *chunks = message_body (reply, file_chunks);
    nexus_error_t error = {NEXUS_UNAVAILABLE, "a master has sent a wrong answer"};
    array_remove (&self->open, i);
    self->answer_ms = NS_TO_MS (context_now (ctx) - question.asked_ns);
    if (failure)
        nexus_error_set (&error, (nexus_code_t)failure->code, "%s", failure->text);
    if (self->state == UPLOAD_MEASURING)
        take_room (self, ctx, &question, chunks, &error);
    else if (failure || (question.kind == &file_chunks_find_record && !chunks))
        take_failure (self, ctx, &question, &error);
    else if (question.kind == &file_chunks_find_record)
        take_missing (self, ctx, &question, chunks);
    else if (question.kind == &file_chunk_put_record)
        take_stored (self, ctx, &question);
    else
        upload_end (self, ctx, NULL);
}

/*  ---- other events -------------------------------------------------------------------------- */

void upload_take_peer (upload_t *self, context_t *ctx, const record_key_t *master, bool up)
{
    static const nexus_error_t lost = {NEXUS_UNAVAILABLE, "the connection to a master was lost"};
    bool affected = record_key_equal (&self->master, master);
    for (size_t i = 0; i < self->open.count; i++)
        affected |= record_key_equal (&self->open.items[i].master, master);
    if (self->state == UPLOAD_PAUSED && up) {
        enter (self, ctx, UPLOAD_PAUSED);
        wake_after (self, ctx, MS_TO_NS (PAUSE_MS));
    } else if (self->state != UPLOAD_PAUSED && affected)
        retry (self, ctx, &lost);
}

void upload_timer (upload_t *self, context_t *ctx)
{
    self->timer = 0;
    if (self->state == UPLOAD_SENDING)
        go_on (self, ctx, true);
    else if (self->yields || self->is_held)
        enter (self, ctx, UPLOAD_WAITING);
    else
        resume (self, ctx);
}

void upload_poll (upload_t *self, context_t *ctx)
{
    const outgoing_t *outgoing = &self->outgoing;
    uint64_t all = 0, travel = outgoing_count_travelling (outgoing);
    uint64_t stored = self->is_held ? self->helped_bytes : outgoing_count_stored (outgoing);
    if (self->state == UPLOAD_NEW || self->policy->only_chunks)
        return;
    if (self->policy->poll)
        self->policy->poll (self, context_now (ctx));
    /*  If no rank waits, only a large upload is worth a report. */
    if (!self->urgent && (self->failures || travel - stored < REPORTED_BYTES))
        return;
    for (size_t i = 0; i < outgoing->files.count; i++)
        all += outgoing->files.items[i].entry->size;
    bool reads = !self->failures && !outgoing_is_read (outgoing) && stored == travel;
    const char *doing = reads ? self->policy->reading : self->policy->sending;
    progress_report (&self->progress, ctx, self->request, self->failures ? PACK_WAITS : doing,
                     reads ? outgoing->read_bytes : stored, reads ? all : travel + self->later_bytes);
}

const char *upload_check (const upload_t *self)
{
    upload_state_t state = self->state;
    bool rests = state == UPLOAD_NEW || state == UPLOAD_WAITING || state == UPLOAD_DONE;
    bool sends = state == UPLOAD_SENDING;
    if (rests == (self->open.count || self->timer))
        return "it has no request or timer although it has the turn, or the reverse";
    if (!sends && self->timer && (state != UPLOAD_PAUSED || self->open.count))
        return "it has a timer without a use";
    if (sends && (self->next > self->found || self->found > self->outgoing.pieces.count))
        return "it sends a chunk before it has asked for it, or asks before it has read it";
    if (sends && self->open.count > WINDOW_MAX)
        return "it has more requests than the window";
    if (self->listed && !outgoing_is_read (&self->outgoing))
        return "it has listed files that are not read";
    if (state == UPLOAD_RECORDING && (!self->listed || self->next < self->outgoing.pieces.count))
        return "it records a bundle that is not sent";
    return NULL;
}
