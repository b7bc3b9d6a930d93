/*  Logs now and then that there is no connection, and why. */
#include "transport/link/link_dial.h"

#include <stdio.h>

enum { FAILING_MS = 3000 };  /* a node that restarts is back by then, so the log does not show it */
enum { NEWCOMER_MS = 8000 }; /* a node that joins knows all keys by then */

static void log_failures (link_t *self, dial_t *dial)
{
    char text[800];
    int64_t now = context_now (self->ctx);
    if (!dial->failing_ns)
        dial->failing_ns = now;
    int64_t since_ms = NS_TO_MS (now - dial->failing_ns);
    uint64_t times = since_ms >= FAILING_MS ? log_repeat_due (&dial->unreachable, now) : 0;
    if (times)
        log_warning (context_log (self->ctx), "cannot connect to a peer; retrying",
                     LOG_PEER (dial->peer), LOG_TEXT ("address", dial->dialer.given.items[0]),
                     LOG_TEXT ("reason", failures_text (&dial->dialer.failures, text, sizeof text)),
                     LOG_INT ("for_ms", since_ms), LOG_UINT ("times", times));
}

static void log_rejection (link_t *self, dial_t *dial, const way_name_t *way)
{
    int64_t now = context_now (self->ctx);
    if (!dial->rejected_ns)
        dial->rejected_ns = now;
    bool has_accepted = *dial->dialer.way.endpoint;
    int64_t new_ns = has_accepted ? self->rekey.switched_ns : dial->rejected_ns;
    if (new_ns && now - new_ns < MS_TO_NS (NEWCOMER_MS))
        return;
    uint64_t times = log_repeat_due (&dial->rejected, now);
    if (!times)
        return;
    char key[65], advice[300] = "", text[400];
    key_to_hex (&self->key.public_key, key);
    if (self->config->rekeyed && dial->peer->entry.role == ROLE_MASTER)
        snprintf (advice, sizeof advice,
                  ". If the key was replaced since this directory was copied, or the masters were "
                  "restored from an older backup, run: nexus worker rotate %.63s --key %s",
                  self->config->name, key);
    snprintf (
        text, sizeof text,
        "a peer rejects the key of this node: check that this node belongs to the cluster and "
        "was not removed%s",
        advice);
    log_warning (context_log (self->ctx), text, LOG_PEER (dial->peer),
                 LOG_TEXT ("address", way->endpoint), LOG_UINT ("times", times));
}

void dial_log (link_t *self, dial_t *dial, const dial_action_t *action)
{
    if (action->kind == DIAL_LOG_FAILURES)
        log_failures (self, dial);
    else if (action->kind == DIAL_LOG_REJECTION)
        log_rejection (self, dial, &action->way);
    else if (action->kind == DIAL_LOG_STALL)
        log_info (context_log (self->ctx), "a connection has stalled; opening another one",
                  LOG_PEER (dial->peer), LOG_TEXT ("address", dial->connection->address),
                  LOG_TEXT ("reason", action->reason));
    else if (action->kind == DIAL_LOG_MTU)
        log_warning (
            context_log (self->ctx),
            "large packets seem to be lost on the way to a peer; using small ones. Check the "
            "MTU, and let ICMP pass the firewalls",
            LOG_PEER (dial->peer), LOG_TEXT ("address", dial->connection->address));
    else {
        dial->failing_ns = dial->rejected_ns = 0;
        log_repeat_over (&dial->unreachable);
        log_repeat_over (&dial->rejected);
    }
}
