/*  collectives - matches the collective calls of a communicator by their order */
#include "actors/collective/collectives.h"

#include "runtime/planted.h"

#include <stdio.h>

enum {
    COORDINATOR = 0,
    OPEN_MAX = 32,
    OPEN_BYTES_MAX = 2 * PLAN_WINDOW_BYTES,
    ALLOWANCE_BYTES = 4 << 20, /* of all members together */
    ALLOWANCE_BYTES_MAX = 512 << 10,
};

static bool is_small (const layout_t *layout)
{
    return layout->count <= PLAN_SMALL_GROUP;
}

/*  Returns whether this member must hear from all others, and not only from the coordinator. */
static bool hears_all (const layout_t *layout)
{
    return is_small (layout) || layout->self == COORDINATOR;
}

static void mark_unheard (const exchange_t *exchange, bool *members)
{
    const layout_t *layout = &exchange->scope->layout;
    if (exchange->agreed)
        return;
    for (size_t member = 0; member < layout->count; member++)
        members[member] |= hears_all (layout) ? !exchange->heard[member] : member == COORDINATOR;
}

void collectives_mark_awaited (const exchange_t *exchange, bool *members)
{
    if (exchange->agreed)
        exchange_mark_awaited (exchange, members);
    mark_unheard (exchange, members);
}

static void tell_all (const exchange_t *exchange, context_t *ctx, comm_kind_t kind,
                      const char *text)
{
    const layout_t *layout = &exchange->scope->layout;
    exchange_tell (exchange, ctx, layout->others, layout->count - 1, kind, text);
}

void collectives_report_late (const exchange_t *exchange, context_t *ctx, const char *whom)
{
    const layout_t *layout = &exchange->scope->layout;
    if (!exchange->agreed && !is_small (layout) && layout->self == COORDINATOR)
        tell_all (exchange, ctx, COMM_LATE, whom);
}

/*  ---- failures ------------------------------------------------------------------------------- */

void collectives_abort (exchange_t *exchange, context_t *ctx, nexus_code_t code, const char *reason)
{
    if (exchange_has_failed (exchange))
        return;
    exchange_fail (exchange, ctx, code, reason);
    tell_all (exchange, ctx, COMM_ABORT, reason);
}

static void fail_if_broken (const collectives_t *self, context_t *ctx, exchange_t *exchange)
{
    char reason[COMM_TEXT_MAX + 100];
    if (!self->broken || exchange->head.number < self->broken_from)
        return;
    snprintf (reason, sizeof (reason), "the communicator is unusable since call %llu: %s",
              (unsigned long long)self->broken_from + 1, self->broken);
    exchange_fail (exchange, ctx, NEXUS_INVALID,
                   exchange->head.number == self->broken_from ? self->broken : reason);
}

/*  After different operations, a member has probably left out a call. Later calls could then have equal
    terms, and mix unrelated data. */
static void set_broken (collectives_t *self, context_t *ctx, uint64_t number, const char *reason)
{
    if (self->broken && self->broken_from <= number)
        return;
    free (self->broken);
    self->broken = memory_copy_text (reason ? reason : "");
    self->broken_from = number;
    for (size_t i = 0; i < self->open.count; i++)
        fail_if_broken (self, ctx, self->open.items[i]);
}

static void fail_mismatch (collectives_t *self, context_t *ctx, exchange_t *exchange, size_t rank,
                           const comm_head_t *head)
{
    char texts[2][TERMS_TEXT_MAX], reason[COMM_TEXT_MAX + TERMS_TEXT_MAX];
    const size_t own = self->scope->post->rank, first = rank < own;
    const size_t ranks[2] = {own, rank};
    const char *calls[2] = {terms_describe (&exchange->head.terms, texts[0]),
                            terms_describe (&head->terms, texts[1])};
    if (terms_equal (&head->terms, &exchange->head.terms))
        snprintf (reason, sizeof (reason),
                  "a member has moved to another worker between the times at which rank %zu and "
                  "rank %zu made the communicator. Make a new one",
                  ranks[first], ranks[!first]);
    else
        snprintf (reason, sizeof (reason),
                  "the calls do not match: rank %zu calls %s, and rank %zu calls %s%s. All members "
                  "must make the same calls in the same order",
                  ranks[first], calls[first], ranks[!first], calls[!first],
                  strcmp (calls[0], calls[1]) ? "" : " with other counts for the members");
    if (head->terms.operation == exchange->head.terms.operation || PLANTED (ORDER_SLIPS)) {
        collectives_abort (exchange, ctx, NEXUS_INVALID, reason);
        return;
    }
    set_broken (self, ctx, head->number, reason);
    tell_all (exchange, ctx, COMM_BROKEN, reason);
}

static void check_members (exchange_t *exchange, context_t *ctx)
{
    const comm_scope_t *scope = exchange->scope;
    bool *needed = NULL;
    for (size_t member = 0; member < scope->layout.count; member++) {
        if (exchange_has_failed (exchange) || !scope->absences[member])
            continue;
        if (!needed) {
            needed = memory_new (scope->layout.count);
            exchange_mark_needed (exchange, needed);
            mark_unheard (exchange, needed);
        }
        if (needed[member] || PLANTED (ANY_LOSS_FAILS))
            collectives_abort (exchange, ctx, NEXUS_REMOVED, scope->absences[member]);
    }
    free (needed);
}

void collectives_check_members (collectives_t *self, context_t *ctx)
{
    for (size_t i = 0; i < self->open.count; i++)
        check_members (self->open.items[i], ctx);
}

/*  ---- parcels -------------------------------------------------------------------------------- */

static void hear (exchange_t *exchange, context_t *ctx, size_t member)
{
    const layout_t *layout = &exchange->scope->layout;
    if (!hears_all (layout) || exchange->heard[member])
        return;
    exchange->heard[member] = true;
    if (--exchange->unheard)
        return;
    if (!is_small (layout))
        tell_all (exchange, ctx, COMM_GO, NULL);
    exchange_agree (exchange, ctx);
}

static void deliver (collectives_t *self, context_t *ctx, exchange_t *exchange, size_t rank,
                     const comm_head_t *head, payload_t *data)
{
    nexus_error_t error;
    if (exchange_has_failed (exchange))
        return;
    /*  In a large group, this may be the only parcel that shows another operation. */
    if (head->kind == COMM_ABORT && head->terms.operation == exchange->head.terms.operation) {
        exchange_fail (exchange, ctx, (nexus_code_t)head->code, head->text);
        return;
    }
    if (!terms_equal (&head->terms, &exchange->head.terms) ||
        head->layout != exchange->head.layout) {
        fail_mismatch (self, ctx, exchange, rank, head);
        return;
    }
    if (head->kind == COMM_LATE) {
        free (exchange->late);
        exchange->late = memory_copy_text (head->text ? head->text : "");
        return;
    }
    /*  Before the data: a task that sends the input must run before one that overwrites it. */
    hear (exchange, ctx, self->scope->layout.members[rank]);
    if (head->kind == COMM_GO)
        exchange_agree (exchange, ctx);
    else if (exchange_receive (exchange, ctx, rank, head, data, &error) < 0)
        collectives_abort (exchange, ctx, error.code, error.text);
}

void collectives_receive (collectives_t *self, context_t *ctx, size_t rank, const comm_head_t *head,
                          payload_t *data)
{
    if (head->kind == COMM_BROKEN)
        set_broken (self, ctx, head->number, head->text);
    else if (head->number >= self->next && (!self->broken || head->number < self->broken_from))
        *array_add (&self->early) = early_keep (self->scope->post, rank, head, data);
    else
        for (size_t i = 0; i < self->open.count; i++)
            if (self->open.items[i]->head.number == head->number)
                deliver (self, ctx, self->open.items[i], rank, head, data);
}

/*  ---- starting and ending -------------------------------------------------------------------- */

/*  Tells those that must know of the call, unless a piece has told them. */
static void announce (const exchange_t *exchange, context_t *ctx)
{
    const layout_t *layout = &exchange->scope->layout;
    bool reached[PLAN_SMALL_GROUP] = {0};
    size_t ranks[PLAN_SMALL_GROUP], count = 0;
    if (is_small (layout)) {
        exchange_mark_reached (exchange, reached);
        for (size_t member = 0; member < layout->count; member++)
            if (member != layout->self && !reached[member])
                ranks[count++] = layout->ranks[member];
    } else if (layout->self != COORDINATOR) {
        ranks[count++] = layout->ranks[COORDINATOR];
    }
    exchange_tell (exchange, ctx, ranks, count, COMM_READY, NULL);
}

static void deliver_early (collectives_t *self, context_t *ctx, exchange_t *exchange)
{
    size_t kept = 0;
    for (size_t i = 0; i < self->early.count; i++) {
        early_t *parcel = &self->early.items[i];
        if (parcel->head.number == exchange->head.number) {
            deliver (self, ctx, exchange, parcel->rank, &parcel->head, parcel->data);
            early_free (parcel);
        } else {
            self->early.items[kept++] = *parcel;
        }
    }
    self->early.count = kept;
}

static exchange_t *take_queued (collectives_t *self, context_t *ctx)
{
    exchange_t *exchange = exchange_new (self->scope, ctx, self->queued.items[0], self->next++);
    array_remove (&self->queued, 0);
    *array_add (&self->open) = exchange;
    return exchange;
}

static void open_next (collectives_t *self, context_t *ctx)
{
    const layout_t *layout = &self->scope->layout;
    const size_t allowance = ALLOWANCE_BYTES / layout->count;
    exchange_t *exchange = take_queued (self, ctx);
    exchange->allowance = allowance < ALLOWANCE_BYTES_MAX ? allowance : ALLOWANCE_BYTES_MAX;
    exchange->heard = memory_new (layout->count);
    exchange->unheard = layout->count;
    fail_if_broken (self, ctx, exchange);
    if (!exchange_has_failed (exchange)) {
        exchange_start (exchange, ctx);
        announce (exchange, ctx);
        hear (exchange, ctx, layout->self);
    }
    deliver_early (self, ctx, exchange);
    check_members (exchange, ctx);
}

/*  Calls open in their order on all members, so the oldest one never waits for a later one. */
static bool has_room (const collectives_t *self)
{
    size_t bytes = 0;
    for (size_t i = 0; i < self->open.count; i++) {
        const comm_terms_t *terms = &self->open.items[i]->head.terms;
        const size_t size = terms->count * terms_size (terms->type);
        bytes += size < PLAN_WINDOW_BYTES ? size : PLAN_WINDOW_BYTES;
    }
    return self->open.count < OPEN_MAX && bytes < OPEN_BYTES_MAX;
}

static void open_queued (collectives_t *self, context_t *ctx)
{
    while (self->queued.count && has_room (self))
        open_next (self, ctx);
}

void collectives_start (collectives_t *self, context_t *ctx, comm_call_t *call)
{
    *array_add (&self->queued) = call;
    open_queued (self, ctx);
}

void collectives_resume (collectives_t *self, context_t *ctx)
{
    for (size_t i = 0; i < self->open.count; i++)
        exchange_resume (self->open.items[i], ctx);
}

void collectives_reap (collectives_t *self, context_t *ctx)
{
    size_t kept = 0;
    for (size_t i = 0; i < self->open.count; i++)
        if (exchange_is_over (self->open.items[i]))
            exchange_end (&self->open.items[i], ctx);
        else
            self->open.items[kept++] = self->open.items[i];
    self->open.count = kept;
    open_queued (self, ctx);
}

void collectives_cancel (collectives_t *self, context_t *ctx, const char *reason)
{
    for (size_t i = 0; i < self->open.count; i++)
        if (!exchange_is_over (self->open.items[i]))
            collectives_abort (self->open.items[i], ctx, NEXUS_CANCELLED, reason);
    while (self->queued.count)
        exchange_fail (take_queued (self, ctx), ctx, NEXUS_CANCELLED, reason);
}

void collectives_free (collectives_t *self, context_t *ctx)
{
    for (size_t i = 0; i < self->open.count; i++)
        exchange_end (&self->open.items[i], ctx);
    for (size_t i = 0; i < self->early.count; i++)
        early_free (&self->early.items[i]);
    array_free (&self->open);
    array_free (&self->queued);
    array_free (&self->early);
    free (self->broken);
}
