/*  comm - one communicator of a rank: its calls, their waits, and its end */
#include "actors/collective/comm.h"

#include <stdio.h>

enum {
    PROBE_MS = 1000,
    NAMED_MAX = 12, /* ranks in a text */
};

comm_t *comm_new (post_t *post, const group_view_t *view, const char *name,
                  const record_ints_t *ranks, const comm_id_t *id)
{
    comm_t *self = memory_new (sizeof (*self));
    comm_scope_t *scope = &self->scope;
    scope->post = post;
    scope->id = *id;
    snprintf (scope->name, sizeof (scope->name), "%s", name);
    for (size_t size = strlen (scope->name); !record_text_valid (scope->name, size);)
        scope->name[--size] = '\0';
    layout_init (&scope->layout, view, ranks->items, ranks->count, post->rank);
    scope->absences = memory_new (ranks->count * sizeof (*scope->absences));
    scope->message_ns = memory_new (ranks->count * sizeof (*scope->message_ns));
    scope->strangers = memory_new (ranks->count);
    self->waiting = memory_new (ranks->count);
    self->collectives.scope = self->messages.scope = scope;
    return self;
}

void comm_close (comm_t *self, context_t *ctx, const char *reason)
{
    const layout_t *layout = &self->scope.layout;
    const comm_head_t head = {.kind = COMM_CLOSED, .id = self->scope.id};
    if (self->destroyed)
        return;
    self->destroyed = self->scope.changed = true;
    for (size_t i = 0; i < self->collectives.early.count; i++)
        self->waiting[layout->members[self->collectives.early.items[i].rank]] = true;
    for (size_t i = 0; i < self->messages.envelopes.count; i++)
        self->waiting[layout->members[self->messages.envelopes.items[i]->parcel.rank]] = true;
    collectives_cancel (&self->collectives, ctx, reason);
    messages_cancel (&self->messages, ctx, reason);
    for (size_t member = 0; member < layout->count; member++)
        if (self->waiting[member] && member != layout->self)
            post_tell (self->scope.post, ctx, &layout->ranks[member], 1, &head);
}

void comm_destroy (comm_t **self_p, context_t *ctx)
{
    comm_t *self = *self_p;
    *self_p = NULL;
    collectives_free (&self->collectives, ctx);
    messages_free (&self->messages, ctx);
    for (size_t member = 0; member < self->scope.layout.count; member++)
        free (self->scope.absences[member]);
    layout_free (&self->scope.layout);
    free (self->scope.absences);
    free (self->scope.message_ns);
    free (self->scope.strangers);
    free (self->waiting);
    free (self);
}

bool comm_is_idle (const comm_t *self)
{
    return !self->collectives.open.count && !self->messages.open.count;
}

/*  ---- calls ---------------------------------------------------------------------------------- */

void comm_start (comm_t *self, context_t *ctx, comm_call_t *call)
{
    if (terms_is_collective (&call->arguments.terms))
        collectives_start (&self->collectives, ctx, call);
    else
        messages_start (&self->messages, ctx, call);
}

static void set_absent (comm_t *self, context_t *ctx, size_t member, const char *text)
{
    if (member == LAYOUT_NONE || self->scope.absences[member])
        return;
    self->scope.absences[member] = memory_copy_text (text);
    collectives_check_members (&self->collectives, ctx);
    messages_check_members (&self->messages, ctx);
}

void comm_lose (comm_t *self, context_t *ctx, size_t rank, const char *why)
{
    char text[COMM_TEXT_MAX];
    snprintf (text, sizeof (text),
              "this call needs rank %zu, which %.80s. Its log, or nexus job show, says why. A "
              "communicator "
              "does not survive the restart of a member: all ranks must restart, as they do with "
              "launch: torchrun",
              rank, why);
    set_absent (self, ctx, self->scope.layout.members[rank], text);
}

void comm_receive (comm_t *self, context_t *ctx, size_t rank, const comm_head_t *head,
                   payload_t *data)
{
    const size_t member = self->scope.layout.members[rank];
    char text[COMM_TEXT_MAX];
    if (member == LAYOUT_NONE)
        return;
    self->scope.strangers[member] = STRANGER_NEVER;
    if (head->kind == COMM_PROBE) {
        self->waiting[member] = true;
    } else if (head->kind == COMM_CLOSED) {
        snprintf (
            text, sizeof (text),
            "rank %zu has ended, or has destroyed the communicator, without making this call. "
            "If it has failed, its log says why",
            rank);
        set_absent (self, ctx, member, text);
    } else if (terms_is_collective (&head->terms)) {
        collectives_receive (&self->collectives, ctx, rank, head, data);
    } else {
        messages_receive (&self->messages, ctx, rank, head, data);
    }
}

void comm_reap (comm_t *self, context_t *ctx)
{
    self->scope.changed = false;
    collectives_reap (&self->collectives, ctx);
    messages_reap (&self->messages, ctx);
}

/*  ---- waits ---------------------------------------------------------------------------------- */

/*  Returns the ranks that a call waits for. Release them with free. */
static size_t *list_awaited (const exchange_t *exchange, size_t *ret_count)
{
    const layout_t *layout = &exchange->scope->layout;
    bool *members = memory_new (layout->count);
    size_t *ranks = memory_new (layout->count * sizeof (*ranks)), count = 0;
    if (terms_is_collective (&exchange->head.terms))
        collectives_mark_awaited (exchange, members);
    else
        messages_mark_awaited (exchange, members);
    for (size_t member = 0; member < layout->count; member++)
        if (members[member])
            ranks[count++] = layout->ranks[member];
    free (members);
    *ret_count = count;
    return ranks;
}

static void describe_stranger (const comm_scope_t *scope, const size_t *ranks, size_t count,
                               buffer_t *text)
{
    for (size_t i = 0; i < count; i++) {
        const int kind = scope->strangers[scope->layout.members[ranks[i]]];
        if (kind == STRANGER_NAME || kind == STRANGER_RANKS) {
            buffer_printf (text, "; rank %zu waits in a communicator with %s", ranks[i],
                           kind == STRANGER_NAME
                               ? "another name"
                               : "this name, but other ranks or another order of them");
            return;
        }
    }
}

void comm_describe_wait (const exchange_t *exchange, char text[COMM_WAIT_TEXT_MAX])
{
    const comm_terms_t *terms = &exchange->head.terms;
    if (exchange->late && !exchange->agreed) {
        snprintf (text, COMM_WAIT_TEXT_MAX, "%s", exchange->late);
        return;
    }
    size_t count, *ranks = list_awaited (exchange, &count);
    buffer_t list = {0};
    buffer_printf (&list, count == 1 ? "rank" : count ? "ranks" : "this rank");
    for (size_t i = 0; i < count && i < NAMED_MAX; i++)
        buffer_printf (&list, "%s %zu", i ? "," : "", ranks[i]);
    if (count > NAMED_MAX)
        buffer_printf (&list, " and %zu more", count - NAMED_MAX);
    if (exchange->agreed)
        buffer_printf (&list, " (data is on its way");
    else if (terms_is_collective (terms))
        buffer_printf (&list, " (not in this call yet");
    else
        buffer_printf (&list, " (no %s with tag %lld yet",
                       terms->operation == COMM_SEND ? "receive" : "send", (long long)terms->tag);
    describe_stranger (exchange->scope, ranks, count, &list);
    buffer_printf (&list, ")");
    snprintf (text, COMM_WAIT_TEXT_MAX, "%.*s", (int)list.size, (const char *)list.data);
    buffer_free (&list);
    free (ranks);
}

/*  A member says that it has destroyed the communicator only to those that wait for it. */
static void probe (exchange_t *exchange, context_t *ctx)
{
    size_t count, *ranks = list_awaited (exchange, &count);
    char whom[COMM_WAIT_TEXT_MAX];
    exchange->probed = true;
    if (count && ranks[0] != exchange->scope->post->rank)
        exchange_tell (exchange, ctx, ranks, count, COMM_PROBE, NULL);
    free (ranks);
    if (terms_is_collective (&exchange->head.terms)) {
        comm_describe_wait (exchange, whom);
        collectives_report_late (exchange, ctx, whom);
    }
}

static void give_up (comm_t *self, context_t *ctx, exchange_t *exchange,
                     const deadlines_t *deadlines, int64_t limit_ms)
{
    char whom[COMM_WAIT_TEXT_MAX], limit[DEADLINES_TEXT_MAX], reason[1000];
    comm_describe_wait (exchange, whom);
    deadlines_explain (deadlines,
                       exchange->call->timeout_ms ? "The communicator's timeout" : "NEXUS_TIMEOUT",
                       limit);
    snprintf (reason, sizeof (reason), "no progress for %g s: rank %zu waited for %s%s",
              limit_ms ? (double)limit_ms / 1000 : (double)deadlines_limit_s (0),
              self->scope.post->rank, whom, limit);
    if (terms_is_collective (&exchange->head.terms))
        collectives_abort (exchange, ctx, NEXUS_DEADLINE, reason);
    else
        messages_abort (&self->messages, exchange, ctx, NEXUS_DEADLINE, reason);
}

/*  A call that is agreed may stand behind other calls of its communicator. One that is not may stand
    behind other messages, if its peer makes its calls one after another. */
static int64_t find_progress (const exchange_t *exchange)
{
    const comm_scope_t *scope = exchange->scope;
    const int64_t peer = exchange->call->arguments.peer;
    if (exchange->agreed)
        return scope->progress_ns;
    const bool has_peer = !terms_is_collective (&exchange->head.terms) && peer >= 0;
    return has_peer && scope->message_ns[peer] > exchange->progress_ns ? scope->message_ns[peer]
                                                                       : exchange->progress_ns;
}

void comm_tick (comm_t *self, context_t *ctx, const deadlines_t *deadlines, int64_t timeout_ms,
                comm_wait_t *wait)
{
    const int64_t now = context_now (ctx);
    const size_t collectives = self->collectives.open.count;
    int64_t earlier_ns = 0; /* a member may start a collective only after the ones before it */
    for (size_t i = 0; i < collectives + self->messages.open.count; i++) {
        exchange_t *exchange = i < collectives ? self->collectives.open.items[i]
                                               : self->messages.open.items[i - collectives];
        const int64_t limit_ms =
            exchange->call->timeout_ms ? exchange->call->timeout_ms : timeout_ms;
        if (exchange_has_failed (exchange) || exchange_is_over (exchange))
            continue;
        if (i < collectives && exchange->progress_ns < earlier_ns)
            exchange->progress_ns = earlier_ns;
        const int64_t since_ns = find_progress (exchange);
        earlier_ns = since_ns;
        if (deadlines_is_over (deadlines, now, since_ns, limit_ms)) {
            give_up (self, ctx, exchange, deadlines, limit_ms);
            continue;
        }
        if (exchange->call->listens)
            continue;
        if (!exchange->probed && !exchange->agreed && now - since_ns >= MS_TO_NS (PROBE_MS))
            probe (exchange, ctx);
        if (!wait->exchange || since_ns > wait->since_ns)
            *wait = (comm_wait_t){since_ns, exchange};
    }
}

void comm_note_stranger (comm_t *self, const early_t *parcel)
{
    comm_scope_t *scope = &self->scope;
    const comm_id_t *id = &parcel->head.id;
    const size_t member = scope->layout.members[parcel->rank];
    if (member == LAYOUT_NONE || scope->strangers[member] == STRANGER_NEVER ||
        parcel->head.kind != COMM_PROBE)
        return;
    if (id->name != scope->id.name)
        scope->strangers[member] = STRANGER_NAME;
    else if (id->members != scope->id.members)
        scope->strangers[member] = STRANGER_RANKS;
}

void comm_forget_strangers (comm_t *self)
{
    for (size_t member = 0; member < self->scope.layout.count; member++)
        if (self->scope.strangers[member] != STRANGER_NEVER)
            self->scope.strangers[member] = STRANGER_NONE;
}
