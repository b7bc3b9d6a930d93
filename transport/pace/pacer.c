/*  pacer - the actor that limits what a worker sends over slow links */
#include "transport/pace/pacer.h"

#include "transport/link.h"
#include "transport/pace/pace.h"
#include "transport/pace/pace_socket.h"

RECORD_ENUM_DEFINE (pace_kind, PACE_KINDS)

#define RECORD_SELF pace_watch_t
RECORD_DEFINE (pace_watch, 300, 0, "Names a socket that is paced.", PACE_WATCH)
#undef RECORD_SELF
#define RECORD_SELF pace_sample_t
RECORD_DEFINE (pace_sample, 0, 0, "What was measured on a socket.", PACE_SAMPLE)
#undef RECORD_SELF
#define RECORD_SELF pace_report_t
RECORD_DEFINE (pace_report, 301, 0, "What a rank has measured on its sockets.", PACE_REPORT)
#undef RECORD_SELF
#define RECORD_SELF pace_rate_t
RECORD_DEFINE (pace_rate, 0, 0, "The limit of a socket.", PACE_RATE)
#undef RECORD_SELF
#define RECORD_SELF pace_rates_t
RECORD_DEFINE (pace_rates, 302, 0, "How fast the sockets of a rank may send.", PACE_RATES)
#undef RECORD_SELF
#define RECORD_SELF pace_traffic_t
RECORD_DEFINE (pace_traffic, 303, 0, "What a worker sends besides tensors.", PACE_TRAFFIC)
#undef RECORD_SELF

/* clang-format off */
#define PACE_ONE_WAY(F) \
    F (KEY, peer, _, .doc = "The node at the far end.") \
    F (INT, queue_us, _, .unit = "us", .doc = "How long a packet has waited on its way there.")
RECORD_DECLARE (pace_one_way, PACE_ONE_WAY)
/* clang-format on */
#define RECORD_SELF pace_one_way_t
RECORD_DEFINE (pace_one_way, 0, 0, "What pacer_note_queue sends.", PACE_ONE_WAY)
#undef RECORD_SELF

enum {
    LOAD_STEPS = 2 * PACE_STEPS,
    ANSWER_MS = 5000,    /* a rank decides by itself if its worker is silent for longer */
    ASK_MS_MAX = 600000, /* ... and reports less and less often */
    SAMPLES_MAX = 4096,  /* in a report */
    TRAFFIC_MIN = 1024   /* bytes a second; less is heartbeats */
};

static const record_key_t own = {{0}}; /* the owner of the sockets of this process */

typedef struct {
    const pacer_args_t *args;
    ARRAY (pace_socket_t) sockets;
    pace_t pace;
    unsigned steps;
    link_load_t load;
    bool has_master;        /* this is a worker, and it has a connection to a master */
    pace_traffic_t traffic; /* as told last */
    tally_t tally;          /* for the meter; in a rank, for the next report */

    /*  In a rank. */
    int64_t led_until_ms; /* the worker decides */
    int64_t reported_ms;
    int64_t pause_ms; /* between reports that get no answer */
    bool active;      /* data has moved in the last step */
} pacer_t;

static void send_watch (context_t *ctx, int fd, pace_watch_t watch)
{
    address_t pacer = address_local ("pacer", 0);
    watch.fd = (uint64_t)fd;
    watch.cookie = pace_socket_id (fd);
    if (watch.cookie)
        context_send (ctx, &pacer, &pace_watch_record, &watch);
}

void pacer_watch (context_t *ctx, int fd, const record_key_t *peer, pace_kind_t kind)
{
    send_watch (ctx, fd, (pace_watch_t){.peer = *peer, .kind = (int)kind});
}

void pacer_watch_hosted (context_t *ctx, int fd, const record_key_t *peer, const char *job_id)
{
    send_watch (ctx, fd, (pace_watch_t){.peer = *peer, .kind = PACE_TUNNEL, .hosted_job = job_id});
}

void pacer_note_queue (context_t *ctx, const record_key_t *peer, int64_t queue_us)
{
    address_t pacer = address_local ("pacer", 0);
    context_send (ctx, &pacer, &pace_one_way_record, &(pace_one_way_t){*peer, queue_us});
}

static void send_tally (context_t *ctx, const char *actor, tally_t *tally)
{
    address_t to = address_local (actor, 0);
    tally_rows_t rows = tally_list (tally);
    if (rows.rows.count)
        context_send (ctx, &to, &tally_rows_record, &rows);
    tally_clear (tally);
}

void pacer_take_tally (context_t *ctx, tally_t *tally)
{
    send_tally (ctx, "pacer", tally);
}

static pace_socket_t *find_socket (const pacer_t *self, uint64_t id, size_t likely)
{
    for (size_t i = 0; i < self->sockets.count; i++) {
        pace_socket_t *socket = &self->sockets.items[(likely + i) % self->sockets.count];
        if (socket->sample.id == id)
            return socket;
    }
    return NULL;
}

static void take_watch (pacer_t *self, const pace_watch_t *watch, int64_t now_ms)
{
    pace_socket_t *socket = find_socket (self, watch->cookie, 0);
    self->has_master |= watch->kind == PACE_CONTROL;
    if (!socket && self->sockets.count < PACE_SOCKETS_MAX)
        *array_add (&self->sockets) = pace_socket_make (watch, now_ms);
    else if (socket && watch->kind == PACE_TUNNEL)
        socket->sample.kind = PACE_TUNNEL;
}

static void take_one_way (pacer_t *self, const pace_one_way_t *news, int64_t now_ms)
{
    for (size_t i = 0; i < self->sockets.count; i++)
        if (record_key_equal (&self->sockets.items[i].sample.peer, &news->peer))
            pace_socket_note_queue (&self->sockets.items[i], news->queue_us, now_ms);
}

/*  What a rank sends to its own worker stays on the machine. */
static void take_rows (pacer_t *self, const tally_rows_t *rows)
{
    for (size_t i = 0; i < rows->rows.count; i++)
        if (!record_key_equal (&rows->rows.items[i].peer, &self->args->worker))
            tally_add (&self->tally, &rows->rows.items[i]);
}

static void count_sent (pacer_t *self, pace_socket_t *socket)
{
    uint64_t bytes = socket->sent - socket->counted;
    socket->counted = socket->sent;
    if (bytes)
        tally_add (
            &self->tally,
            &(tally_row_t){.peer = socket->sample.peer,
                           .job_id = socket->hosted_job,
                           .counts = {.sent = bytes, .tunnels = *socket->hosted_job ? bytes : 0}});
}

static link_load_t current_load (const pacer_t *self, uint64_t sent)
{
    const uint64_t carries = (uint64_t)self->pace.load.carries;
    return (link_load_t){carries && sent > carries ? sent : carries, sent};
}

/*  ---- in a worker --------------------------------------------------------------------------- */

/*  If a rank uses a tunnel, it sees only loopback, and the slow socket is the worker's. */
static void take_report (pacer_t *self, context_t *ctx, const message_t *message, int64_t now_ms)
{
    const pace_report_t *report = message->body;
    const record_key_t *rank = &message->from.node;
    size_t count = report->samples.count;
    pace_rates_t rates = {.rates = {memory_new ((count + 1) * sizeof (pace_rate_t)), count},
                          .sent = self->load.sent};
    for (size_t i = 0; i < count; i++) {
        pace_sample_t sample = report->samples.items[i];
        sample.kind = PACE_TENSORS; /* a task can send anything */
        pace_note (&self->pace, rank, &sample, now_ms);
        rates.rates.items[i] = (pace_rate_t){sample.id, pace_limit_of (&self->pace, rank, &sample)};
        if (pace_is_slow (&self->pace, &sample.peer))
            rates.carries = current_load (self, self->load.sent).bytes_per_s;
    }
    for (size_t i = 0; i < report->rows.count; i++) {
        const tally_row_t *row = &report->rows.items[i];
        tally_add (&self->tally, &(tally_row_t){.peer = row->peer,
                                                .task = *rank,
                                                .counts = {.sent = row->counts.sent,
                                                           .rounds = row->counts.rounds,
                                                           .repeated = row->counts.repeated}});
    }
    context_send (ctx, &message->from, &pace_rates_record, &rates);
    free (rates.rates.items);
}

/*  ---- in a rank ----------------------------------------------------------------------------- */

/*  A rank that talks only to its own worker has nothing to report. */
static void report (pacer_t *self, context_t *ctx, int64_t now_ms)
{
    bool was_active = self->active, led = now_ms < self->led_until_ms, remote = false;
    self->active = self->tally.rows.count > 0;
    for (size_t i = 0; i < self->sockets.count; i++) {
        const pace_sample_t *sample = &self->sockets.items[i].sample;
        self->active |= sample->busy || sample->bytes_per_s;
        remote |= !record_key_equal (&sample->peer, &self->args->worker);
    }
    int64_t pause_ms = !led                         ? self->pause_ms
                       : self->active || was_active ? 0
                                                    : LOAD_STEPS * PACE_STEP_MS;
    if (!remote || now_ms - self->reported_ms < pause_ms)
        return;
    address_t to = address_remote (&self->args->worker, "pacer", 0);
    size_t count = self->sockets.count < SAMPLES_MAX ? self->sockets.count : SAMPLES_MAX;
    size_t rows = self->tally.rows.count < SAMPLES_MAX ? self->tally.rows.count : SAMPLES_MAX;
    pace_report_t body = {{memory_new (count * sizeof (pace_sample_t)), count},
                          {self->tally.rows.items, rows}};
    for (size_t i = 0; i < count; i++)
        body.samples.items[i] = self->sockets.items[i].sample;
    context_send (ctx, &to, &pace_report_record, &body);
    free (body.samples.items);
    tally_clear (&self->tally);
    self->reported_ms = now_ms;
    if (!led && self->pause_ms < ASK_MS_MAX)
        self->pause_ms = 2 * self->pause_ms + 1000;
}

static void take_rates (pacer_t *self, const pace_rates_t *rates, int64_t now_ms)
{
    for (size_t i = 0; i < rates->rates.count; i++) {
        pace_socket_t *socket = find_socket (self, rates->rates.items[i].id, i);
        if (socket)
            pace_socket_limit (socket, rates->rates.items[i].bytes_per_s);
    }
    self->load = (link_load_t){.bytes_per_s = rates->carries, .sent = rates->sent};
    self->led_until_ms = now_ms + ANSWER_MS;
    self->pause_ms = 0;
}

/*  ---- steps --------------------------------------------------------------------------------- */

static uint64_t take_rate (pacer_t *self, pace_kind_t kind)
{
    double bytes = self->pace.sent[kind];
    self->pace.sent[kind] = 0;
    return (uint64_t)(bytes * PACE_STEPS / LOAD_STEPS);
}

static void tell_load (pacer_t *self, context_t *ctx, bool led)
{
    uint64_t sent = take_rate (self, PACE_TENSORS);
    if (!led)
        self->load = current_load (self, sent);
    if (self->load.bytes_per_s)
        context_send (ctx, &self->args->lane, &link_load_record, &self->load);
}

/*  The lane has filled its connections, and waits for the result. */
static void tell_measurement (pacer_t *self, context_t *ctx, int64_t now_ms)
{
    if (now_ms >= self->led_until_ms)
        self->load = current_load (self, self->load.sent);
    context_send (ctx, &self->args->lane, &link_load_record, &self->load);
}

static void tell_traffic (pacer_t *self, context_t *ctx, int64_t now_ms)
{
    address_t agent = address_local ("agent", 0), logs = address_local ("logs", 0);
    pace_traffic_t traffic = {take_rate (self, PACE_FILES), take_rate (self, PACE_LOGS),
                              pace_bulk_rate (&self->pace, now_ms)};
    traffic.files *= traffic.files >= TRAFFIC_MIN;
    traffic.logs *= traffic.logs >= TRAFFIC_MIN;
    if (!self->has_master || memcmp (&traffic, &self->traffic, sizeof traffic) == 0)
        return;
    context_send (ctx, &agent, &pace_traffic_record, &traffic);
    context_send (ctx, &logs, &pace_traffic_record, &traffic);
    self->traffic = traffic;
}

static void pacer_timer (void *state, context_t *ctx, uint64_t timer, uint64_t data)
{
    (void)timer, (void)data;
    pacer_t *self = state;
    int64_t now_ms = NS_TO_MS (context_now (ctx));
    bool led = now_ms < self->led_until_ms;
    for (size_t i = self->sockets.count; i-- > 0;)
        if (pace_socket_measure (&self->sockets.items[i], now_ms)) {
            pace_note (&self->pace, &own, &self->sockets.items[i].sample, now_ms);
            count_sent (self, &self->sockets.items[i]);
        } else
            array_remove (&self->sockets, i);
    pace_decide (&self->pace, now_ms);
    for (size_t i = 0; !led && i < self->sockets.count; i++) {
        pace_socket_t *socket = &self->sockets.items[i];
        pace_socket_limit (socket, pace_limit_of (&self->pace, &own, &socket->sample));
    }
    if (!record_key_is_zero (&self->args->worker))
        report (self, ctx, now_ms);
    if (++self->steps % LOAD_STEPS == 0) {
        tell_load (self, ctx, led);
        tell_traffic (self, ctx, now_ms);
    }
    if (self->has_master && self->steps % PACE_STEPS == 0) {
        send_tally (ctx, "meter", &self->tally);
        send_tally (ctx, "meter", &self->pace.rates);
    }
    context_after (ctx, MS_TO_NS (PACE_STEP_MS), 0);
}

/*  ---- the actor ----------------------------------------------------------------------------- */

static int pacer_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    (void)error;
    pacer_t *self = state;
    self->args = args;
    context_after (ctx, MS_TO_NS (PACE_STEP_MS), 0);
    return 0;
}

static void pacer_receive (void *state, context_t *ctx, const message_t *message)
{
    pacer_t *self = state;
    int64_t now_ms = NS_TO_MS (context_now (ctx));
    if (message->role == ROLE_LOCAL && message_body (message, pace_watch))
        take_watch (self, message->body, now_ms);
    else if (message->role == ROLE_LOCAL && message_body (message, tally_rows))
        take_rows (self, message->body);
    else if (message->role == ROLE_LOCAL && message_body (message, pace_one_way))
        take_one_way (self, message->body, now_ms);
    else if (message->role == ROLE_LOCAL && message_body (message, link_measure))
        tell_measurement (self, ctx, now_ms);
    else if (message->role == ROLE_TASK && message_body (message, pace_report))
        take_report (self, ctx, message, now_ms);
    else if (message->role == ROLE_WORKER && message_body (message, pace_rates) &&
             record_key_equal (&message->from.node, &self->args->worker))
        take_rates (self, message->body, now_ms);
}

static void pacer_stop (void *state, context_t *ctx)
{
    (void)ctx;
    pacer_t *self = state;
    array_free (&self->sockets);
    pace_free (&self->pace);
    tally_free (&self->tally);
}

const behaviour_t pacer_behaviour = {
    .name = "pacer",
    .state_size = sizeof (pacer_t),
    .start = pacer_start,
    .receive = pacer_receive,
    .timer = pacer_timer,
    .stop = pacer_stop,
};
