/*  worker_monitor - decides which workers are active, unreachable or lost */
#include "actors/registry/worker_monitor.h"

#include "actors/protocol/messages/restart.h"
#include "actors/protocol/rules/release_gap.h"
#include "actors/registry/failed_starts.h"
#include "runtime/key_table.h"
#include "runtime/rate_limit.h"

#include <stdio.h>

enum {
    STALLED_MS = 1000,    /* a check that comes this late: this master itself stood still */
    OVERTAKEN_MS = 30000, /* an older report is from a machine that was set back to a snapshot */
    TRIP_MS_MAX = 600000, /* a longer round trip is an error in the worker's figures */
    RECONNECT_MS = 10000, /* a worker reconnects within this time, whatever its back-off */
    TRAFFIC_MAX = 4096,
    REASON_MAX = 301,
    /*  How often a worker's offer may change in the ledger: once a second, ten times at once. */
    CHANGES_MS = 1000,
    CHANGES_SAVED_MS = 10000
};

typedef struct {
    record_key_t key;
    worker_t ledger;         /* as the ledger has it; texts are borrowed */
    bool joined;             /* the ledger has it */
    bool unchecked;          /* it is in the monitor's list of that name */
    bool agrees;             /* the ledger had all that the last compared report said */
    const message_t *report; /* the last one, retained; or NULL */
    char address[64];        /* from which it has connected */
    release_text_t refusal;  /* why its last report was refused; empty: it was not */
    liveness_t liveness;
    failed_starts_t health;
    worker_gate_t gate; /* as sent to the scheduler */
    bool awaits;        /* it is closed only because of awaits_others */
    int64_t alone_ns;   /* unreachable, while others have been back since then; 0: not so */
    int64_t back_ns;    /* when it returned after it was lost, without a restart; 0: never */
    int64_t cut_ns;     /* its last contact before that */
    int64_t rekey_ns;   /* when it was last seen to switch to a new key; 0: never */
    uint64_t request;   /* proposal in flight; 0: none */
    int64_t changes_ns; /* for rate_limit_take */
    int64_t known_ns;   /* since when this master knows that the ledger has it */
} member_t;

/*  Counts workers of a site, or of the cluster, without those that are lost already. */
typedef struct {
    const char *name; /* borrowed from a worker */
    size_t workers, late;
    size_t reachable, reachable_late; /* without those that are unreachable already */
} site_t;

struct worker_monitor {
    liveness_bounds_t lost_after;
    int64_t unreachable_ms;
    key_table_t members;
    /*  Some of the members, so that a report costs the same in a cluster of any size. */
    ARRAY (member_t *) unchecked; /* their last report must be compared with the ledger */
    key_table_t suspects;         /* they have failed starts that do not count yet */
    site_t cluster; /* all sites together */
    ARRAY (site_t) sites;
    bool leading;
    int64_t since_ns; /* since then this master leads and has not stood still */
    int64_t checked_ns;
    bool outage_logged;   /* workers are unreachable, and the log says so */
    int64_t outage_ns;    /* last contact before the newest outage; 0: there was none */
    char outage_site[64]; /* its site; "": the whole cluster */
    metric_t *active_metric, *lost_metric;
};

worker_monitor_t *worker_monitor_new (context_t *ctx, const liveness_bounds_t *lost_after,
                                      int64_t unreachable_ms)
{
    worker_monitor_t *self = memory_new (sizeof (*self));
    self->lost_after = *lost_after;
    self->unreachable_ms = unreachable_ms;
    self->checked_ns = context_now (ctx);
    self->active_metric = metrics_gauge (context_metrics (ctx), "nexus_workers_alive",
                                         "Workers that are not lost.", NULL);
    self->lost_metric =
        metrics_gauge (context_metrics (ctx), "nexus_workers_lost", "Workers that are lost.", NULL);
    return self;
}

/*  ---- the workers ----------------------------------------------------------------------- */

static member_t *find_or_add_member (worker_monitor_t *self, const record_key_t *key)
{
    member_t *member = key_table_find (&self->members, key);
    if (member)
        return member;
    member = memory_new (sizeof (*member));
    member->key = *key;
    key_table_add (&self->members, key, member);
    return member;
}

static void mark_unchecked (worker_monitor_t *self, member_t *member)
{
    if (!member->unchecked)
        *array_add (&self->unchecked) = member;
    member->unchecked = true;
}

static void mark_absent (worker_monitor_t *self)
{
    for (size_t i = 0; i < self->members.count; i++) {
        member_t *member = self->members.items[i].value;
        member->joined = member->unchecked = false;
    }
    self->unchecked.count = 0;
}

static void remove_absent (worker_monitor_t *self)
{
    size_t kept = 0;
    for (size_t i = 0; i < self->members.count; i++) {
        member_t *member = self->members.items[i].value;
        if (member->joined) {
            self->members.items[kept++] = self->members.items[i];
            continue;
        }
        if (member->report)
            message_release ((message_t **)&member->report);
        key_table_remove (&self->suspects, &member->key);
        free (member);
    }
    self->members.count = kept;
}

void worker_monitor_destroy (worker_monitor_t **self_p)
{
    worker_monitor_t *self = *self_p;
    if (!self)
        return;
    *self_p = NULL;
    mark_absent (self);
    remove_absent (self);
    key_table_free (&self->members);
    key_table_free (&self->suspects);
    array_free (&self->unchecked);
    array_free (&self->sites);
    free (self);
}

static site_t *find_site (const worker_monitor_t *self, const char *name)
{
    for (size_t i = 0; i < self->sites.count; i++)
        if (!strcmp (self->sites.items[i].name, name))
            return &self->sites.items[i];
    return NULL;
}

void worker_monitor_set_workers (worker_monitor_t *self, const context_t *ctx,
                                 const worker_t *workers, size_t count)
{
    double silent = 0;
    mark_absent (self);
    self->sites.count = 0;
    for (size_t i = 0; i < count; i++) {
        member_t *member = find_or_add_member (self, &workers[i].key);
        member->joined = true;
        member->known_ns = member->known_ns ? member->known_ns : context_now (ctx);
        mark_unchecked (self, member);
        member->ledger = workers[i];
        silent += worker_is_silent (&workers[i]);
        if (!find_site (self, workers[i].site))
            *array_add (&self->sites) = (site_t){.name = workers[i].site};
    }
    remove_absent (self);
    metric_set (self->lost_metric, silent);
    metric_set (self->active_metric, (double)count - silent);
}

const worker_t *worker_monitor_find (const worker_monitor_t *self, const record_key_t *key)
{
    const member_t *member = key_table_find (&self->members, key);
    return member && member->joined ? &member->ledger : NULL;
}

name_holder_t worker_monitor_find_name (const worker_monitor_t *self, const context_t *ctx,
                                        const char *name)
{
    for (size_t i = 0; i < self->members.count; i++) {
        const member_t *member = self->members.items[i].value;
        const liveness_t *liveness = &member->liveness;
        if (!member->joined || strcmp (member->ledger.name, name) != 0)
            continue;
        const int64_t since_ns = liveness->last_contact_ns > member->known_ns
                                     ? liveness->last_contact_ns
                                     : member->known_ns;
        return (name_holder_t){
            .worker = &member->ledger,
            .is_heard = liveness->last_contact_ns &&
                        !liveness_is_late (liveness, context_now (ctx), 0, &self->lost_after),
            .silence_ms = NS_TO_MS (context_now (ctx) - since_ns)};
    }
    return (name_holder_t){.worker = NULL};
}

void worker_monitor_send_all (const worker_monitor_t *self, context_t *ctx, const record_t *kind,
                              const void *body)
{
    for (size_t i = 0; i < self->members.count; i++) {
        const member_t *member = self->members.items[i].value;
        address_t agent = address_remote (&member->key, "agent", 0);
        if (member->joined && member->report)
            context_send (ctx, &agent, kind, body);
    }
}

/*  ---- changes in the ledger ------------------------------------------------------------- */

static void propose_worker (context_t *ctx, member_t *member, const worker_t *worker)
{
    set_worker_t command = {.worker = *worker, .time_ms = context_wall_ms (ctx), .heard = true};
    member->request = command_propose (ctx, &set_worker_record, &command);
}

/*  Proposes what the last report says and the ledger does not. */
static void compare_report (context_t *ctx, member_t *member)
{
    const worker_report_t *report = member->report->body;
    worker_t worker = member->ledger;
    worker.resources = report->resources;
    worker.lane = report->lane;
    worker.address = report->address;
    worker.addresses = report->addresses;
    worker.door = report->door;
    worker.features = report->features;
    worker.gpus.items = report->gpus.items;
    worker.gpus.count = report->gpus.count;
    worker.labels = report->labels;
    worker.session = report->session;
    worker.protection = report->protection;
    worker.release = report->release;
    if (worker_is_silent (&worker)) {
        worker.state = WORKER_ACTIVE;
        worker.reason = "";
    }
    member->agrees = record_equal (&worker_record, &worker, &member->ledger);
    if (member->agrees ||
        !rate_limit_take (&member->changes_ns, context_now (ctx), MS_TO_NS (CHANGES_MS),
                          MS_TO_NS (CHANGES_SAVED_MS)))
        return;
    if (worker_is_silent (&member->ledger))
        log_info (context_log (ctx), "worker is active", LOG_TEXT ("worker", worker.name));
    propose_worker (ctx, member, &worker);
}

void worker_monitor_compare_reports (worker_monitor_t *self, context_t *ctx)
{
    for (size_t i = 0; i < self->unchecked.count; i++) {
        member_t *member = self->unchecked.items[i];
        member->unchecked = member->agrees = false;
        if (member->joined && member->report && !member->request && !member->liveness.broken_ns &&
            !liveness_is_lost (&member->liveness, context_now (ctx), 0, &self->lost_after))
            compare_report (ctx, member);
    }
    self->unchecked.count = 0;
}

void worker_monitor_take_reply (worker_monitor_t *self, const message_t *reply)
{
    for (size_t i = 0; i < self->members.count; i++) {
        member_t *member = self->members.items[i].value;
        if (member->request != reply->correlation)
            continue;
        member->request = 0;
        return;
    }
}

void worker_monitor_set_leading (worker_monitor_t *self, const context_t *ctx, bool leading)
{
    if (leading && !self->leading)
        self->since_ns = context_now (ctx);
    if (!leading)
        for (size_t i = 0; i < self->members.count; i++)
            ((member_t *)self->members.items[i].value)->request = 0;
    self->outage_logged &= leading;
    self->leading = leading;
}

/*  ---- reports --------------------------------------------------------------------------- */

/*  Returns the round trip of the stamp that the worker sends back, without the time that it kept
    it; 0 if unknown. */
static int64_t round_trip_ns (const context_t *ctx, const worker_report_t *report)
{
    uint64_t now_us = (uint64_t)(context_now (ctx) / 1000);
    uint64_t passed = report->stamp && report->stamp <= now_us ? now_us - report->stamp : 0;
    if (report->stamp_age_us > passed || passed > (uint64_t)TRIP_MS_MAX * 1000)
        return 0;
    return (int64_t)(passed - report->stamp_age_us) * 1000;
}

/*  Returns true if the worker has just returned, and others that were lost with it have not yet.
    Their ranks would move to it in the last seconds of a network failure. */
static bool awaits_others (const worker_monitor_t *self, const member_t *member, int64_t now_ns)
{
    if (!member->back_ns || now_ns - member->back_ns > MS_TO_NS (2 * RECONNECT_MS))
        return false;
    for (size_t i = 0; i < self->members.count; i++) {
        const member_t *other = self->members.items[i].value;
        if (other != member && other->joined && other->ledger.state == WORKER_LOST &&
            llabs ((other->back_ns > member->cut_ns ? other->cut_ns
                                                    : other->liveness.last_contact_ns) -
                   member->cut_ns) <= MS_TO_NS (self->lost_after.min_ms))
            return true;
    }
    return false;
}

/*  Tells the scheduler whether the worker gets new ranks, if that has changed. The leader logs
    it. */
static void update_gate (const worker_monitor_t *self, context_t *ctx, member_t *member)
{
    worker_gate_t gate = failed_starts_gate (&member->health, context_now (ctx));
    address_t scheduler = address_local ("scheduler", 0);
    bool awaits = gate == GATE_OPEN && awaits_others (self, member, context_now (ctx));
    bool is_quiet = awaits || (member->awaits && gate == GATE_OPEN);
    member->awaits = awaits;
    gate = awaits ? GATE_CLOSED : gate;
    if (gate == member->gate)
        return;
    member->gate = gate;
    context_send (ctx, &scheduler, &worker_health_record,
                  &(worker_health_t){.key = member->key, .gate = (int)gate});
    if (!self->leading || is_quiet)
        return;
    if (gate == GATE_CLOSED)
        log_warning (context_log (ctx),
                     "a worker gets no new ranks for a while: it could not start the last ones. "
                     "Repair what the reason says",
                     LOG_TEXT ("worker", member->ledger.name),
                     LOG_TEXT ("reason", member->health.reason),
                     LOG_INT ("pause_ms", NS_TO_MS (member->health.pause_ns)));
    else if (gate == GATE_OPEN)
        log_info (context_log (ctx), "a worker can start ranks again, and gets new ones",
                  LOG_TEXT ("worker", member->ledger.name));
}

static void update_health (worker_monitor_t *self, context_t *ctx, member_t *member,
                           const worker_report_t *report)
{
    int64_t now_ns = context_now (ctx);
    failed_starts_take_report (&member->health, member->report ? member->report->body : NULL,
                               report, now_ns);
    update_gate (self, ctx, member);
    if (member->health.start_count && !key_table_find (&self->suspects, &member->key))
        key_table_add (&self->suspects, &member->key, member);
    for (size_t i = self->suspects.count; i > 0; i--) {
        member_t *other = self->suspects.items[i - 1].value;
        if (!other->health.start_count)
            key_table_remove (&self->suspects, &other->key);
        else if (other != member) {
            failed_starts_compare (&other->health, report, now_ns);
            update_gate (self, ctx, other);
        }
    }
}

bool worker_monitor_refuse (worker_monitor_t *self, context_t *ctx, const message_t *message)
{
    member_t *member = find_or_add_member (self, &message->from.node);
    const worker_report_t *report = message->body;
    const release_text_t refusal =
        release_explain ("worker", member->joined ? member->ledger.name : "", report->release);
    if (*refusal.text && strcmp (refusal.text, member->refusal.text) != 0)
        log_error (context_log (ctx), "a worker is refused, and counts as lost",
                   LOG_TEXT ("reason", refusal.text));
    if (*refusal.text && member->report)
        message_release ((message_t **)&member->report);
    member->refusal = refusal;
    return *refusal.text;
}

bool worker_monitor_is_overtaken (const worker_monitor_t *self, const message_t *message)
{
    const worker_report_t *report = message->body;
    const member_t *member = key_table_find (&self->members, &message->from.node);
    const worker_report_t *last = member && member->report ? member->report->body : NULL;
    return last && last->session == report->session && report->made_ns &&
           report->made_ns < last->made_ns &&
           last->made_ns - report->made_ns < (uint64_t)MS_TO_NS (OVERTAKEN_MS);
}

void worker_monitor_take_report (worker_monitor_t *self, context_t *ctx, const message_t *message)
{
    const worker_report_t *report = message->body;
    member_t *member = find_or_add_member (self, &message->from.node);
    const worker_report_t *last = member->report ? member->report->body : NULL;
    if (last && last->session != report->session)
        liveness_record_restart (&member->liveness);
    else if (last && member->ledger.state == WORKER_LOST &&
             liveness_is_lost (&member->liveness, context_now (ctx), 0, &self->lost_after)) {
        member->cut_ns = member->liveness.last_contact_ns;
        member->back_ns = context_now (ctx);
    }
    update_health (self, ctx, member, report);
    if (member->report)
        message_release ((message_t **)&member->report);
    member->report = message_retain ((message_t *)message);
    liveness_record_report (&member->liveness, context_now (ctx), MS_TO_NS (report->interval_ms),
                            round_trip_ns (ctx, report), &self->lost_after);
    liveness_record_pause (
        &member->liveness,
        MS_TO_NS (report->restart_ms < RESTART_MAX_MS ? report->restart_ms : RESTART_MAX_MS));
    mark_unchecked (self, member);
}

void worker_monitor_take_connection (worker_monitor_t *self, const context_t *ctx,
                                     const peer_event_t *event)
{
    member_t *member = key_table_find (&self->members, &event->node);
    if (!member)
        return;
    liveness_record_connection (&member->liveness, context_now (ctx), event->up);
    if (event->up)
        snprintf (member->address, sizeof (member->address), "%s",
                  event->address ? event->address : "");
}

const char *worker_monitor_address (const worker_monitor_t *self, const record_key_t *worker)
{
    const member_t *member = key_table_find (&self->members, worker);
    return member ? member->address : "";
}

/*  ---- workers that have stopped sending reports ----------------------------------------- */

static void count_worker (site_t *site, bool reachable, bool late)
{
    site->workers++;
    site->late += late;
    site->reachable += reachable;
    site->reachable_late += reachable && late;
}

/*  The silence of such a worker says nothing about the network. */
static bool is_leaving (const member_t *member)
{
    return member->report && ((const worker_report_t *)member->report->body)->leaving;
}

static void count_late (worker_monitor_t *self, const context_t *ctx)
{
    self->cluster = (site_t){.name = ""};
    for (size_t i = 0; i < self->sites.count; i++)
        self->sites.items[i] = (site_t){.name = self->sites.items[i].name};
    for (size_t i = 0; i < self->members.count; i++) {
        const member_t *member = self->members.items[i].value;
        if (!member->joined || member->ledger.state == WORKER_LOST || is_leaving (member))
            continue;
        bool reachable = member->ledger.state != WORKER_UNREACHABLE;
        bool late = liveness_is_late (&member->liveness, context_now (ctx), self->since_ns,
                                      &self->lost_after);
        count_worker (find_site (self, member->ledger.site), reachable, late);
        count_worker (&self->cluster, reachable, late);
    }
}

/*  If more than half are late, a network failure is likelier than as many broken machines. A single
    worker doesn't count as half. */
static bool are_most (size_t late, size_t workers)
{
    return late > 1 && 2 * late > workers;
}

/*  Returns true if this worker stopped together with most of its site, or of the cluster. Limits
    differ, so some are noticed later than others. */
static bool is_in_outage (worker_monitor_t *self, const member_t *member, const site_t *site)
{
    int64_t contact = member->liveness.last_contact_ns;
    int64_t apart =
        contact > self->outage_ns ? contact - self->outage_ns : self->outage_ns - contact;
    bool cluster = are_most (self->cluster.reachable_late, self->cluster.reachable);
    if (cluster || are_most (site->reachable_late, site->reachable)) {
        self->outage_ns = contact;
        snprintf (self->outage_site, sizeof (self->outage_site), "%s", cluster ? "" : site->name);
        return true;
    }
    return self->outage_ns && apart <= MS_TO_NS (self->lost_after.min_ms) &&
           (!*self->outage_site || !strcmp (self->outage_site, site->name));
}

static void set_lost (context_t *ctx, member_t *member, const char *reason)
{
    worker_t worker = member->ledger;
    int64_t contact = member->liveness.last_contact_ns;
    worker.state = WORKER_LOST;
    worker.reason = reason;
    log_warning (
        context_log (ctx),
        "worker is lost: its ranks move to other workers that have free resources",
        LOG_TEXT ("worker", worker.name), LOG_TEXT ("reason", reason),
        LOG_INT ("last_contact_ms", contact ? NS_TO_MS (context_now (ctx) - contact) : -1));
    propose_worker (ctx, member, &worker);
}

static void set_unreachable (worker_monitor_t *self, context_t *ctx, member_t *member)
{
    worker_t worker = member->ledger;
    worker.state = WORKER_UNREACHABLE;
    worker.reason =
        "it stopped sending heartbeats together with others: probably a network failure";
    member->alone_ns = 0;
    if (!self->outage_logged)
        log_warning (context_log (ctx),
                     "several workers stopped sending heartbeats together, probably because of a "
                     "network failure: their work is not moved. Check the network between them and "
                     "the masters",
                     LOG_UINT ("silent", self->cluster.late),
                     LOG_UINT ("workers", self->cluster.workers), LOG_TEXT ("first", worker.name),
                     LOG_TEXT ("site", worker.site),
                     LOG_INT ("unreachable_timeout_ms", self->unreachable_ms));
    self->outage_logged = true;
    propose_worker (ctx, member, &worker);
}

/*  An unreachable worker is lost after unreachable_ms, or when the others have been back for as
    long as it needs to reconnect. */
static void check_unreachable (worker_monitor_t *self, context_t *ctx, member_t *member,
                               bool outage)
{
    int64_t now = context_now (ctx), contact = member->liveness.last_contact_ns;
    int64_t limit = liveness_limit_ns (&member->liveness, &self->lost_after);
    if (limit < MS_TO_NS (RECONNECT_MS))
        limit = MS_TO_NS (RECONNECT_MS);
    if (outage)
        member->alone_ns = 0;
    else if (!member->alone_ns)
        member->alone_ns = now;
    if (contact < self->since_ns)
        contact = self->since_ns;
    if (now - contact > MS_TO_NS (self->unreachable_ms))
        set_lost (ctx, member, "it was unreachable for longer than unreachable_timeout");
    else if (member->alone_ns && now - member->alone_ns > limit)
        set_lost (ctx, member, "it sends no heartbeats, although others do again");
}

/*  Returns true if a new key explains the worker's silence. The switch closes all its connections,
    and busy masters or lost packets delay the new ones. */
static bool is_rekeying (const worker_monitor_t *self, member_t *member, int64_t now_ns)
{
    int64_t contact = member->liveness.last_contact_ns;
    if (!record_key_is_zero (&member->ledger.next_credential) && !*member->ledger.rotation_waits)
        member->rekey_ns = now_ns;
    return member->rekey_ns > contact &&
           now_ns - contact <=
               liveness_limit_ns (&member->liveness, &self->lost_after) + MS_TO_NS (RECONNECT_MS);
}

static const char *explain_silence (const member_t *member)
{
    if (member->report && ((const worker_report_t *)member->report->body)->stops)
        return STOPPED_REASON;
    return member->liveness.broken_ns ? "its connection broke" : "it sends no heartbeats";
}

static void check_worker (worker_monitor_t *self, context_t *ctx, member_t *member)
{
    const liveness_t *liveness = &member->liveness;
    if (*member->refusal.text) {
        if (member->ledger.state != WORKER_LOST ||
            strcmp (member->ledger.reason, member->refusal.text) != 0)
            set_lost (ctx, member, member->refusal.text);
        return;
    }
    if (member->ledger.state == WORKER_LOST || is_rekeying (self, member, context_now (ctx)) ||
        !liveness_is_lost (liveness, context_now (ctx), self->since_ns, &self->lost_after))
        return;
    /*  The fault may have been this master's: it has just started, or was cut off. */
    int64_t limit = liveness_limit_ns (liveness, &self->lost_after);
    if (self->since_ns - liveness->last_contact_ns > limit &&
        context_now (ctx) - self->since_ns < MS_TO_NS (RECONNECT_MS))
        return;
    const site_t *site = find_site (self, member->ledger.site);
    if (member->ledger.state == WORKER_UNREACHABLE)
        check_unreachable (self, ctx, member,
                           are_most (self->cluster.late, self->cluster.workers) ||
                               are_most (site->late, site->workers));
    else if (self->unreachable_ms && !is_leaving (member) && is_in_outage (self, member, site))
        set_unreachable (self, ctx, member);
    else
        set_lost (ctx, member, explain_silence (member));
}

void worker_monitor_check (worker_monitor_t *self, context_t *ctx)
{
    bool unreachable = false;
    /*  A master that stood still has received nothing: each worker gets the full time again. */
    if (context_now (ctx) - self->checked_ns > MS_TO_NS (STALLED_MS))
        self->since_ns = context_now (ctx);
    self->checked_ns = context_now (ctx);
    for (size_t i = 0; i < self->members.count; i++)
        update_gate (self, ctx, self->members.items[i].value);
    if (!self->leading)
        return;
    count_late (self, ctx);
    for (size_t i = 0; i < self->members.count; i++) {
        member_t *member = self->members.items[i].value;
        if (!member->agrees)
            mark_unchecked (self, member);
        unreachable |= member->joined && member->ledger.state == WORKER_UNREACHABLE;
        if (member->joined && !member->request)
            check_worker (self, ctx, member);
        unreachable |= member->request != 0;
    }
    if (self->outage_logged && !unreachable) {
        self->outage_logged = false;
        log_info (context_log (ctx), "no worker is unreachable now");
    }
}

/*  ---- for the gateway ------------------------------------------------------------------- */

static worker_view_t view_worker (const worker_monitor_t *self, const context_t *ctx,
                                  const member_t *member)
{
    const liveness_t *liveness = &member->liveness;
    const worker_report_t *report = member->report->body;
    return (worker_view_t){
        .key = member->key,
        .alive = !liveness_is_lost (liveness, context_now (ctx), 0, &self->lost_after),
        .last_contact_ms = (uint64_t)NS_TO_MS (context_now (ctx) - liveness->last_contact_ns),
        .load = report->load,
        .unsent_logs = report->unsent_logs,
        .round_trip_ms = (uint64_t)NS_TO_MS (liveness->trip_ns),
        .lost_after_ms = (uint64_t)NS_TO_MS (liveness_limit_ns (liveness, &self->lost_after))};
}

static void add_traffic (cluster_view_t *view, const worker_report_t *report, const char *job_id)
{
    for (size_t i = 0; i < report->tasks.count && view->traffic.count < TRAFFIC_MAX; i++) {
        const task_state_t *task = &report->tasks.items[i];
        if (!strcmp (job_id, task->job_id))
            view->traffic.items[view->traffic.count++] =
                (task_traffic_t){.rank = task->rank,
                                 .attempt = task->attempt,
                                 .bytes_pushed = task->bytes_pushed,
                                 .bytes_pulled = task->bytes_pulled,
                                 .transfer = task->transfer};
    }
}

void worker_monitor_reply_view (const worker_monitor_t *self, context_t *ctx,
                                const message_t *query, int64_t clock_ms)
{
    const char *job_id = ((const cluster_view_get_t *)query->body)->job_id;
    size_t count = self->members.count + 1;
    cluster_view_t view = {.clock_ms = clock_ms,
                           .workers = {memory_new (count * sizeof (worker_view_t)), 0},
                           .traffic = {memory_new (TRAFFIC_MAX * sizeof (task_traffic_t)), 0}};
    char (*reasons)[REASON_MAX] = memory_new (count * sizeof (*reasons));
    for (size_t i = 0; i < self->members.count; i++) {
        const member_t *member = self->members.items[i].value;
        if (member->joined && *member->refusal.text)
            view.workers.items[view.workers.count++] = (worker_view_t){
                .key = member->key, .suspended = member->refusal.text, .refused = true};
        if (!member->joined || !member->report)
            continue;
        failed_starts_explain (&member->health, context_now (ctx), reasons[i], REASON_MAX);
        if (member->awaits)
            snprintf (reasons[i], REASON_MAX,
                      "it has just returned; the workers that were lost with it get some seconds "
                      "to follow");
        view.workers.items[view.workers.count] = view_worker (self, ctx, member);
        view.workers.items[view.workers.count++].suspended = reasons[i];
        if (job_id && *job_id)
            add_traffic (&view, member->report->body, job_id);
    }
    context_reply (ctx, query, &cluster_view_record, &view);
    free (reasons);
    free (view.workers.items);
    free (view.traffic.items);
}
