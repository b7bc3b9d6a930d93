#include "actors/election/reads.h"

#include "actors/protocol/messages/consensus.h"
#include "runtime/planted.h"

bool reads_add (reads_t *self, const message_t *request)
{
    if (self->waiting.count == ELECTION_WAITING_MAX)
        return false;
    const read_barrier_t *barrier = request->body;
    *array_add (&self->waiting) =
        (read_t){.index = barrier->index, .request = message_retain ((message_t *)request)};
    return true;
}

/*  Returns whether an answer with that id confirms the read. Every id that was requested after the
    read came does. If only the newest id did, a leader with a round trip longer than the retry
    interval could never confirm a read. */
static bool is_confirmed_by (const reads_t *self, const read_t *read, uint64_t id)
{
    return read->id && !read->confirmed &&
           (id - read->id <= self->last_id - read->id || PLANTED (READ_ID_REUSED));
}

void reads_confirm (reads_t *self, const raft_read_t *answers, size_t count)
{
    for (size_t i = 0; i < count; i++)
        for (size_t j = 0; j < self->waiting.count && answers[i].result == RAFT_OK; j++) {
            read_t *read = &self->waiting.items[j];
            if (!is_confirmed_by (self, read, answers[i].id))
                continue;
            read->confirmed = true;
            if (read->index < answers[i].index)
                read->index = answers[i].index;
        }
}

void reads_answer (reads_t *self, context_t *ctx, uint64_t applied)
{
    size_t kept = 0;
    for (size_t i = 0; i < self->waiting.count; i++) {
        read_t *read = &self->waiting.items[i];
        if (!read->confirmed || (read->index > applied && !PLANTED (READ_BEFORE_APPLIED))) {
            self->waiting.items[kept++] = *read;
            continue;
        }
        context_reply (ctx, read->request, &done_record, &(done_t){.value = applied});
        message_release (&read->request);
    }
    self->waiting.count = kept;
}

/*  Drops reads whose deadline is over. Their senders already have a failure. */
static void drop_expired (reads_t *self, int64_t now_ns)
{
    size_t kept = 0;
    for (size_t i = 0; i < self->waiting.count; i++) {
        read_t *read = &self->waiting.items[i];
        if (read->request->deadline_ns && read->request->deadline_ns <= now_ns)
            message_release (&read->request);
        else
            self->waiting.items[kept++] = *read;
    }
    self->waiting.count = kept;
}

/*  Requests an index for new reads and, if again is set, for all unconfirmed ones. The id is always
    new, because an old answer must not confirm a later read. Returns whether any read needed it. */
static bool request_index (reads_t *self, raft_t *raft, bool again)
{
    bool asked = false;
    for (size_t i = 0; i < self->waiting.count; i++) {
        read_t *read = &self->waiting.items[i];
        if (read->confirmed || (read->id && !again))
            continue;
        if (!asked)
            raft_read_index (raft, ++self->last_id);
        if (!read->id)
            read->id = self->last_id;
        asked = true;
    }
    return asked;
}

void reads_ask (reads_t *self, context_t *ctx, raft_t *raft, int64_t now_ms, int64_t patience_ms)
{
    if (self->waiting.count == 0)
        return;
    bool again = now_ms >= self->retry_ms;
    if (again)
        drop_expired (self, context_now (ctx));
    if (request_index (self, raft, again) || again)
        self->retry_ms = now_ms + patience_ms;
}

int64_t reads_deadline_ms (const reads_t *self)
{
    return self->waiting.count ? self->retry_ms : INT64_MAX;
}

void reads_refuse (reads_t *self, context_t *ctx, const char *reason)
{
    for (size_t i = 0; i < self->waiting.count; i++) {
        message_t **request = &self->waiting.items[i].request;
        context_reply_failure (ctx, *request, NEXUS_UNAVAILABLE, "%s", reason);
        message_release (request);
    }
    array_free (&self->waiting);
}
