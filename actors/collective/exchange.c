/*  exchange - one open call of a member: runs its plan, piece by piece */
#include "actors/collective/exchange.h"

#include "actors/collective/combine.h"
#include "runtime/planted.h"
#include "transport/loan.h"

#include <stdio.h>

struct exchange_task {
    size_t next; /* piece */
    size_t pieces;
    size_t granted; /* pieces that the first target has used; of a copy: before its last pause */
    size_t unsent;
    size_t missing; /* sources without the next piece */
};

struct exchange_inlet {
    size_t task;
    size_t received;            /* pieces */
    ARRAY (payload_t *) pieces; /* from the task's next one on */
};

struct exchange_piece {
    exchange_piece_t *next, **link;
    exchange_t *exchange;
    size_t task;
    payload_t *copy; /* or a loan; NULL: p2p reads the caller's memory */
};

enum {
    PARTS_ON_STACK = 32,
    UNSENT_MAX = 4,       /* pieces of a task in the queue of p2p; other calls wait behind them */
    COPY_BYTES = 1 << 20, /* within this member, without a pause */
    EARLY_BYTES = 1024,   /* what an early parcel costs without its data */
};

static size_t cost_of (const early_t *parcel)
{
    return EARLY_BYTES + (parcel->data ? parcel->data->size : 0);
}

early_t early_keep (post_t *post, size_t rank, const comm_head_t *head, payload_t *data)
{
    post_peer_t *peer = &post->peers[rank];
    early_t parcel = {rank, *head, data ? payload_retain (data) : NULL, peer, peer->attempt};
    peer->kept += cost_of (&parcel);
    parcel.head.text = head->text && *head->text ? memory_copy_text (head->text) : NULL;
    return parcel;
}

void early_free (early_t *self)
{
    if (self->peer->attempt == self->attempt)
        self->peer->kept -= cost_of (self);
    free ((char *)self->head.text);
    payload_release (&self->data);
}

/*  ---- life ----------------------------------------------------------------------------------- */

static void note_change (exchange_t *self)
{
    if (!self->changed && !terms_is_collective (&self->head.terms))
        *array_add (&self->scope->changed_messages) = self;
    self->changed = self->scope->changed = true;
}

static void note_progress (exchange_t *self, context_t *ctx)
{
    self->progress_ns = self->scope->progress_ns = context_now (ctx);
    if (!terms_is_collective (&self->head.terms))
        self->scope->message_ns[self->call->arguments.peer] = self->progress_ns;
    note_change (self);
}

exchange_t *exchange_new (comm_scope_t *scope, context_t *ctx, comm_call_t *call, uint64_t number)
{
    exchange_t *self = memory_new (sizeof (*self));
    self->scope = scope;
    self->call = call;
    self->head = (comm_head_t){.kind = COMM_DATA,
                               .id = scope->id,
                               .number = number,
                               .terms = call->arguments.terms,
                               .layout = scope->layout.digest};
    self->progress_ns = context_now (ctx);
    call->error.code = NEXUS_OK;
    note_change (self);
    return self;
}

static void drop_pieces (exchange_t *self)
{
    for (size_t i = 0; i < self->plan.sources.count; i++) {
        exchange_inlet_t *inlet = &self->inlets[i];
        for (size_t k = 0; k < inlet->pieces.count; k++)
            payload_release (&inlet->pieces.items[k]);
        array_free (&inlet->pieces);
    }
}

static void free_piece (exchange_piece_t *piece)
{
    payload_release (&piece->copy);
    free (piece);
}

void exchange_end (exchange_t **self_p, context_t *ctx)
{
    exchange_t *self = *self_p;
    comm_call_t *call = self->call;
    *self_p = NULL;
    post_t *post = self->scope->post;
    post->succeeded += !exchange_has_failed (self);
    if (call->error.code != NEXUS_CANCELLED)
        post->has_failed = exchange_has_failed (self);
    /*  Pieces are left only when the actor stops. */
    for (exchange_piece_t *piece = self->unsent, *next; piece; piece = next) {
        next = piece->next;
        free_piece (piece);
    }
    for (size_t i = 0; i < self->loans.count; i++)
        loan_end (&self->loans.items[i]);
    array_free (&self->loans);
    drop_pieces (self);
    plan_free (&self->plan);
    free (self->tasks);
    free (self->inlets);
    free (self->lookup);
    free (self->heard);
    free (self->late);
    free (self);
    call->ended (call, ctx);
}

bool exchange_has_failed (const exchange_t *self)
{
    return self->call->error.code != NEXUS_OK;
}

bool exchange_is_over (const exchange_t *self)
{
    const bool agreed = self->agreed || (PLANTED (END_WITHOUT_AGREEMENT) && self->plan.tasks.count);
    return !self->unsent && (exchange_has_failed (self) || (agreed && !self->tasks_left));
}

void exchange_fail (exchange_t *self, context_t *ctx, nexus_code_t code, const char *reason)
{
    const comm_terms_t *terms = &self->head.terms;
    char number[32] = "";
    if (exchange_has_failed (self))
        return;
    if (terms_is_collective (terms))
        snprintf (number, sizeof (number), ", call %llu",
                  (unsigned long long)self->head.number + 1);
    nexus_error_set (&self->call->error, code == NEXUS_OK ? NEXUS_INVALID : code,
                     "%s (communicator \"%s\"%s): %s",
                     record_choice_name (&comm_operation_choices, terms->operation),
                     self->scope->name, number, reason ? reason : "");
    drop_pieces (self);
    for (exchange_piece_t *piece = self->unsent; piece; piece = piece->next)
        p2p_detach (self->scope->post->p2p, ctx, piece);
    note_change (self);
}

void exchange_tell (const exchange_t *self, context_t *ctx, const size_t *ranks, size_t count,
                    comm_kind_t kind, const char *text)
{
    char shortened[COMM_TEXT_MAX];
    comm_head_t head = self->head;
    snprintf (shortened, sizeof (shortened), "%s", text ? text : "");
    for (size_t size = strlen (shortened); !record_text_valid (shortened, size);)
        shortened[--size] = '\0';
    head.kind = (int)kind;
    head.code = self->call->error.code;
    head.text = shortened;
    post_tell (self->scope->post, ctx, ranks, count, &head);
}

/*  ---- tasks ---------------------------------------------------------------------------------- */

static bool is_own (const exchange_t *self, const plan_source_t *source)
{
    return source->rank == self->scope->post->rank;
}

static size_t count_in_piece (const exchange_t *self, const plan_task_t *task, size_t piece)
{
    const size_t left = task->count - piece * self->plan.piece;
    return left < self->plan.piece ? left : self->plan.piece;
}

static size_t element_size (const exchange_t *self, bool wide)
{
    return combine_size (self->head.terms.type, wide);
}

static bool has_grant (const exchange_t *self, size_t index)
{
    const exchange_task_t *state = &self->tasks[index];
    return !self->plan.tasks.items[index].paced ||
           state->next < state->granted + self->plan.window || PLANTED (GRANTS_IGNORED);
}

static bool is_copy (const exchange_t *self, const plan_task_t *task)
{
    return !task->target_count && task->source_count == 1 && task->input != task->output &&
           is_own (self, &self->plan.sources.items[task->first_source]);
}

static bool can_advance (const exchange_t *self, size_t index)
{
    const plan_task_t *task = &self->plan.tasks.items[index];
    const exchange_task_t *state = &self->tasks[index];
    if (state->next == state->pieces || state->missing)
        return false;
    if (!task->target_count)
        return !is_copy (self, task) ||
               (state->next - state->granted) * self->plan.piece * element_size (self, false) <
                   COPY_BYTES;
    return state->unsent < UNSENT_MAX && has_grant (self, index) &&
           (self->agreed ||
            count_in_piece (self, task, state->next) * element_size (self, task->wide) <=
                self->allowance);
}

/*  Combines the next piece of a task's sources into result. */
static void combine_piece (const exchange_t *self, size_t index, const void *input, void *result)
{
    const plan_task_t *task = &self->plan.tasks.items[index];
    combine_part_t few[PARTS_ON_STACK], *parts = few;
    if (task->source_count > PARTS_ON_STACK)
        parts = memory_new (task->source_count * sizeof (*parts));
    for (size_t i = 0; i < task->source_count; i++) {
        const plan_source_t *source = &self->plan.sources.items[task->first_source + i];
        const exchange_inlet_t *inlet = &self->inlets[task->first_source + i];
        parts[i] = (combine_part_t){is_own (self, source) ? input : inlet->pieces.items[0]->data,
                                    source->wide};
    }
    combine (&self->head.terms, parts, task->source_count,
             count_in_piece (self, task, self->tasks[index].next), task->divisor, result,
             task->wide);
    if (parts != few)
        free (parts);
}

/*  Releases the pieces that a task has used, and lets their senders send more. */
static void consume_pieces (exchange_t *self, context_t *ctx, size_t index)
{
    const plan_task_t *task = &self->plan.tasks.items[index];
    exchange_task_t *state = &self->tasks[index];
    const size_t used = ++state->next, window = self->plan.window;
    const size_t step = window / 8 ? window / 8 : 1;
    const bool grants = used % step == 0 && used - step + window < state->pieces;
    for (size_t i = task->first_source; i < task->first_source + task->source_count; i++) {
        const plan_source_t *source = &self->plan.sources.items[i];
        exchange_inlet_t *inlet = &self->inlets[i];
        if (is_own (self, source))
            continue;
        payload_release (&inlet->pieces.items[0]);
        array_remove (&inlet->pieces, 0);
        state->missing += !inlet->pieces.count;
        if (!source->paced || !grants)
            continue;
        comm_head_t head = self->head;
        head.kind = COMM_GRANT;
        head.stream = source->stream;
        head.piece = used;
        post_tell (self->scope->post, ctx, &source->rank, 1, &head);
    }
    self->tasks_left -= used == state->pieces;
}

/*  Returns a piece of the caller's memory as a payload. A call in place overwrites a piece only after its targets have
    received it, and they drop a repetition unread. */
static payload_t *lend (exchange_t *self, const record_bytes_t *data)
{
    while (self->loans.count && !loan_is_in_use (self->loans.items[0])) {
        loan_end (&self->loans.items[0]);
        array_remove (&self->loans, 0);
    }
    payload_t *loan = loan_new (data->data, data->size);
    *array_add (&self->loans) = loan;
    return payload_retain (loan);
}

/*  Takes over copy, which may be NULL. */
static void send_piece (exchange_t *self, context_t *ctx, size_t index, const record_bytes_t *data,
                        payload_t *copy)
{
    const plan_task_t *task = &self->plan.tasks.items[index];
    exchange_piece_t *piece = memory_new (sizeof (*piece));
    *piece = (exchange_piece_t){self->unsent, &self->unsent, self, index, copy};
    if (self->unsent)
        self->unsent->link = &piece->next;
    self->unsent = piece;
    self->tasks[index].unsent++;
    if (!self->agreed)
        self->allowance -= data->size;
    comm_head_t head = self->head;
    head.stream = task->stream;
    head.piece = self->tasks[index].next;
    head.count = task->count;
    post_send (self->scope->post, ctx, &self->plan.targets.items[task->first_target],
               task->target_count, &head, data, copy, piece);
}

static void advance (exchange_t *self, context_t *ctx, size_t index)
{
    const plan_task_t *task = &self->plan.tasks.items[index];
    const size_t piece = self->tasks[index].next;
    const size_t offset = piece * self->plan.piece * element_size (self, false);
    const uint8_t *input = task->input ? (const uint8_t *)task->input + offset : NULL;
    uint8_t *result = task->output ? (uint8_t *)task->output + offset : NULL;
    record_bytes_t data = {input,
                           count_in_piece (self, task, piece) * element_size (self, task->wide)};
    payload_t *copy = NULL;
    if (data.size && !result && (task->source_count > 1 || task->copies))
        copy = payload_alloc (data.size, &result);
    if (data.size && result) {
        combine_piece (self, index, input, result);
        data.data = result;
    }
    if (task->target_count && !copy && self->tasks[index].pieces > 1 &&
        self->scope->layout.host_count > 1)
        copy = lend (self, &data);
    if (task->target_count)
        send_piece (self, ctx, index, &data, copy);
    else
        payload_release (&copy);
    consume_pieces (self, ctx, index);
    if (is_copy (self, task) && piece + 1 < self->tasks[index].pieces)
        post_ask_turn (self->scope->post, ctx);
}

static void run_task (exchange_t *self, context_t *ctx, size_t index)
{
    while (can_advance (self, index))
        advance (self, ctx, index);
}

/*  Tasks take turns, so that the queue of p2p has pieces for all ranks from the start. */
static void run_tasks (exchange_t *self, context_t *ctx)
{
    for (bool advanced = true; advanced;) {
        advanced = false;
        for (size_t i = 0; i < self->plan.tasks.count; i++)
            if (can_advance (self, i)) {
                advance (self, ctx, i);
                advanced = true;
            }
    }
}

static int compare_sources (const plan_source_t *a, const plan_source_t *b)
{
    if (a->rank != b->rank)
        return a->rank < b->rank ? -1 : 1;
    return a->stream < b->stream ? -1 : a->stream > b->stream;
}

static int compare_indexes (const void *a, const void *b, void *sources)
{
    const plan_source_t *items = sources;
    return compare_sources (&items[*(const size_t *)a], &items[*(const size_t *)b]);
}

void exchange_start (exchange_t *self, context_t *ctx)
{
    plan_t *plan = &self->plan;
    plan_make (plan, &self->scope->layout, &self->call->arguments);
    self->tasks = memory_new ((plan->tasks.count + 1) * sizeof (*self->tasks));
    self->inlets = memory_new ((plan->sources.count + 1) * sizeof (*self->inlets));
    self->lookup = memory_new ((plan->sources.count + 1) * sizeof (*self->lookup));
    self->tasks_left = plan->tasks.count;
    for (size_t index = 0; index < plan->tasks.count; index++) {
        const plan_task_t *task = &plan->tasks.items[index];
        self->tasks[index].pieces = plan_count_pieces (plan, task);
        for (size_t i = task->first_source; i < task->first_source + task->source_count; i++) {
            self->inlets[i].task = index;
            self->lookup[i] = i;
            self->tasks[index].missing += !is_own (self, &plan->sources.items[i]);
        }
    }
    qsort_r (self->lookup, plan->sources.count, sizeof (*self->lookup), compare_indexes,
             plan->sources.items);
    note_progress (self, ctx);
    run_tasks (self, ctx);
}

void exchange_agree (exchange_t *self, context_t *ctx)
{
    if (self->agreed || exchange_has_failed (self))
        return;
    self->agreed = true;
    note_progress (self, ctx);
    run_tasks (self, ctx);
}

void exchange_resume (exchange_t *self, context_t *ctx)
{
    for (size_t i = 0; !exchange_has_failed (self) && i < self->plan.tasks.count; i++) {
        exchange_task_t *state = &self->tasks[i];
        if (state->next < state->pieces && is_copy (self, &self->plan.tasks.items[i])) {
            state->granted = state->next;
            note_progress (self, ctx);
            run_task (self, ctx, i);
        }
    }
}

/*  ---- events --------------------------------------------------------------------------------- */

static size_t find_source (const exchange_t *self, const plan_source_t *wanted)
{
    for (size_t low = 0, high = self->plan.sources.count; low < high;) {
        const size_t middle = low + (high - low) / 2, index = self->lookup[middle];
        const int order = compare_sources (wanted, &self->plan.sources.items[index]);
        if (!order)
            return index;
        low = order > 0 ? middle + 1 : low;
        high = order > 0 ? high : middle;
    }
    return LAYOUT_NONE;
}

static int receive_piece (exchange_t *self, context_t *ctx, size_t rank, const comm_head_t *head,
                          payload_t *data, nexus_error_t *error)
{
    const size_t own = self->scope->post->rank;
    const size_t index = find_source (self, &(plan_source_t){.rank = rank, .stream = head->stream});
    if (index == LAYOUT_NONE)
        return nexus_error_set (error, NEXUS_INVALID, "rank %zu expects no such data from rank %zu",
                                own, rank);
    exchange_inlet_t *inlet = &self->inlets[index];
    const plan_task_t *task = &self->plan.tasks.items[inlet->task];
    if (head->count != task->count)
        return nexus_error_set (error, NEXUS_INVALID,
                                "the calls do not match: in %s, rank %zu sends %llu elements to "
                                "rank %zu, which expects %zu",
                                record_choice_name (&comm_operation_choices, head->terms.operation),
                                rank, (unsigned long long)head->count, own, task->count);
    if (head->piece != inlet->received || head->piece >= self->tasks[inlet->task].pieces ||
        inlet->pieces.count >= self->plan.window ||
        (data ? data->size : 0) != count_in_piece (self, task, head->piece) *
                                       element_size (self, self->plan.sources.items[index].wide))
        return nexus_error_set (error, NEXUS_INVALID,
                                "rank %zu has sent a piece that rank %zu does not expect", rank,
                                own);
    inlet->received++;
    self->tasks[inlet->task].missing -= !inlet->pieces.count;
    *array_add (&inlet->pieces) = data ? payload_retain (data) : NULL;
    run_task (self, ctx, inlet->task);
    return 0;
}

static void receive_grant (exchange_t *self, context_t *ctx, size_t rank, const comm_head_t *head)
{
    for (size_t i = 0; i < self->plan.tasks.count; i++) {
        const plan_task_t *task = &self->plan.tasks.items[i];
        if (task->paced && task->stream == head->stream &&
            self->plan.targets.items[task->first_target] == rank) {
            self->tasks[i].granted = head->piece;
            run_task (self, ctx, i);
        }
    }
}

int exchange_receive (exchange_t *self, context_t *ctx, size_t rank, const comm_head_t *head,
                      payload_t *data, nexus_error_t *error)
{
    if (exchange_has_failed (self))
        return 0;
    note_progress (self, ctx);
    if (head->kind == COMM_DATA || head->kind == COMM_MESSAGE)
        return receive_piece (self, ctx, rank, head, data, error);
    if (head->kind == COMM_GRANT)
        receive_grant (self, ctx, rank, head);
    return 0;
}

void exchange_sent (void *context, context_t *ctx)
{
    exchange_piece_t *piece = context;
    exchange_t *self = piece->exchange;
    const size_t index = piece->task;
    *piece->link = piece->next;
    if (piece->next)
        piece->next->link = piece->link;
    free_piece (piece);
    self->tasks[index].unsent--;
    note_progress (self, ctx);
    if (!exchange_has_failed (self))
        run_task (self, ctx, index);
}

/*  ---- other members -------------------------------------------------------------------------- */

static void mark_targets (const exchange_t *self, const plan_task_t *task, size_t count,
                          bool *members)
{
    for (size_t i = task->first_target; i < task->first_target + count; i++)
        members[self->scope->layout.members[self->plan.targets.items[i]]] = true;
}

/*  Marks the sources that have sent at most that many pieces. */
static void mark_sources (const exchange_t *self, const plan_task_t *task, size_t pieces,
                          bool *members)
{
    for (size_t i = task->first_source; i < task->first_source + task->source_count; i++) {
        const plan_source_t *source = &self->plan.sources.items[i];
        if (!is_own (self, source) && self->inlets[i].received <= pieces)
            members[self->scope->layout.members[source->rank]] = true;
    }
}

void exchange_mark_reached (const exchange_t *self, bool *members)
{
    for (size_t i = 0; i < self->plan.tasks.count; i++) {
        const plan_task_t *task = &self->plan.tasks.items[i];
        mark_targets (self, task, self->tasks[i].next ? task->target_count : 0, members);
    }
}

void exchange_mark_needed (const exchange_t *self, bool *members)
{
    for (size_t i = 0; i < self->plan.tasks.count; i++) {
        const plan_task_t *task = &self->plan.tasks.items[i];
        const exchange_task_t *state = &self->tasks[i];
        mark_sources (self, task, state->pieces - 1, members);
        mark_targets (self, task, state->next < state->pieces ? task->target_count : 0, members);
    }
}

void exchange_mark_awaited (const exchange_t *self, bool *members)
{
    for (size_t i = 0; i < self->plan.tasks.count; i++) {
        const plan_task_t *task = &self->plan.tasks.items[i];
        const exchange_task_t *state = &self->tasks[i];
        if (state->next < state->pieces) {
            mark_sources (self, task, state->next, members);
            mark_targets (self, task, !has_grant (self, i), members);
        }
        mark_targets (self, task, state->unsent ? task->target_count : 0, members);
    }
}
