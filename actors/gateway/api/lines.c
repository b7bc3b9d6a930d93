/*  lines - the operation that reads the output of all ranks as lines, in the order of time

    Each worker returns the oldest lines of its ranks. This master merges them. If a worker has more
    lines than it returned, later lines of other workers wait for the next call. So nothing is
    stored between two calls: the caller returns X-Nexus-Next, which contains the position in the
    output of each rank.
*/
#include "actors/gateway/api/handlers.h"
#include "actors/protocol/rules/failures.h"

#include <inttypes.h>
#include <sodium.h>
#include <stdio.h>
#include <time.h>

enum {
    ANSWER_MS = 6000,  /* for a worker to answer */
    SHARE_MIN = 16384, /* bytes that a worker may return at least */
    PREFIX_MAX = 80,   /* "RANK.ATTEMPT TIME " */
    POSITION_MAX = 20  /* bytes of an encoded position */
};

/*  A rank, and the run that is read. */
typedef struct {
    const task_t *task;
    const task_run_t *run; /* NULL: none has started */
    log_position_t position;
    size_t source; /* of the run's worker, from 1 */
    bool copy;     /* the worker is gone: this master's copy is read */
    bool unheard;  /* the worker has not reported here yet: it is gone only if it does not answer */
} rank_t;

/*  A worker that has output of the job. */
typedef struct {
    record_key_t key;
    const char *name;
    size_t ranks;
    const log_lines_t *answer; /* NULL: it did not answer */
    size_t taken;              /* lines of the answer */
} source_t;

typedef struct {
    job_t job;
    uint64_t index; /* the ledger's when the job was read */
    rank_t *ranks;
    size_t rank_count;
    source_t *sources;
    size_t source_count;
    const char *missing; /* the first reason why output can't be read */
    size_t missing_count;
    bool waited;
    bool skips_copy; /* a follower asks the workers, not this master's copy */
    time_t second; /* the last one that was written as text */
    char second_text[32];
} reading_t;

/*  ---- positions in the output ------------------------------------------------------ */

static size_t put_number (uint8_t *out, uint64_t number)
{
    size_t size = 0;
    for (; number > 127; number >>= 7)
        out[size++] = (uint8_t)(number | 128);
    out[size++] = (uint8_t)number;
    return size;
}

static uint64_t get_number (const uint8_t **at, const uint8_t *end)
{
    uint64_t number = 0;
    for (unsigned shift = 0; *at < end && shift < 64; shift += 7) {
        uint8_t byte = *(*at)++;
        number |= (uint64_t)(byte & 127) << shift;
        if (byte < 128)
            break;
    }
    return number;
}

/*  Writes the positions as text. For each rank: the offset + 1, or 0 if its output was not begun;
    then a bit that says whether the attempt follows, because it is not 0. */
static const char *encode_positions (call_t *call, const reading_t *self)
{
    uint8_t *bytes = arena_alloc (&call->arena, self->rank_count * POSITION_MAX + 1);
    size_t size = 0;
    for (size_t i = 0; bytes && i < self->rank_count; i++) {
        const log_position_t *position = &self->ranks[i].position;
        uint64_t offset = position->begun ? position->offset + 1 : 0;
        size += put_number (bytes + size, offset << 1 | (position->attempt != 0));
        if (position->attempt)
            size += put_number (bytes + size, position->attempt);
    }
    size_t text_size = sodium_base64_encoded_len (size, sodium_base64_VARIANT_URLSAFE_NO_PADDING);
    char *text = arena_alloc (&call->arena, text_size);
    if (!bytes || !text)
        return "";
    return sodium_bin2base64 (text, text_size, bytes, size,
                              sodium_base64_VARIANT_URLSAFE_NO_PADDING);
}

static int decode_positions (call_t *call, reading_t *self, const char *text)
{
    uint8_t *bytes = arena_alloc (&call->arena, strlen (text) + 1);
    size_t size = 0;
    if (!bytes || sodium_base642bin (bytes, strlen (text), text, strlen (text), NULL, &size, NULL,
                                     sodium_base64_VARIANT_URLSAFE_NO_PADDING))
        size = 0;
    const uint8_t *at = bytes, *end = bytes + size;
    for (size_t i = 0; size && i < self->rank_count; i++) {
        uint64_t offset = get_number (&at, end);
        log_position_t *position = &self->ranks[i].position;
        position->attempt = offset & 1 ? get_number (&at, end) : 0;
        position->begun = offset >> 1;
        position->offset = position->begun ? (offset >> 1) - 1 : 0;
    }
    if (size && at == end)
        return 0;
    return nexus_error_set (&call->error, NEXUS_INVALID,
                            "next: expected the X-Nexus-Next of an earlier answer for the same "
                            "ranks of this job");
}

/*  ---- which output is read --------------------------------------------------------- */

/*  Returns the first run from this attempt on that has started, or NULL. */
static const task_run_t *find_run (const task_t *task, uint64_t attempt)
{
    for (size_t i = 0; i < task->runs.count; i++)
        if (task->runs.items[i].attempt >= attempt && task_run_has_begun (&task->runs.items[i]))
            return &task->runs.items[i];
    return NULL;
}

/*  Returns the run with which reading begins, or NULL: the requested one, or the newest. */
static const task_run_t *find_first_run (const lines_query_t *query, const task_t *task)
{
    for (size_t i = task->runs.count; i-- > 0;)
        if (task_run_has_begun (&task->runs.items[i]) &&
            (query->attempt < 0 || (int64_t)task->runs.items[i].attempt == query->attempt))
            return &task->runs.items[i];
    return NULL;
}

static void add_missing (reading_t *self, const char *text)
{
    if (!self->missing_count++)
        self->missing = text;
}

/*  Ranks of an elastic job come and go. Their output is missed only if the query names the rank. */
static bool is_optional (const call_t *call, const task_t *task)
{
    const reading_t *self = call->state;
    return self->job.spec.gang.elastic && task->rank &&
           ((const lines_query_t *)call->input)->rank < 0;
}

static void explain_no_run (call_t *call, reading_t *self, const task_t *task)
{
    const lines_query_t *query = call->input;
    size_t runs = task->runs.count;
    const task_run_t *last = runs ? &task->runs.items[runs - 1] : NULL;
    if (is_optional (call, task))
        return;
    if (task->vacant && !last && self->job.epoch)
        add_missing (self, arena_printf (&call->arena,
                                         "rank %" PRIu64 " is vacant: it has never had a worker",
                                         task->rank));
    else if (query->attempt >= 0 && last)
        add_missing (self, arena_printf (&call->arena, "rank %" PRIu64 " has no run %" PRIi64,
                                         task->rank, query->attempt));
    else
        add_missing (
            self,
            last
                ? arena_printf (&call->arena, "rank %" PRIu64 " could not start on worker %s: %s",
                                task->rank, last->worker_name, last->ending)
                : arena_printf (&call->arena, "rank %" PRIu64 " has not started yet: %s",
                                task->rank, *task->reason ? task->reason : "it waits for a place"));
}

/*  Returns the number of the source that has a rank's output, from 1: its worker, or this
    master. */
static size_t find_source (reading_t *self, const rank_t *rank)
{
    static const record_key_t here = {{0}};
    const record_key_t *key = rank->copy ? &here : &rank->run->worker;
    size_t i = 0;
    while (i < self->source_count && !record_key_equal (&self->sources[i].key, key))
        i++;
    if (i == self->source_count)
        self->sources[self->source_count++] =
            (source_t){.key = *key, .name = rank->run->worker_name};
    self->sources[i].ranks++;
    return i + 1;
}

/*  Chooses the run of a rank, and the worker that has its output. */
static void choose_run (call_t *call, reading_t *self, rank_t *rank)
{
    log_position_t *position = &rank->position;
    const lines_query_t *query = call->input;
    rank->run = *query->next && query->attempt < 0 ? find_run (rank->task, position->attempt)
                                                   : find_first_run (query, rank->task);
    position->rank = rank->task->rank;
    if (!rank->run) {
        position->begun = true; /* its first line is new */
        explain_no_run (call, self, rank->task);
        return;
    }
    if (rank->run->attempt != position->attempt) {
        position->attempt = rank->run->attempt;
        position->offset = 0;
    }
    const worker_view_t *seen = call_view_worker (call, &rank->run->worker);
    worker_t worker;
    rank->unheard = !seen &&
                    ledger_get (call->txn, LEDGER_WORKERS, ledger_key_node (&rank->run->worker),
                                &call->arena, &worker, &call->error) > 0 &&
                    !worker_is_silent (&worker);
    rank->copy = seen ? !seen->alive : !rank->unheard;
    rank->source = find_source (self, rank);
}

/*  Lists the ranks that are read. */
static int read_ranks (call_t *call, reading_t *self)
{
    const lines_query_t *query = call->input;
    task_t *tasks;
    size_t count;
    if (ledger_list_all_tasks (call->txn, self->job.id, &call->arena, &tasks, &count, &call->error))
        return -1;
    if (query->rank >= 0 && (size_t)query->rank >= count)
        return nexus_error_set (&call->error, NEXUS_NOT_FOUND, "job %s has no rank %" PRIi64,
                                self->job.id, query->rank);
    if (query->rank >= 0) {
        tasks += query->rank;
        count = 1;
    }
    self->ranks = arena_alloc (&call->arena, (count + 1) * sizeof (rank_t));
    self->sources = arena_alloc (&call->arena, (count + 1) * sizeof (source_t));
    if (!self->ranks || !self->sources)
        return nexus_error_set (&call->error, NEXUS_EXHAUSTED, "the job does not fit into memory");
    self->rank_count = count;
    for (size_t i = 0; i < count; i++)
        self->ranks[i].task = &tasks[i];
    return *query->next ? decode_positions (call, self, query->next) : 0;
}

/*  ---- questions to the workers ------------------------------------------------------ */

static int merge_answers (call_t *call);

/*  Leaves out the runs whose output is complete. */
static void drop_ended_runs (reading_t *self)
{
    self->source_count = 0;
    for (size_t r = 0; r < self->rank_count; r++) {
        rank_t *rank = &self->ranks[r];
        rank->source = rank->source && !rank->position.end ? find_source (self, rank) : 0;
    }
}

static int ask_source (call_t *call, const reading_t *self, size_t i, uint64_t wait_ms)
{
    const lines_query_t *query = call->input;
    const record_key_t *key = &self->sources[i].key;
    /*  Followers share this master's copy, so that a line leaves its worker once. */
    bool here = record_key_is_zero (key) || (query->wait_ms && !self->skips_copy);
    address_t to = here ? address_local ("logs", 0) : address_remote (key, "logs", 0);
    uint64_t share = 2 * query->max / self->source_count;
    log_lines_read_t read = {.job_id = self->job.id,
                             .tail = query->tail,
                             .since_ms = query->since_ms,
                             .max = share > SHARE_MIN ? share : SHARE_MIN,
                             .unfinished = !query->wait_ms,
                             .wait_ms = wait_ms,
                             .follow = *key};
    read.max = read.max < query->max ? read.max : query->max;
    read.runs.items = arena_alloc (&call->arena, self->sources[i].ranks * sizeof (log_position_t));
    for (size_t r = 0; read.runs.items && r < self->rank_count; r++)
        if (self->ranks[r].source == i + 1)
            read.runs.items[read.runs.count++] = self->ranks[r].position;
    return call_ask (call, &to, &log_lines_read_record, &read, (int64_t)wait_ms + ANSWER_MS,
                     merge_answers);
}

static int ask_sources (call_t *call, const reading_t *self, uint64_t wait_ms)
{
    int rc = 0;
    for (size_t i = 0; rc >= 0 && i < self->source_count; i++)
        rc = ask_source (call, self, i, wait_ms);
    return rc;
}

/*  Returns whether the end of an ended run was not read. If the run was stopped before it began, it
    has no log, and so the copy never gets an end. Only its worker can tell that. */
static bool lacks_an_end (const reading_t *self)
{
    for (size_t r = 0; r < self->rank_count; r++) {
        const rank_t *rank = &self->ranks[r];
        if (rank->source && !rank->copy && *rank->run->ending && !rank->position.end)
            return true;
    }
    return false;
}

/*  Waits for a line, for the end of a run, or for a change of the job, such as the start of a
    rank. */
static int wait_for_lines (call_t *call, reading_t *self)
{
    uint64_t wait_ms = ((const lines_query_t *)call->input)->wait_ms;
    self->waited = true;
    self->skips_copy = false;
    drop_ended_runs (self);
    call_any (call);
    if (ask_sources (call, self, wait_ms) < 0)
        return -1;
    return call_ask_change (call, self->job.id, self->index, (int64_t)wait_ms, merge_answers);
}

/*  ---- the answer ----------------------------------------------------------------------- */

static const log_line_t *next_line (const source_t *source)
{
    const log_lines_t *answer = source->answer;
    return answer && source->taken < answer->lines.count ? &answer->lines.items[source->taken]
                                                         : NULL;
}

/*  Returns the source with the oldest line, or NULL. Lines after until_ms are left out. */
static source_t *find_oldest (const reading_t *self, int64_t until_ms)
{
    source_t *oldest = NULL;
    int64_t oldest_ms = until_ms;
    for (size_t i = 0; i < self->source_count; i++) {
        const log_line_t *line = next_line (&self->sources[i]);
        if (line && line->time_ms <= oldest_ms && (!oldest || line->time_ms < oldest_ms)) {
            oldest = &self->sources[i];
            oldest_ms = line->time_ms;
        }
    }
    return oldest;
}

/*  Returns the time up to which all lines are here. A worker that has more lines may have older
    ones than the others. */
static int64_t find_horizon (const reading_t *self)
{
    int64_t horizon_ms = INT64_MAX;
    for (size_t i = 0; i < self->source_count; i++) {
        const log_lines_t *answer = self->sources[i].answer;
        int64_t last_ms = 0;
        for (size_t l = 0; answer && answer->more && l < answer->lines.count; l++)
            if (answer->lines.items[l].time_ms > last_ms)
                last_ms = answer->lines.items[l].time_ms;
        if (answer && answer->more && last_ms < horizon_ms)
            horizon_ms = last_ms;
    }
    return horizon_ms;
}

/*  Returns a second as RFC 3339 writes it, without the time zone. */
static const char *second_text (reading_t *self, int64_t time_ms)
{
    struct tm utc;
    time_t second = (time_t)(time_ms / 1000);
    if (second != self->second && gmtime_r (&second, &utc))
        strftime (self->second_text, sizeof (self->second_text), "%Y-%m-%dT%H:%M:%S", &utc);
    self->second = second;
    return self->second_text;
}

static size_t write_line (reading_t *self, const log_position_t *position, const log_line_t *line,
                          char *out)
{
    int size = line->time_ms > 0
                   ? snprintf (out, PREFIX_MAX, "%" PRIu64 ".%" PRIu64 " %s.%03dZ ", position->rank,
                               position->attempt, second_text (self, line->time_ms),
                               (int)(line->time_ms % 1000))
                   : snprintf (out, PREFIX_MAX, "%" PRIu64 ".%" PRIu64 " - ", position->rank,
                               position->attempt);
    memcpy (out + size, line->text.data, line->text.size);
    out[(size_t)size + line->text.size] = '\n';
    return (size_t)size + line->text.size + 1;
}

/*  Merges the lines of all workers. Returns -1 if there is too little memory. */
static int write_lines (call_t *call, reading_t *self, record_bytes_t *text)
{
    uint64_t max = ((const lines_query_t *)call->input)->max;
    char *out = arena_alloc (&call->arena, max);
    int64_t horizon_ms = find_horizon (self);
    source_t *source;
    size_t size = 0;
    while (out && (source = find_oldest (self, horizon_ms))) {
        const log_line_t *line = next_line (source);
        if (size + PREFIX_MAX + line->text.size > max)
            break;
        size += write_line (self, &source->answer->runs.items[line->run], line, out + size);
        source->taken++;
    }
    *text = (record_bytes_t){(const uint8_t *)out, size};
    return out ? 0
               : nexus_error_set (&call->error, NEXUS_EXHAUSTED,
                                  "the output does not fit into memory; ask for less with max");
}

/*  Sets where to continue in the output of a worker's runs. */
static void update_positions (reading_t *self, size_t i)
{
    const source_t *source = &self->sources[i];
    const log_lines_t *answer = source->answer;
    size_t run = 0;
    /*  Lines that were not written are read again. */
    for (size_t l = answer ? answer->lines.count : 0; l-- > source->taken;) {
        log_position_t *position = &answer->runs.items[answer->lines.items[l].run];
        position->offset = answer->lines.items[l].offset;
        position->end = false;
    }
    for (size_t r = 0; answer && r < self->rank_count; r++)
        if (self->ranks[r].source == i + 1) {
            log_position_t *position = &self->ranks[r].position;
            const log_position_t *now = &answer->runs.items[run++];
            position->offset = now->offset;
            position->begun = true;
            position->end = now->end;
            position->missing = now->missing;
        }
}

/*  Returns whether nothing more can be read of the rank's run. A copy may lack the end of the
    output; then notes that. */
static bool is_read (call_t *call, const rank_t *rank)
{
    const reading_t *self = call->state;
    const source_t *source = rank->source ? &self->sources[rank->source - 1] : NULL;
    bool more = source && (!source->answer || source->answer->more || next_line (source));
    const log_position_t *position = &rank->position;
    bool ended = *rank->run->ending;
    if (position->end || more || !(rank->copy || (ended && position->missing)))
        return position->end;
    if (is_optional (call, rank->task))
        return ended;
    add_missing (call->state,
                 arena_printf (&call->arena,
                               "rank %" PRIu64 ": worker %s is gone, and the masters %s",
                               position->rank, rank->run->worker_name,
                               position->missing ? "have no copy of the output"
                                                 : "may lack the end of the output"));
    return ended;
}

/*  Continues with the next run of a rank if this one was read. Returns false if no other output can
    come from the rank. Sets *ret_more if the next run has started. */
static bool continue_rank (call_t *call, rank_t *rank, bool *ret_more)
{
    const reading_t *self = call->state;
    const lines_query_t *query = call->input;
    log_position_t *position = &rank->position;
    if (rank->run && !is_read (call, rank))
        return true;
    if (query->attempt >= 0)
        return !rank->run && !job_phase_ended ((job_phase_t)self->job.phase);
    const task_run_t *next = rank->run ? find_run (rank->task, position->attempt + 1) : NULL;
    if (next) {
        *position =
            (log_position_t){.rank = position->rank, .attempt = next->attempt, .begun = true};
        *ret_more = true;
    }
    return next || !job_phase_ended ((job_phase_t)self->job.phase);
}

/*  Accepts an answer if it fits the question. */
static void take_answer (call_t *call, reading_t *self, size_t i)
{
    source_t *source = &self->sources[i];
    const message_t *reply = call->answered.items[i].reply;
    const log_lines_t *answer = reply ? message_body (reply, log_lines) : NULL;
    source->taken = 0;
    source->answer = answer && answer->runs.count == source->ranks ? answer : NULL;
    for (size_t l = 0; source->answer && l < answer->lines.count; l++)
        if (answer->lines.items[l].run >= source->ranks)
            source->answer = NULL;
    if (!source->answer && reply && !self->waited)
        add_missing (self, arena_printf (&call->arena, "worker %s does not answer", source->name));
}

/*  Returns true if an unheard worker has not answered. Its ranks are then read from the copy. */
static bool fall_back (const call_t *call, reading_t *self)
{
    bool any = false;
    for (rank_t *rank = self->ranks; rank < self->ranks + self->rank_count; rank++)
        if (rank->unheard && !rank->copy && rank->source &&
            !message_body (call->answered.items[rank->source - 1].reply, log_lines))
            any = rank->copy = true;
    if (any)
        drop_ended_runs (self);
    return any;
}

static int merge_answers (call_t *call)
{
    const lines_query_t *query = call->input;
    reading_t *self = call->state;
    job_lines_t *output = call->output;
    bool open = false;
    if (!self->waited && fall_back (call, self))
        return ask_sources (call, self, 0);
    for (size_t i = 0; i < self->source_count; i++)
        take_answer (call, self, i);
    if (write_lines (call, self, &output->text))
        return -1;
    for (size_t i = 0; i < self->source_count; i++) {
        const source_t *source = &self->sources[i];
        output->more |= source->answer && (next_line (source) || source->answer->more);
        update_positions (self, i);
    }
    for (size_t r = 0; r < self->rank_count; r++)
        open |= continue_rank (call, &self->ranks[r], &output->more);
    if (!output->text.size && !output->more && open && query->wait_ms && !self->waited) {
        if (self->skips_copy || !lacks_an_end (self))
            return wait_for_lines (call, self);
        self->skips_copy = true;
        return ask_sources (call, self, 0);
    }
    output->next = open ? encode_positions (call, self) : "";
    output->missing = self->missing_count > 1
                          ? arena_printf (&call->arena, "%s (and %zu more)", self->missing,
                                          self->missing_count - 1)
                          : self->missing;
    return 0;
}

static int ask_for_lines (call_t *call)
{
    reading_t *self = call->state;
    if (read_ranks (call, self))
        return -1;
    for (size_t i = 0; i < self->rank_count; i++)
        choose_run (call, self, &self->ranks[i]);
    int rc = ask_sources (call, self, 0);
    return rc ? rc : merge_answers (call);
}

int api_read_job_lines (call_t *call)
{
    reading_t *self = call->state = arena_alloc (&call->arena, sizeof (*self));
    self->missing = "";
    self->index = ledger_number (call->txn, LEDGER_APPLIED);
    if (call_find_job (call, ((const lines_query_t *)call->input)->job_id, &self->job))
        return -1;
    return call_ask_view (call, "", ask_for_lines);
}
