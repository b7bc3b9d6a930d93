/*  A round asks the directory, lists the ways, and starts them as race.h says. An attempt may last
    longer than its round, so one that hangs does not keep the others from being tried again. */
#include "transport/dial/dialer_private.h"

#include <assert.h>

enum {
    ASKING_MS = 500,    /* for the answer of the directory */
    MISSES_MAX = 30,    /* enough to find one of five masters in 999 of 1,000 cases */
    FAILOVER_MS = 3000, /* a shared endpoint rests while the other masters elect a leader */
    EXPLAIN_MS = 1000,
    ATTEMPT_MS = 2 * HANDSHAKE_MS + CONNECT_MS
};

/*  ---- attempts ---------------------------------------------------------------- */

static void try_way (dialer_t *self, race_way_t *way)
{
    way->state = WAY_CONNECTING;
    way->started_ms = self->facts.now_ms;
    EMIT (self, DIAL_TRY, .way = way->name, .credential = way->credential);
}

static void cancel (dialer_t *self, race_way_t *way)
{
    assert (way && way_is_running (way));
    way->state = WAY_FAILED;
    EMIT (self, DIAL_CANCEL, .way = way->name);
}

static bool all_have_failed (const dialer_t *self)
{
    for (size_t i = 0; i < self->race.ways.count; i++)
        if (!failures_have_recent (&self->failures, &self->race.ways.items[i].name))
            return false;
    return true;
}

static void fail (dialer_t *self, race_way_t *way, attempt_end_t end, const char *reason)
{
    int64_t now_ms = self->facts.now_ms;
    cancel (self, way);
    bool vague = end == ATTEMPT_NOT_CONNECTED && way->name.kind == WAY_DIRECT &&
                 now_ms - way->started_ms < EXPLAIN_MS;
    if (failures_note (&self->failures, &way->name, reason, vague))
        EMIT (self, DIAL_EXPLAIN, .way = way->name);
    if (end == ATTEMPT_FAILED && way->name.kind == WAY_WEBSOCKET)
        self->race.websocket_ms = now_ms + UNLIKELY_MS; /* TLS is expensive for a master */
    if (self->race.once)
        return;
    if (end == ATTEMPT_STRANGER && self->race.misses < MISSES_MAX &&
        !ways_has_own_endpoint (self) && ways_is_shared (self, way->name.endpoint)) {
        /*  A load balancer may choose the right master next time. */
        self->race.misses++;
        self->race.round_ms = now_ms + race_pause_ms (0, false, self->facts.random);
        return;
    }
    if (end == ATTEMPT_REJECTED && !PLANTED (REJECTION_TRIES_ON)) {
        /*  The address is right, and other ways would lead to the same answer. A worker may only
            lack the newest view, and a tunnel must not win for that reason. */
        self->race.rejected = true;
        EMIT (self, DIAL_LOG_REJECTION, .way = way->name);
        race_sweep (&self->race.ways);
    } else if (!self->race.rejected)
        EMIT (self, DIAL_LOG_FAILURES);
    if (!self->connected && (self->race.rejected || all_have_failed (self)))
        EMIT (self, DIAL_UNREACHABLE);
}

void rounds_take_attempt (dialer_t *self, const dial_event_t *event)
{
    race_way_t *way = race_find (&self->race.ways, event->way);
    assert (way && way_is_running (way) && event->end != ATTEMPT_WON);
    if (event->end == ATTEMPT_STRANGER && way->credential + 1 < self->facts.credentials &&
        !PLANTED (FIRST_CREDENTIAL_ONLY)) {
        /*  The peer may not have switched yet. A worse way must not win for that reason. */
        cancel (self, way);
        way->credential++;
        try_way (self, way);
        return;
    }
    if (event->connected && way->state == WAY_CONNECTING) {
        way->state = WAY_HANDSHAKE;
        way->connected_ms = self->facts.now_ms;
    }
    if (event->connected && event->end != ATTEMPT_REJECTED)
        ways_add_websocket (self, event->way); /* this may move the ways */
    if (event->end != ATTEMPT_RUNS)
        fail (self, race_find (&self->race.ways, event->way), event->end, event->text);
}

/*  A name becomes one way for each address. */
void rounds_take_addresses (dialer_t *self, const dial_event_t *event)
{
    ways_t *ways = &self->race.ways;
    race_way_t *way = race_find (ways, event->way);
    cancel (self, way);
    size_t index = (size_t)(way - ways->items);
    array_remove (ways, index);
    for (size_t i = 0; i < event->endpoints->count; i++) {
        race_way_t found =
            race_way_make (WAY_DIRECT, event->way->endpoint, event->endpoints->items[i]);
        if (*found.name.address)
            index += race_insert (ways, index, &found);
    }
}

void rounds_take_winner (dialer_t *self, const way_name_t *name)
{
    /*  The last message of the old connection may have ended the winner's race. */
    const race_way_t *way = race_find (&self->race.ways, name);
    for (size_t i = 0; way && i < self->race.ways.count; i++) {
        const race_way_t *other = &self->race.ways.items[i];
        if (way_is_running (other) && other->started_ms < way->started_ms &&
            !failures_have_recent (&self->failures, &other->name))
            failures_note (&self->failures, &other->name, "no answer in time", false);
    }
    rounds_stop (self);
}

void rounds_expire (dialer_t *self)
{
    for (size_t i = 0; i < self->race.ways.count && !PLANTED (ATTEMPT_NEVER_EXPIRES); i++) {
        race_way_t *way = &self->race.ways.items[i];
        if (way_is_running (way) && self->facts.now_ms - way->started_ms >= ATTEMPT_MS) {
            fail (self, way, ATTEMPT_FAILED, "connection timed out");
            return;
        }
    }
}

/*  ---- rounds ------------------------------------------------------------------ */

static void begin_round (dialer_t *self)
{
    int64_t now_ms = self->facts.now_ms;
    self->race.round_ms =
        now_ms + race_pause_ms (self->race.rounds++, self->race.rejected, self->facts.random);
    self->race.begun = true;
    self->race.rejected = false;
    race_sweep (&self->race.ways);
    if (!self->facts.permitted)
        EMIT (self, DIAL_UNREACHABLE);
    else if (self->all->has_directory) {
        EMIT (self, DIAL_FIND);
        self->race.asking_ms = now_ms + ASKING_MS;
    } else
        ways_add_all (self);
}

/*  Does one thing that is due. Returns the time until the next one; -1: wait for an attempt. */
static int64_t advance (dialer_t *self)
{
    const ways_t *ways = &self->race.ways;
    int64_t now_ms = self->facts.now_ms;
    if (self->race.asking_ms > now_ms)
        return self->race.asking_ms - now_ms;
    if (self->race.asking_ms)
        ways_add_all (self);
    race_next_t next = race_next (ways, now_ms);
    if (next.way && !next.wait_ms)
        try_way (self, next.way);
    if (next.way)
        return next.wait_ms;
    size_t failed = race_count (ways, WAY_FAILED);
    if (self->race.begun && self->race.once) {
        self->race.on = failed < ways->count;
        return -1;
    }
    if (self->race.begun && ways->count && !failed && !self->race.rejected)
        return -1;
    if (self->race.round_ms > now_ms)
        return self->race.round_ms - now_ms;
    begin_round (self);
    return 0;
}

void rounds_advance (dialer_t *self)
{
    int64_t wait_ms = self->race.on ? 0 : -1;
    while (wait_ms == 0)
        wait_ms = advance (self);
    self->due_ms = wait_ms < 0 ? 0 : self->facts.now_ms + wait_ms;
}

static void start (dialer_t *self, bool once, way_kind_t worst, int64_t delay_ms)
{
    self->race.on = true;
    self->race.once = once;
    self->race.worst = worst;
    self->race.begun = false;
    self->race.asking_ms = 0;
    self->race.round_ms = self->facts.now_ms + delay_ms;
    self->race.shared_ms = ways_has_own_endpoint (self) ? self->facts.now_ms + FAILOVER_MS : 0;
    race_sweep (&self->race.ways);
}

void rounds_start (dialer_t *self, int64_t delay_ms)
{
    start (self, false, WAY_WEBSOCKET, delay_ms);
}

void rounds_start_once (dialer_t *self, way_kind_t worst)
{
    if (!self->race.on || self->race.once || PLANTED (REVIEW_ENDS_RACE))
        start (self, true, worst, 0);
}

void rounds_stop (dialer_t *self)
{
    for (size_t i = 0; i < self->race.ways.count && !PLANTED (LOSERS_STAY_OPEN); i++)
        if (way_is_running (&self->race.ways.items[i]))
            cancel (self, &self->race.ways.items[i]);
    array_free (&self->race.ways);
    self->race.on = false;
    self->race.asking_ms = self->due_ms = 0;
}
