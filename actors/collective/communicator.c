/*  communicator - collectives and messages between any ranks of a job */
#include "actors/collective/communicator.h"

#include "actors/collective/comm.h"

#include <stdatomic.h>
#include <stdio.h>

/* clang-format off */
#define RECORD_SELF communicator_memory_t
RECORD_DEFINE (communicator_memory, 0, 0, "Use shared memory.", COMMUNICATOR_MEMORY)
#undef RECORD_SELF
#define RECORD_SELF communicator_open_t
RECORD_DEFINE (communicator_open, 0, 0, "Make a communicator.", COMMUNICATOR_OPEN)
#undef RECORD_SELF
#define RECORD_SELF communicator_opened_t
RECORD_DEFINE (communicator_opened, 0, 0, "A new communicator.", COMMUNICATOR_OPENED)
#undef RECORD_SELF
#define RECORD_SELF communicator_call_t
RECORD_DEFINE (communicator_call, 0, 0, "Start a call.", COMMUNICATOR_CALL)
#undef RECORD_SELF
#define RECORD_SELF communicator_close_t
RECORD_DEFINE (communicator_close, 0, 0, "Destroy a communicator.", COMMUNICATOR_CLOSE)
#undef RECORD_SELF
#define RECORD_SELF communicator_leave_t
RECORD_DEFINE (communicator_leave, 0, 0, "Leave the group.", COMMUNICATOR_LEAVE)
#undef RECORD_SELF
/* clang-format on */

enum { FAILED_LEAVE_MS = 3000, EARLY_BYTES_MAX = 1 << 30 };

typedef struct {
    const communicator_args_t *args;
    p2p_args_t p2p_args;
    post_t post;
    message_t *view; /* or NULL */
    deadlines_t deadlines;
    ARRAY (comm_t *) comms;
    ARRAY (comm_id_t) made; /* for each name and list of ranks: the next instance */
    ARRAY (early_t) early;  /* for communicators that the program has not made yet */
    message_t *leave;
    int64_t leave_since_ns;  /* or since it has made progress */
    size_t undelivered;      /* parcels, when check_leave has looked last */
    uint64_t pushed, pulled; /* bytes that are added to args->shared */
    struct {
        post_traffic_t sent, received;
        uint64_t succeeded;
        bool waits;
    } reported; /* to the contributor */
} communicator_t;

/*  ---- parcels -------------------------------------------------------------------------------- */

static bool is_same_series (const comm_id_t *a, const comm_id_t *b)
{
    return a->name == b->name && a->members == b->members && a->attempts == b->attempts;
}

static bool is_same (const comm_id_t *a, const comm_id_t *b)
{
    return is_same_series (a, b) && a->instance == b->instance;
}

static comm_id_t *find_series (const communicator_t *self, const comm_id_t *id)
{
    for (size_t i = 0; i < self->made.count; i++)
        if (is_same_series (&self->made.items[i], id))
            return &self->made.items[i];
    return NULL;
}

static void answer_closed (communicator_t *self, context_t *ctx, size_t rank,
                           const comm_head_t *head, const payload_t *data)
{
    if (head->kind == COMM_MESSAGE)
        post_return_credit (&self->post, ctx, rank, data ? data->size : 0);
    if (head->kind == COMM_READY || head->kind == COMM_OFFER || head->kind == COMM_PROBE)
        post_tell (&self->post, ctx, &rank, 1, &(comm_head_t){.kind = COMM_CLOSED, .id = head->id});
}

static void route (communicator_t *self, context_t *ctx, size_t rank, const comm_head_t *head,
                   payload_t *data)
{
    for (size_t i = 0; i < self->comms.count; i++) {
        comm_t *comm = self->comms.items[i];
        if (!comm->destroyed && is_same (&comm->scope.id, &head->id)) {
            comm_receive (comm, ctx, rank, head, data);
            return;
        }
    }
    const comm_id_t *series = find_series (self, &head->id);
    if (series && head->id.instance < series->instance)
        answer_closed (self, ctx, rank, head, data);
    else
        *array_add (&self->early) = early_keep (&self->post, rank, head, data);
}

static void set_lost (void *owner, context_t *ctx, size_t rank, const char *why)
{
    communicator_t *self = owner;
    if (rank >= self->post.world || self->post.peers[rank].lost)
        return;
    self->post.peers[rank].lost = memory_copy_text (why);
    for (size_t i = 0; i < self->comms.count; i++)
        comm_lose (self->comms.items[i], ctx, rank, why);
}

static void take_parcel (void *owner, context_t *ctx, size_t rank, const record_bytes_t *bytes,
                         payload_t *data)
{
    communicator_t *self = owner;
    _Alignas(16) char room[2 * P2P_HEAD_MAX];
    arena_t arena;
    comm_head_t head;
    nexus_error_t error;
    if (rank >= self->post.world || rank == self->post.rank || self->post.peers[rank].lost)
        return;
    arena_init (&arena, 0, room, sizeof (room));
    post_count_received (&self->post, rank, data ? data->size : 0);
    if (record_decode (&comm_head_record, bytes->data, bytes->size, &arena, &head, &error) < 0)
        set_lost (self, ctx, rank, "sends data that this release cannot read");
    else if (head.kind == COMM_CREDIT)
        post_add_credit (&self->post, rank, head.count);
    else
        route (self, ctx, rank, &head, data);
    /*  Senders limit this for each call, but not the number of communicators or of failed calls. */
    if (self->post.peers[rank].kept >
        (self->args->early_max ? self->args->early_max : EARLY_BYTES_MAX))
        set_lost (self, ctx, rank, "has sent too much data for calls that others have not started");
    arena_reset (&arena);
}

static void take_sent (void *owner, context_t *ctx, void *context)
{
    (void)owner;
    if (context)
        exchange_sent (context, ctx);
}

static const p2p_events_t events = {.received = take_parcel, .sent = take_sent, .lost = set_lost};

/*  ---- the program ---------------------------------------------------------------------------- */

static comm_id_t make_id (communicator_t *self, const char *name, const record_ints_t *ranks)
{
    comm_id_t id = {0};
    for (const char *letter = name; *letter; letter++)
        id.name = terms_digest (id.name, (unsigned char)*letter);
    for (size_t i = 0; i < ranks->count; i++) {
        id.members = terms_digest (id.members, (uint64_t)ranks->items[i]);
        id.attempts = terms_digest (id.attempts, self->post.peers[ranks->items[i]].attempt);
    }
    comm_id_t *series = find_series (self, &id);
    if (!series)
        *(series = array_add (&self->made)) = id;
    id.instance = series->instance++;
    return id;
}

static void open_comm (communicator_t *self, context_t *ctx, const message_t *request,
                       const communicator_open_t *open)
{
    const group_view_t *view = self->view ? message_body (self->view, group_view) : NULL;
    const char *name = open->name ? open->name : "";
    nexus_error_t error = {NEXUS_UNAVAILABLE, "this rank has not joined its group"};
    int rc = view ? 0 : -1;
    for (size_t i = 0; rc == 0 && open->ranks.count > 1 && i < open->ranks.count; i++)
        rc = p2p_check (view, (size_t)open->ranks.items[i], &error);
    if (rc < 0) {
        context_reply_failure (ctx, request, error.code, "%s", error.text);
        return;
    }
    if (open->ranks.count > 1)
        p2p_start (self->post.p2p, ctx);
    const comm_id_t id = make_id (self, name, &open->ranks);
    comm_t *comm = comm_new (&self->post, view, name, &open->ranks, &id);
    *array_add (&self->comms) = comm;
    size_t kept = 0;
    for (size_t i = 0; i < self->early.count; i++) {
        early_t *parcel = &self->early.items[i];
        if (is_same (&parcel->head.id, &id)) {
            comm_receive (comm, ctx, parcel->rank, &parcel->head, parcel->data);
            early_free (parcel);
        } else {
            self->early.items[kept++] = *parcel;
        }
    }
    self->early.count = kept;
    for (size_t rank = 0; rank < self->post.world; rank++)
        if (self->post.peers[rank].lost)
            comm_lose (comm, ctx, rank, self->post.peers[rank].lost);
    const layout_t *layout = &comm->scope.layout;
    context_reply (ctx, request, &communicator_opened_record,
                   &(communicator_opened_t){(uintptr_t)comm, layout_count_sites (layout, view),
                                            layout->host_count});
}

static void close_all (communicator_t *self, context_t *ctx)
{
    char reason[64];
    snprintf (reason, sizeof (reason), "rank %zu has left the group", self->post.rank);
    for (size_t i = 0; i < self->comms.count; i++)
        comm_close (self->comms.items[i], ctx, reason);
}

static void start_call (communicator_t *self, context_t *ctx, const communicator_call_t *start)
{
    comm_call_t *call = (comm_call_t *)(uintptr_t)start->call;
    if (!self->leave_since_ns) {
        comm_start ((comm_t *)(uintptr_t)start->handle, ctx, call);
        return;
    }
    nexus_error_set (&call->error, NEXUS_CANCELLED, "this process leaves the group");
    call->ended (call, ctx);
}

/*  After a failure, the news of it may be for a rank that never answers. */
static void check_leave (communicator_t *self, context_t *ctx)
{
    const communicator_leave_t *leave = message_body (self->leave, communicator_leave);
    const int64_t limit_ms = self->post.has_failed ? FAILED_LEAVE_MS
                             : leave->timeout_ms   ? leave->timeout_ms
                                                   : self->args->timeout_ms;
    const size_t undelivered = p2p_count_undelivered (self->post.p2p);
    if (undelivered < self->undelivered)
        self->leave_since_ns = context_now (ctx);
    self->undelivered = undelivered;
    if (p2p_is_delivered (self->post.p2p))
        context_reply (ctx, self->leave, &done_record, &(done_t){0});
    else if (deadlines_is_over (&self->deadlines, context_now (ctx), self->leave_since_ns,
                                limit_ms))
        context_reply_failure (ctx, self->leave, NEXUS_DEADLINE,
                               "other ranks have not confirmed the data of its communicators");
    else
        return;
    message_release (&self->leave);
}

static void take_view (communicator_t *self, context_t *ctx, const message_t *message,
                       const group_view_t *view)
{
    message_t *before = self->view;
    if (view->members.count != self->post.world)
        return;
    self->view = message_retain ((message_t *)message);
    deadlines_set_cause (&self->deadlines, context_now (ctx), view->waits_for);
    p2p_set_view (self->post.p2p, ctx, view);
    post_set_view (&self->post, view);
    message_release (&before);
}

/*  ---- reports -------------------------------------------------------------------------------- */

static void report (communicator_t *self, context_t *ctx, const comm_wait_t *wait)
{
    const post_t *post = &self->post;
    char whom[COMM_WAIT_TEXT_MAX], text[300] = "";
    if (wait->exchange) {
        comm_describe_wait (wait->exchange, whom);
        snprintf (
            text, sizeof (text), "%s in %.16s of communicator \"%s\"", whom,
            record_choice_name (&comm_operation_choices, wait->exchange->head.terms.operation),
            wait->exchange->scope->name);
    } else if (self->leave) {
        snprintf (text, sizeof (text), "other ranks to confirm its last data, before it leaves");
    }
    const int64_t since_ns = wait->exchange ? wait->since_ns : self->leave_since_ns;
    const exchange_progress_t progress = {
        .waits_for = text,
        .idle_ms = *text ? (uint64_t)NS_TO_MS (context_now (ctx) - since_ns) : 0,
        .calls = post->succeeded - self->reported.succeeded,
        .sent_within = post->sent.within - self->reported.sent.within,
        .sent_between = post->sent.between - self->reported.sent.between,
        .received_within = post->received.within - self->reported.received.within,
        .received_between = post->received.between - self->reported.received.between};
    const address_t contributor = address_local ("contributor", 0);
    if (!*text && !self->reported.waits && !progress.calls)
        return;
    context_send (ctx, &contributor, &exchange_progress_record, &progress);
    self->reported.sent = post->sent;
    self->reported.received = post->received;
    self->reported.succeeded = post->succeeded;
    self->reported.waits = *text;
}

static void count_traffic (communicator_t *self)
{
    const uint64_t pushed = self->post.sent.within + self->post.sent.between;
    const uint64_t pulled = self->post.received.within + self->post.received.between;
    atomic_fetch_add (&self->args->shared->pushed, pushed - self->pushed);
    atomic_fetch_add (&self->args->shared->pulled, pulled - self->pulled);
    self->pushed = pushed;
    self->pulled = pulled;
}

/*  ---- the behaviour -------------------------------------------------------------------------- */

static void communicator_receive (void *state, context_t *ctx, const message_t *message)
{
    communicator_t *self = state;
    const communicator_call_t *start = message_body (message, communicator_call);
    const communicator_open_t *open = message_body (message, communicator_open);
    const communicator_close_t *close = message_body (message, communicator_close);
    const communicator_memory_t *memory = message_body (message, communicator_memory);
    const group_view_t *view = message_body (message, group_view);
    char reason[64];
    if (p2p_receive (self->post.p2p, ctx, message) || message->role != ROLE_LOCAL)
        return;
    if (start) {
        start_call (self, ctx, start);
    } else if (view) {
        take_view (self, ctx, message, view);
    } else if (memory) {
        self->p2p_args.memory = (memory_client_t *)(uintptr_t)memory->memory;
    } else if (open) {
        open_comm (self, ctx, message, open);
    } else if (close && !self->leave_since_ns) {
        snprintf (reason, sizeof (reason), "rank %zu has destroyed the communicator",
                  self->post.rank);
        comm_close ((comm_t *)(uintptr_t)close->handle, ctx, reason);
    } else if (message_body (message, communicator_leave) && !self->leave) {
        self->leave = message_retain ((message_t *)message);
        self->leave_since_ns = context_now (ctx) + 1;
        close_all (self, ctx);
        p2p_tick (self->post.p2p, ctx); /* ranks that leave, too, wait for its receipts */
    }
}

static void reap (communicator_t *self, context_t *ctx)
{
    count_traffic (self);
    for (size_t i = self->comms.count; i-- > 0;) {
        comm_t *comm = self->comms.items[i];
        if (!comm->scope.changed)
            continue;
        comm_reap (comm, ctx);
        if (comm->scope.changed)
            post_ask_turn (&self->post, ctx);
        if (comm->destroyed && comm_is_idle (comm)) {
            comm_destroy (&comm, ctx);
            array_remove (&self->comms, i);
        }
    }
}

static void communicator_end_turn (void *state, context_t *ctx)
{
    communicator_t *self = state;
    p2p_end_turn (self->post.p2p, ctx);
    reap (self, ctx);
    if (self->leave)
        check_leave (self, ctx);
}

static void communicator_timer (void *state, context_t *ctx, uint64_t timer, uint64_t data)
{
    (void)timer;
    communicator_t *self = state;
    comm_wait_t wait = {0};
    if (data == POST_TIMER_RESUME) {
        self->post.resumes = false;
        for (size_t i = 0; i < self->comms.count; i++)
            collectives_resume (&self->comms.items[i]->collectives, ctx);
        return;
    }
    p2p_tick (self->post.p2p, ctx);
    for (size_t i = 0; i < self->comms.count; i++) {
        comm_t *comm = self->comms.items[i];
        comm_forget_strangers (comm);
        for (size_t k = 0; k < self->early.count; k++)
            comm_note_stranger (comm, &self->early.items[k]);
        comm_tick (comm, ctx, &self->deadlines, self->args->timeout_ms, &wait);
    }
    report (self, ctx, &wait);
    context_after (ctx, MS_TO_NS (P2P_TICK_MS), 0);
}

static int communicator_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    (void)error;
    communicator_t *self = state;
    self->args = args;
    self->p2p_args = self->args->p2p;
    post_init (&self->post, p2p_new (ctx, &self->p2p_args, &events, self), self->p2p_args.rank,
               self->args->world);
    context_after (ctx, MS_TO_NS (P2P_TICK_MS), 0);
    return 0;
}

static void communicator_stop (void *state, context_t *ctx)
{
    communicator_t *self = state;
    close_all (self, ctx);
    for (size_t i = 0; i < self->early.count; i++)
        early_free (&self->early.items[i]);
    for (size_t i = 0; i < self->comms.count; i++)
        comm_destroy (&self->comms.items[i], ctx);
    p2p_destroy (&self->post.p2p, ctx);
    post_free (&self->post);
    array_free (&self->comms);
    array_free (&self->made);
    array_free (&self->early);
    message_release (&self->view);
    message_release (&self->leave);
}

const behaviour_t communicator_behaviour = {
    .name = "communicator",
    .state_size = sizeof (communicator_t),
    .start = communicator_start,
    .receive = communicator_receive,
    .timer = communicator_timer,
    .end_turn = communicator_end_turn,
    .stop = communicator_stop,
};
