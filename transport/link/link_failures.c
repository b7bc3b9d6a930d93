/*  The last failure of each way is kept for the log and for the directory, which shows it to
    users. */
#include "transport/link/link_dial.h"

#include <ctype.h>
#include <stdio.h>

enum { FAILING_MS = 3000 };  /* a node that restarts is back by then, so the log does not show it */
enum { NEWCOMER_MS = 8000 }; /* a node that joins knows all keys by then */

static way_failure_t *find_failure (const dial_t *dial, const way_name_t *way)
{
    for (size_t i = 0; i < dial->failures.count; i++)
        if (way_name_equal (&dial->failures.items[i].way, way))
            return &dial->failures.items[i];
    return NULL;
}

void failures_note (link_t *self, dial_t *dial, const way_name_t *way, const char *reason,
                    bool explain)
{
    way_failure_t *failure = find_failure (dial, way);
    if (!failure && dial->failures.count == RACE_WAYS_MAX)
        array_remove (&dial->failures, 0);
    if (!failure)
        failure = array_add (&dial->failures);
    else if (explain && failure->explained && failure->recent)
        return;
    *failure = (way_failure_t){.way = *way, .recent = true};
    snprintf (failure->reason, sizeof failure->reason, "%s", reason);
    const address_t *resolver = explain ? attempt_resolver (self) : NULL;
    failure->explained = resolver != NULL;
    if (resolver)
        failure->query = context_request (self->ctx, resolver, &reach_record,
                                          &(reach_t){way->address}, CONNECT_MS);
}

bool failures_take_reply (dial_t *dial, const message_t *reply)
{
    const failure_t *answer = message_body (reply, failure);
    for (size_t i = 0; i < dial->failures.count; i++) {
        way_failure_t *failure = &dial->failures.items[i];
        if (failure->query != reply->correlation)
            continue;
        failure->query = 0;
        if (answer && answer->code == NEXUS_UNAVAILABLE) {
            snprintf (failure->reason, sizeof failure->reason, "%s", answer->text);
            failure->reason[0] = (char)tolower ((unsigned char)failure->reason[0]);
        }
        return true;
    }
    return false;
}

bool failures_have_recent (const dial_t *dial, const way_name_t *way)
{
    const way_failure_t *failure = find_failure (dial, way);
    return failure && failure->recent;
}

void failures_end (dial_t *dial)
{
    for (size_t i = dial->failures.count; i-- > 0;) {
        way_failure_t *failure = &dial->failures.items[i];
        failure->recent = false;
        if (failure->way.kind > dial->way.kind || way_name_equal (&failure->way, &dial->way))
            array_remove (&dial->failures, i);
    }
    dial->failing_ns = dial->rejected_ns = 0;
    log_repeat_over (&dial->unreachable);
    log_repeat_over (&dial->rejected);
}

void failures_keep (dial_t *dial, const endpoints_t *endpoints)
{
    for (size_t i = dial->failures.count; i-- > 0;)
        if (!endpoints_have (endpoints, dial->failures.items[i].way.endpoint))
            array_remove (&dial->failures, i);
}

const char *failures_text (const dial_t *dial, char *text, size_t size)
{
    static const char *const manners[] = {[WAY_DIRECT] = "",
                                          [WAY_PROXY] = " through the proxy",
                                          [WAY_WEBSOCKET] = " with a WebSocket"};
    size_t used = 0;
    *text = 0;
    for (size_t i = 0; i < dial->failures.count && used < size; i++) {
        const way_failure_t *failure = &dial->failures.items[i];
        const way_name_t *way = &failure->way;
        if (way->kind == WAY_DETOUR) /* the directory knows more about it */
            continue;
        const char *place = strstr (*way->address ? way->address : way->endpoint, "://") + 3;
        used += (size_t)snprintf (text + used, size - used, "%s%s%s: %s", used ? "; " : "", place,
                                  manners[way->kind], failure->reason);
    }
    return text;
}

void failures_log (link_t *self, dial_t *dial)
{
    char text[800];
    int64_t now = context_now (self->ctx);
    if (!dial->failing_ns)
        dial->failing_ns = now;
    int64_t since_ms = NS_TO_MS (now - dial->failing_ns);
    uint64_t times = since_ms >= FAILING_MS ? log_repeat_due (&dial->unreachable, now) : 0;
    if (times)
        log_warning (context_log (self->ctx), "cannot connect to a peer; retrying",
                     LOG_PEER (dial->peer), LOG_TEXT ("address", dial->given.items[0]),
                     LOG_TEXT ("reason", failures_text (dial, text, sizeof text)),
                     LOG_INT ("for_ms", since_ms), LOG_UINT ("times", times));
}

void failures_log_rejection (link_t *self, dial_t *dial, const way_name_t *way)
{
    int64_t now = context_now (self->ctx);
    if (!dial->rejected_ns)
        dial->rejected_ns = now;
    bool has_accepted = *dial->way.endpoint;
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
    snprintf (text, sizeof text,
              "a peer rejects the key of this node: check that this node belongs to the cluster and "
              "was not removed%s",
              advice);
    log_warning (context_log (self->ctx), text, LOG_PEER (dial->peer),
                 LOG_TEXT ("address", way->endpoint), LOG_UINT ("times", times));
}
