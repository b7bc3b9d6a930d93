/*  doctor_probe - tries the ways from this machine to a master, for nexus doctor */
#include "cli/local/doctor_probe.h"

#include "runtime/clock.h"
#include "transport/door/door.h"
#include "transport/listener.h"
#include "transport/connect/proxy.h"
#include "transport/connect/websocket.h"

#include <gnutls/x509.h>
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <pthread.h>
#include <sodium.h>
#include <stdio.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

enum { GREETING_SIZE = 64, MECHANISM_AT = 12, ROUND_TRIPS = 3, ROUND_TRIPS_MS = 1000 };

/*  Of ZMTP 3.0 (ZeroMQ RFC 23). The master answers it before it asks for a key. */
static const uint8_t greeting[GREETING_SIZE] = {0xff, [9] = 0x7f, 3, 0, 'C', 'U', 'R', 'V', 'E'};

typedef struct {
    outbound_t outbound;
    doctor_probe_kind_t kind;
    doctor_probe_t found, *result;
    int fd;
    gnutls_session_t tls;
    response_head_t head;
    pthread_t thread;
    bool has_thread;
} run_t;

static int transfer (run_t *run, short direction, void *data, size_t size)
{
    return outbound_transfer (&run->outbound, run->fd, run->tls, direction, data, size,
                              &run->found.error);
}

static int fail_not_curve (run_t *run)
{
    return nexus_error_set (&run->found.error, NEXUS_UNAVAILABLE, "the answer is not CurveZMQ");
}

static int check_greeting (run_t *run, const uint8_t *answer)
{
    return memcmp (answer + MECHANISM_AT, "CURVE", 6) == 0 ? 0 : fail_not_curve (run);
}

static int probe_curve (run_t *run)
{
    uint8_t bytes[GREETING_SIZE];
    memcpy (bytes, greeting, sizeof bytes);
    if (transfer (run, POLLOUT, bytes, sizeof bytes) || transfer (run, POLLIN, bytes, 1))
        return -1;
    if (*bytes != *greeting)
        return fail_not_curve (run);
    return transfer (run, POLLIN, bytes + 1, sizeof bytes - 1) ? -1 : check_greeting (run, bytes);
}

static int upgrade (run_t *run, bool padded)
{
    int rc =
        outbound_upgrade (&run->outbound, run->fd, run->tls, padded, &run->head, &run->found.error);
    run->found.status = run->head.status;
    return rc;
}

static int probe_websocket (run_t *run)
{
    uint8_t bytes[WEBSOCKET_HEADER_MAX + GREETING_SIZE], mask[4];
    websocket_decoder_t decoder = {.from_client = false};
    if (upgrade (run, false))
        return -1;
    response_head_header (&run->head, WEBSOCKET_ADDRESS_HEADER, run->found.seen_address,
                          sizeof run->found.seen_address);
    randombytes_buf (mask, sizeof mask);
    if (transfer (run, POLLOUT, bytes,
                  websocket_encode (WEBSOCKET_BINARY, greeting, sizeof greeting, mask, bytes)))
        return -1;
    for (size_t got = 0; got < GREETING_SIZE; got += websocket_decode (&decoder, bytes + got, 1))
        if (decoder.closed ? fail_not_curve (run) : transfer (run, POLLIN, bytes + got, 1))
            return -1;
    return check_greeting (run, bytes);
}

/*  A refusal also shows that the request has arrived. */
static int probe_large (run_t *run)
{
    run->found.echoed = upgrade (run, true) == 0 && run->head.size > WEBSOCKET_PADDING_MAX;
    return run->found.status ? 0 : -1;
}

static void read_certificate (run_t *run)
{
    doctor_certificate_t *found = &run->found.certificate;
    unsigned count = 0;
    const gnutls_datum_t *chain = gnutls_certificate_get_peers (run->tls, &count);
    gnutls_datum_t pem;
    gnutls_x509_crt_t leaf;
    if (!chain || !count || gnutls_x509_crt_init (&leaf) < 0)
        return;
    if (gnutls_x509_crt_import (leaf, chain, GNUTLS_X509_FMT_DER) >= 0) {
        found->has_host = gnutls_x509_crt_check_hostname (leaf, run->outbound.server.host);
        found->begins_s = gnutls_x509_crt_get_activation_time (leaf);
        found->ends_s = gnutls_x509_crt_get_expiration_time (leaf);
        (void)gnutls_x509_crt_get_issuer_dn_by_oid (leaf, GNUTLS_OID_X520_COMMON_NAME, 0, 0,
                                                    found->authority,
                                                    &(size_t){sizeof found->authority});
    }
    gnutls_x509_crt_deinit (leaf);
    if (gnutls_pem_base64_encode2 ("CERTIFICATE", &chain[count - 1], &pem) >= 0) {
        server_authority_fingerprint ((const char *)pem.data, found->fingerprint, NULL);
        gnutls_free (pem.data);
    }
}

static void read_date (run_t *run)
{
    char date[64];
    struct tm parts = {0};
    response_head_header (&run->head, "Date", date, sizeof date);
    run->found.has_date = strptime (date, "%a, %d %b %Y %H:%M:%S GMT", &parts);
    run->found.clock_ahead_s = run->found.has_date ? clock_wall_ms () / 1000 - timegm (&parts) : 0;
}

static int probe_api (run_t *run)
{
    doctor_probe_t *found = &run->found;
    char server[HOST_PORT_TEXT_SIZE], request[HOST_PORT_TEXT_SIZE + 64];
    snprintf (request, sizeof request, "HEAD /readyz HTTP/1.1\r\nHost: %s\r\n\r\n",
              host_port_text (run->outbound.server.host, run->outbound.server.port, server));
    read_certificate (run);
    int64_t end_ns = clock_now_ns () + MS_TO_NS (ROUND_TRIPS_MS);
    for (int i = 0; i < ROUND_TRIPS && (!i || clock_now_ns () < end_ns); i++) {
        int64_t begun_ns = clock_now_ns ();
        if (outbound_ask (&run->outbound, run->fd, run->tls, request, &run->head, &found->error))
            break;
        int64_t took_ns = clock_now_ns () - begun_ns;
        found->round_trip_ns = i && found->round_trip_ns < took_ns ? found->round_trip_ns : took_ns;
        found->status = run->head.status;
        read_date (run);
    }
    return found->status ? 0 : -1;
}

static void write_address (const struct sockaddr_storage *address, char text[ORIGIN_TEXT_MAX])
{
    if (getnameinfo ((const struct sockaddr *)address, sizeof *address, text, ORIGIN_TEXT_MAX, NULL,
                     0, NI_NUMERICHOST))
        *text = 0;
}

static void *run_probe (void *argument)
{
    static int (*const probes[PROBES]) (run_t *) = {[PROBE_API] = probe_api,
                                                    [PROBE_CURVE] = probe_curve,
                                                    [PROBE_WEBSOCKET] = probe_websocket,
                                                    [PROBE_LARGE] = probe_large};
    run_t *run = argument;
    struct sockaddr_storage own = {0};
    run->fd = outbound_connect (&run->outbound, &run->found.error);
    if (run->fd < 0)
        return NULL;
    run->found.connected = true;
    if (getsockname (run->fd, (struct sockaddr *)&own, &(socklen_t){sizeof own}) == 0)
        write_address (&own, run->found.own_address);
    if (run->kind != PROBE_CURVE)
        run->tls = outbound_start_tls (&run->outbound, run->fd, &run->found.error);
    if (run->kind == PROBE_CURVE || run->tls)
        run->found.passed = probes[run->kind](run) == 0;
    if (run->tls)
        gnutls_deinit (run->tls);
    close (run->fd);
    return NULL;
}

/*  ---- all probes -------------------------------------------------------- */

typedef struct {
    run_t runs[(size_t)ROUTES * PROBES + 1];
    size_t count;
} round_t;

static outbound_t make_outbound (const host_port_t *server, doctor_route_t route)
{
    return (outbound_t){.server = *server,
                        .direct = route == ROUTE_DIRECT,
                        .deadline_ns = clock_now_ns () + MS_TO_NS (DOCTOR_PROBE_MS)};
}

static void start_probe (round_t *round, const outbound_t *outbound, doctor_probe_kind_t kind,
                         doctor_probe_t *result)
{
    run_t *run = &round->runs[round->count++];
    *run = (run_t){.outbound = *outbound, .kind = kind, .result = result};
    run->has_thread = pthread_create (&run->thread, NULL, run_probe, run) == 0;
    if (!run->has_thread)
        nexus_error_set (&run->found.error, NEXUS_EXHAUSTED, "cannot start a thread");
}

static void finish_round (round_t *round)
{
    for (size_t i = 0; i < round->count; i++) {
        run_t *run = &round->runs[i];
        if (run->has_thread)
            pthread_join (run->thread, NULL);
        run->found.needs_small_segments = run->outbound.small_segments;
        if (run->found.passed || !run->outbound.small_segments)
            *run->result = run->found;
    }
    round->count = 0;
}

/*  again: starts only the probes that have stalled, with small segments. */
static void start_probes (round_t *round, doctor_survey_t *survey, bool again)
{
    for (doctor_route_t route = 0; route < (survey->proxy_variable ? ROUTES : ROUTE_PROXY); route++)
        for (doctor_probe_kind_t kind = 0; kind < PROBES; kind++) {
            doctor_probe_t *probe = &survey->probes[route][kind];
            outbound_t outbound = make_outbound (&survey->master, route);
            outbound.small_segments = again;
            if (!again || (kind != PROBE_CURVE && probe->connected && !probe->passed &&
                           probe->error.code == NEXUS_DEADLINE))
                start_probe (round, &outbound, kind, probe);
        }
}

static bool needs_node_port (const doctor_survey_t *survey)
{
    bool api = false;
    for (doctor_route_t route = 0; route < ROUTES; route++) {
        const doctor_probe_t *probes = survey->probes[route];
        if (probes[PROBE_CURVE].passed || probes[PROBE_WEBSOCKET].passed)
            return false;
        api |= probes[PROBE_API].passed;
    }
    return api;
}

static void resolve_name (doctor_survey_t *survey)
{
    outbound_t outbound = make_outbound (&survey->master, ROUTE_DIRECT);
    outbound_addresses_t found = {.count = 0};
    char text[ORIGIN_TEXT_MAX];
    outbound_resolve (&outbound, &survey->master, &found, &survey->name_error);
    for (size_t i = 0; i < found.count; i++) {
        size_t used = strlen (survey->addresses);
        write_address (&found.items[i], text);
        snprintf (survey->addresses + used, sizeof survey->addresses - used, "%s%s", i ? ", " : "",
                  text);
    }
}

/*  ---- this machine ------------------------------------------------------ */

static bool may_use_bbr (void)
{
    int fd = socket (AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    bool allowed = fd >= 0 && setsockopt (fd, IPPROTO_TCP, TCP_CONGESTION, "bbr", 3) == 0;
    if (fd >= 0)
        close (fd);
    return allowed;
}

static bool is_free (uint16_t port)
{
    int fd = listener_open (&(listener_config_t){"*", port, "", "", ""}, &port, NULL);
    if (fd >= 0)
        close (fd);
    return fd >= 0;
}

void doctor_survey (const host_port_t *master, doctor_survey_t *ret_survey)
{
    doctor_survey_t *survey = ret_survey;
    round_t round = {.count = 0};
    proxy_t proxy;
    *survey = (doctor_survey_t){.master = *master,
                                .now_s = clock_wall_ms () / 1000,
                                .has_bbr = may_use_bbr (),
                                .lane_port_free = is_free (DOCTOR_LANE_PORT),
                                .door_port_free = is_free (DOOR_WORKER_PORT),
                                .wsl = doctor_wsl_survey ()};
    if (proxy_find (master->host, master->port, &proxy)) {
        survey->proxy_variable = proxy.variable;
        survey->proxy_only_for_command =
            *proxy.server.host &&
            (strcmp (proxy.scheme, "https") == 0 || strncmp (proxy.scheme, "socks", 5) == 0);
        host_port_text (proxy.server.host, proxy.server.port, survey->proxy);
    }
    start_probes (&round, survey, false);
    resolve_name (survey);
    finish_round (&round);

    start_probes (&round, survey, true);
    if (needs_node_port (survey)) {
        outbound_t outbound = make_outbound (master, ROUTE_DIRECT);
        outbound.server.port = DOCTOR_NODE_PORT;
        start_probe (&round, &outbound, PROBE_CURVE, &survey->node_port);
    }
    finish_round (&round);
}
