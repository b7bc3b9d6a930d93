/*  A connection is replaced only when another one has passed its handshake. Only then is a hello
    sent, because the newest connection counts on the other side. */
#include "transport/dial/dialer_private.h"

#include <assert.h>
#include <stdio.h>

enum {
    AGAIN_MS = 200,
    AGAIN_MAX = 50, /* refusals with that pause */
    AGAIN_LATER_MS = 5000,
    RETURN_MS = 3000,
    SUSPECT_PATIENCE_MS = 7000, /* after a stall; more than the time between two credits */
    ENDED_STALL_MS = 7000,      /* the peer may end a connection before it counts as stalled here */
    SMALL_MS = 1800000 /* after a connection of this age, large segments get another chance */
};

/*  ---- the connection -------------------------------------------------------- */

static void disconnect (dialer_t *self, dial_action_kind_t how)
{
    EMIT (self, how);
    self->connected = self->stalled = self->facts.open = false;
    self->retry_ms = 0;
}

static void on_won (dialer_t *self, const way_name_t *way)
{
    rounds_take_winner (self, way);
    disconnect (self, self->stalled ? DIAL_ABORT : DIAL_CLOSE);
    self->connected = true;
    self->has_left_direct =
        *self->way.endpoint && self->way.kind == WAY_DIRECT && way->kind == WAY_DETOUR;
    self->way = *way;
    self->won_ms = self->facts.now_ms;
    self->stall = (stall_t){0};
    self->has_small_segments = self->small_segments;
    self->has_tiny_segments = self->tiny_segments;
}

static void plan_retry (dialer_t *self)
{
    /*  A door copies each byte, so it is worse than the port of the link. */
    bool is_best = self->way.kind == WAY_DIRECT && !resolve_is_door (self->way.endpoint);
    /*  A worker that restarts refuses the direct way, and then answers the detour that has waited. */
    int64_t pause_ms = self->has_left_direct && !self->retries
                           ? RETURN_MS
                           : race_retry_ms (self->retries - self->has_left_direct);
    self->retry_ms = is_best || PLANTED (DETOUR_STAYS) ? 0 : self->facts.now_ms + pause_ms;
}

static void note_success (dialer_t *self)
{
    failures_end (&self->failures, &self->way);
    EMIT (self, DIAL_LOG_RESET);
    EMIT (self, DIAL_REPORT);
}

static void on_hello (dialer_t *self)
{
    self->refusals = self->retries = self->race.rounds = self->race.misses = 0;
    plan_retry (self);
    note_success (self);
}

static void stop (dialer_t *self, dial_action_kind_t how)
{
    rounds_stop (self);
    disconnect (self, how);
}

static void on_refused (dialer_t *self)
{
    stop (self, DIAL_CLOSE);
    rounds_start (self, self->refusals++ < AGAIN_MAX ? AGAIN_MS : AGAIN_LATER_MS);
}

static void connect_now (dialer_t *self)
{
    self->race.rounds = 0;
    if (!self->connected)
        rounds_start (self, 0);
}

static void renew (dialer_t *self)
{
    stop (self, DIAL_ABORT);
    connect_now (self);
}

static void on_credentials (dialer_t *self)
{
    rounds_stop (self); /* its attempts use the former list */
    if (!self->connected)
        connect_now (self);
    else if (self->stalled)
        rounds_start (self, 0);
}

/*  ---- connections that stall or end ------------------------------------------ */

/*  Decides whether the next connection needs smaller segments. Tiny ones cost a tenth of the rate, but
    with them a worker can at least tell the masters what is wrong. */
static void learn_from_stall (dialer_t *self)
{
    const bool suggests_mtu = stall_suggests_mtu (&self->stall, self->stalls);
    self->tiny_segments |= suggests_mtu && self->has_small_segments;
    if (!self->small_segments && suggests_mtu) {
        self->small_segments = true;
        EMIT (self, DIAL_LOG_MTU);
    }
    self->stalls = stall_count_before (&self->stall, self->stalls) + 1;
}

/*  The MTU is mostly small near one of the ends. So if it is on the way to one master, it is likely
    to be on the way to all, and these connections need not stall first, one after another. */
static void on_small_segments (dialer_t *self, const dialer_t *other)
{
    bool shares_path = record_key_equal (&self->key, &other->key) ||
                       (self->facts.is_master && other->facts.is_master);
    if (shares_path && (!self->small_segments || (other->tiny_segments && !self->tiny_segments))) {
        self->small_segments = true;
        self->tiny_segments = other->tiny_segments;
        rounds_start (self, 0);
    }
}

static void note_stall (dialer_t *self, const char *reason)
{
    if (self->stalled)
        return;
    self->stalled = true;
    EMIT (self, DIAL_LOG_STALL, .reason = reason);
    if (stall_is_stalled (&self->stall, ENDED_STALL_MS))
        learn_from_stall (self);
    if (PLANTED (STALL_CLOSES_AT_ONCE))
        disconnect (self, DIAL_ABORT);
    failures_note (&self->failures, &self->way, reason, false);
    EMIT (self, DIAL_REPORT);
    rounds_start (self, 0);
}

static void on_sample (dialer_t *self, const stall_t *stall, bool lost_address)
{
    bool suspect = stall_count_before (stall, self->stalls) > 0;
    self->stall = *stall;
    if (stall_is_stalled (stall, suspect ? SUSPECT_PATIENCE_MS : STALL_PATIENCE_MS))
        note_stall (self, "the connection makes no progress");
    else if (lost_address)
        note_stall (self, "this machine has lost its address");
    else if (self->stalled && !stall->silent_ms) {
        self->stalled = false;
        self->stalls = 0;
        self->small_segments = self->has_small_segments;
        self->tiny_segments = self->has_tiny_segments;
        rounds_stop (self);
        note_success (self);
    }
}

static void note_end (dialer_t *self, const char *reason)
{
    bool was_open = self->facts.open;
    if (!self->connected) /* its last message has ended it */
        return;
    if (!self->stalled && stall_is_stalled (&self->stall, ENDED_STALL_MS))
        learn_from_stall (self);
    else if (!self->stalled)
        self->stalls = 0;
    if (self->has_small_segments && self->stall.age_ms >= SMALL_MS)
        self->small_segments = false;
    disconnect (self, DIAL_CLOSE);
    if (!was_open) {
        failures_note (&self->failures, &self->way, reason, false);
        EMIT (self, DIAL_LOG_FAILURES);
    }
    EMIT (self, DIAL_UNREACHABLE);
    EMIT (self, DIAL_REPORT);
    if (!self->race.on || self->race.once)
        rounds_start (self, race_pause_ms (self->race.rounds, false, self->facts.random));
}

static void on_tick (dialer_t *self)
{
    int64_t now_ms = self->facts.now_ms;
    rounds_expire (self);
    if (!self->facts.open && now_ms - self->won_ms >= HANDSHAKE_MS &&
        !PLANTED (HELLO_AWAITED_FOREVER))
        note_end (self, "the peer did not answer in time");
    if (self->retry_ms && now_ms >= self->retry_ms) {
        self->retries++;
        plan_retry (self);
        rounds_start_once (self, self->way.kind > WAY_PROXY ? WAY_PROXY : WAY_DIRECT);
    }
}

/*  ---- where the peer is ------------------------------------------------------- */

static void on_start (dialer_t *self, const record_strings_t *endpoints)
{
    endpoints_set (&self->given, endpoints);
    failures_keep (&self->failures, self->has_found ? &self->found : &self->given);
    connect_now (self);
}

static void on_start_beside (dialer_t *self, const dialer_t *other)
{
    self->given = other->given;
    self->small_segments |= other->small_segments;
    self->tiny_segments |= other->tiny_segments;
    if (!self->connected)
        self->way = other->way;
    connect_now (self);
}

static void on_found (dialer_t *self, const record_strings_t *endpoints, const char *detour)
{
    if (endpoints) {
        self->has_found = true;
        endpoints_set (&self->found, endpoints);
        failures_keep (&self->failures, &self->found);
        snprintf (self->detour, sizeof self->detour, "%s", detour);
    }
    if (self->race.on && self->race.begun)
        ways_add_all (self);
}

static void on_moved (dialer_t *self, const record_strings_t *endpoints)
{
    endpoints_set (&self->found, endpoints);
    self->race.rounds = 0;
    self->small_segments &= !endpoints->count; /* the peer may be in another network now */
    if (!self->connected || self->stalled)
        rounds_start (self, 0);
    else if (self->way.kind != WAY_DIRECT)
        rounds_start_once (self, WAY_DIRECT);
    else if (!endpoints_have (&self->found, self->way.endpoint))
        rounds_start_once (self, WAY_DETOUR);
}

/*  ---- steps -------------------------------------------------------------------- */

static void check_invariants (const dialer_t *self)
{
    const ways_t *ways = &self->race.ways;
    size_t running = race_count (ways, WAY_CONNECTING) + race_count (ways, WAY_HANDSHAKE);
    /*  Without a connection that works, it never gives up. */
    assert ((self->connected && !self->stalled) || (self->race.on && !self->race.once));
    assert (self->connected || !self->stalled);
    /*  A race always waits for something, and leaves nothing behind. */
    assert (self->race.on == (self->due_ms || running));
    assert (self->due_ms ? self->due_ms > self->facts.now_ms : !race_count (ways, WAY_WAITING));
    assert (ways->count <= RACE_WAYS_MAX && self->failures.count <= RACE_WAYS_MAX);
}

void dialer_step (dialer_t *self, const dial_facts_t *facts, const dial_event_t *event)
{
    self->facts = *facts;
    /* clang-format off */
    switch (event->kind) {
    case DIAL_START:          on_start (self, event->endpoints); break;
    case DIAL_START_BESIDE:   on_start_beside (self, event->other); break;
    case DIAL_TIMER:          break;
    case DIAL_TICK:           on_tick (self); break;
    case DIAL_FOUND:          on_found (self, event->endpoints, event->text); break;
    case DIAL_MOVED:          on_moved (self, event->endpoints); break;
    case DIAL_RESOLVED:       rounds_take_addresses (self, event); break;
    case DIAL_ATTEMPT:        rounds_take_attempt (self, event); break;
    case DIAL_EXPLAINED:      failures_explain (&self->failures, event->way, event->text); break;
    case DIAL_WON:            on_won (self, event->way); break;
    case DIAL_HELLO:          on_hello (self); break;
    case DIAL_SAMPLE:         on_sample (self, event->stall, event->lost_address); break;
    case DIAL_ENDED:          note_end (self, "the connection was closed after the handshake"); break;
    case DIAL_REFUSED:        on_refused (self); break;
    case DIAL_RENEW:          renew (self); break;
    case DIAL_CREDENTIALS:    on_credentials (self); break;
    case DIAL_SMALL_SEGMENTS: on_small_segments (self, event->other); break;
    case DIAL_STOP:           stop (self, DIAL_CLOSE); return;
    }
    /* clang-format on */
    self->tiny_segments &= self->small_segments;
    rounds_advance (self);
    check_invariants (self);
}

bool dialer_next (dialer_t *self, dial_action_t *ret_action)
{
    if (!self->actions.count)
        return false;
    *ret_action = self->actions.items[0];
    array_remove (&self->actions, 0);
    return true;
}

void dialer_init (dialer_t *self, dialers_t *all, const record_key_t *key)
{
    *self = (dialer_t){.all = all, .next = all->first, .key = *key};
    all->first = self;
}

void dialer_free (dialer_t *self)
{
    dialer_t **at = &self->all->first;
    while (*at != self)
        at = &(*at)->next;
    *at = self->next;
    array_free (&self->failures);
    array_free (&self->actions);
}
