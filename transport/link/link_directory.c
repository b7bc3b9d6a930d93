/*  The link's side of path.h. */
#include "transport/paths/directory.h"
#include "transport/link/link_dial.h"
#include "transport/link/link_flows.h"
#include "transport/origin.h"

#include <stdio.h>

enum { FIND_MS = 10000, FAILURES_MAX = 500 };

void directory_ask (link_t *self, dial_t *dial)
{
    path_find_t find = {.node = dial->peer->key, .small_segments = dial->dialer.small_segments};
    dial->directory.query =
        context_request (self->ctx, &self->config->directory, &path_find_record, &find, FIND_MS);
}

static const char *detour_of (const char *found)
{
    char host[256], port[16];
    return found && resolve_split (found, host, port) == 0 ? found : "";
}

dial_event_t directory_take_reply (dial_t *dial, const message_t *reply)
{
    const path_found_t *found = message_body (reply, path_found);
    dial->directory.query = 0;
    if (!found)
        return (dial_event_t){.kind = DIAL_FOUND};
    snprintf (dial->directory.flow_detour, sizeof dial->directory.flow_detour, "%s",
              detour_of (found->flow_detour));
    dial->directory.flows_max = (size_t)found->flows_max;
    if (!dial->peer->flows_learned)
        dial->peer->flows_learned = (size_t)found->flows;
    return (dial_event_t){
        .kind = DIAL_FOUND, .endpoints = &found->endpoints, .text = detour_of (found->detour)};
}

/*  Returns the rate since the last report. Two lanes that dial each other may send on either
    connection. */
static uint64_t measure_rate (link_t *self, dial_t *dial)
{
    uint64_t bytes = dial->connection->watch.bytes + dial->peer->in.watch.bytes;
    uint64_t before = dial->directory.bytes;
    int64_t elapsed_ms = link_now_ms (self) - dial->directory.reported_ms;
    dial->directory.bytes = bytes;
    dial->directory.reported_ms = link_now_ms (self);
    if (elapsed_ms < STALL_STEP_MS) /* the bytes are counted only that often */
        elapsed_ms = STALL_STEP_MS;
    return bytes > before ? (bytes - before) * 1000 / (uint64_t)elapsed_ms : 0;
}

/*  Returns whether messages travel on a direct connection that the peer has opened. */
static bool is_called_directly (const peer_t *peer, origin_t *ret_origin)
{
    return peer->route == &peer->in &&
           !stall_is_silent (&peer->in.watch.stall, STALL_PATIENCE_MS) &&
           origin_of (peer->in.fd, ret_origin) && !ret_origin->bridged &&
           !origin_is_local (ret_origin);
}

void directory_report (link_t *self, dial_t *dial, bool wanted)
{
    char failures[FAILURES_MAX + 1], address[ORIGIN_TEXT_MAX];
    origin_t origin;
    if (!dial->dialer.has_found)
        return;
    path_report_t report = {.node = dial->peer->key,
                            .wanted = wanted,
                            .endpoint = "",
                            .failures =
                                failures_text (&dial->dialer.failures, failures, sizeof failures)};
    uint64_t rate = measure_rate (self, dial);
    bool unproven = stall_is_unproven (&dial->connection->watch.stall, dial->dialer.stalls);
    if (unproven && dial->dialer.stalls > 1)
        directory_add_failure (failures, sizeof failures, "connections open, but carry no data");
    if (dial->connection->open && !dial->dialer.stalled && !unproven) {
        int64_t measured_us = dial->connection->watch.stall.last.round_trip_us;
        report.endpoint = dial->dialer.way.endpoint;
        report.round_trip_us = (uint64_t)(measured_us ? measured_us : dial->hello_us);
        report.bytes_per_s = rate;
        report.flows = bundle_count (dial->connection);
        report.tls_flows = bundle_count_tls (dial->connection);
    } else if (wanted && is_called_directly (dial->peer, &origin)) {
        report.endpoint = origin_text (&origin, address);
        report.round_trip_us = (uint64_t)dial->peer->in.watch.stall.last.round_trip_us;
        report.bytes_per_s = rate;
        report.flows = bundle_count (&dial->peer->in);
        report.tls_flows = bundle_count_tls (&dial->peer->in);
    }
    context_send (self->ctx, &self->config->directory, &path_report_record, &report);
}
