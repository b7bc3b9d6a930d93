/*  doctor_findings - says what a survey means, and what to do; without I/O */
#include "cli/local/doctor_findings.h"

#include "cli/common/protection_text.h"
#include "transport/door/door.h"

#include <errno.h>
#include <assert.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { CLOCK_TOLERANCE_S = 60, FAR_MS = 300, WSL_LITTLE_GIB = 6 };

typedef struct {
    const doctor_survey_t *survey;
    const char *host;
    unsigned port;
    /*  The probes of the route on which a worker enrols. */
    const doctor_probe_t *probes, *api;
    bool proxied;
    const char *check;
    findings_t *findings;
} judge_t;

__attribute__ ((format (printf, 3, 4))) static void find (judge_t *self, finding_level_t level,
                                                          const char *format, ...)
{
    assert (self->findings->count < FINDINGS_MAX);
    finding_t *finding = &self->findings->items[self->findings->count++];
    *finding = (finding_t){.check = self->check, .level = level};
    self->findings->ready &= level != FINDING_FAILED;
    va_list arguments;
    va_start (arguments, format);
    vsnprintf (finding->text, sizeof finding->text, format, arguments);
    va_end (arguments);
}

/*  Adds the remedy to the last finding. */
__attribute__ ((format (printf, 2, 3))) static void advise (judge_t *self, const char *format, ...)
{
    finding_t *finding = &self->findings->items[self->findings->count - 1];
    va_list arguments;
    va_start (arguments, format);
    vsnprintf (finding->remedy, sizeof finding->remedy, format, arguments);
    va_end (arguments);
}

static bool is_master (const doctor_probe_t *api)
{
    return api->status == 200 || api->status == 503;
}

static void check_name (judge_t *self)
{
    const doctor_survey_t *survey = self->survey;
    if (host_port_address (self->host, (uint8_t[16]){0}))
        return;
    if (*survey->addresses)
        find (self, FINDING_OK, "%s is %s", self->host, survey->addresses);
    else if (self->proxied)
        find (self, FINDING_OK, "this machine cannot resolve %s, and leaves that to the proxy",
              self->host);
    else {
        find (self, FINDING_FAILED, "%s", survey->name_error.text);
        advise (
            self,
            "check the name and /etc/resolv.conf; if this network has a proxy, set https_proxy");
    }
}

static void check_proxy (judge_t *self)
{
    const doctor_survey_t *survey = self->survey;
    const doctor_probe_t *probe = &survey->probes[ROUTE_PROXY][PROBE_API];
    if (!survey->proxy_variable)
        return;
    if (probe->connected) {
        find (self, FINDING_OK, "%s (%s) connects to the master", survey->proxy,
              survey->proxy_variable);
        return;
    }
    find (self, self->proxied ? FINDING_FAILED : FINDING_WARNING, "%s%s", probe->error.text,
          self->proxied ? "" : "; a new worker enrols through it, which was not tested");
    if (survey->probes[ROUTE_DIRECT][PROBE_API].passed)
        advise (self, "the master answers directly, so add %s to no_proxy", self->host);
    else
        advise (self,
                "check %s and the master's address, or ask the proxy's administrator to "
                "permit CONNECT to port %u of %s",
                survey->proxy_variable, self->port, self->host);
}

static void check_api (judge_t *self)
{
    const doctor_probe_t *api = self->api;
    if (api->status == 200)
        find (self, FINDING_OK, "a master answers at port %u, and its cluster has a leader",
              self->port);
    else if (api->status == 503) {
        find (self, FINDING_FAILED,
              "port %u answers 503: the master knows no leader, or is down behind a reverse proxy",
              self->port);
        advise (self, "start a majority of the masters, and see nexus status");
    } else if (api->status) {
        find (self, FINDING_FAILED, "the server at port %u is no master: it answers %u to /readyz",
              self->port, api->status);
        advise (self, "check the address; a reverse proxy must pass on all paths");
    } else if (api->connected) {
        find (self, FINDING_FAILED, "port %u is open, but %s", self->port, api->error.text);
        advise (self,
                self->probes[PROBE_CURVE].passed
                    ? "this port is only for nodes: use that of the API (api.port, usually 7443)"
                    : "check that this is the port of the API (api.port, usually 7443)");
    } else if (!self->proxied && *self->survey->addresses) { /* else a line above has the cause */
        find (self, FINDING_FAILED, "cannot connect to port %u: %s", self->port, api->error.text);
        if (api->error.code == NEXUS_DEADLINE)
            advise (self,
                    "open this port in the firewalls of both sides, or set https_proxy; if "
                    "only port 443 may leave this network, let the masters use it (api.port)");
        else if (strcasecmp (api->error.text, strerror (ENETUNREACH)) == 0)
            advise (self, "this machine has no route there; if it has only IPv4 or only IPv6, use "
                          "an address or a name of the master that has the same");
        else
            advise (self, "check the address, and that the master runs and listens there "
                          "(api.bind, api.port)");
    }
}

static void check_link (judge_t *self)
{
    static const char *const routes[] = {
        [ROUTE_DIRECT] = "directly", [ROUTE_PROXY] = "through the proxy"};
    const doctor_survey_t *survey = self->survey;
    const char *curve = self->probes[PROBE_CURVE].error.text;
    for (doctor_route_t route = 0; route < ROUTES; route++)
        if (survey->probes[route][PROBE_CURVE].passed) {
            find (self, FINDING_OK, "CurveZMQ passes %s", routes[route]);
            return;
        }
    if (self->probes[PROBE_WEBSOCKET].passed) {
        find (self, FINDING_WARNING,
              "only HTTPS passes (CurveZMQ: %s), so a worker uses a WebSocket, and encrypts twice",
              curve);
        advise (self, "for more speed, let plain TCP pass to port %u", self->port);
    } else if (survey->node_port.passed) {
        find (self, FINDING_WARNING,
              "CurveZMQ passes only to port %d, so a worker gets no tunnel through this master",
              DOCTOR_NODE_PORT);
        advise (self, "upgrade the master, or let plain TCP or WebSockets pass to port %u",
                self->port);
    } else {
        find (self, FINDING_FAILED, "neither CurveZMQ passes (%s) nor a WebSocket (%s)", curve,
              self->probes[PROBE_WEBSOCKET].error.text);
        advise (self,
                "let plain TCP pass to port %u, or WebSockets to /api/v1/tunnel; a master of "
                "an earlier release needs its port for nodes, usually %d",
                self->port, DOCTOR_NODE_PORT);
    }
}

static void check_certificate (judge_t *self)
{
    const doctor_certificate_t *certificate = &self->api->certificate;
    int64_t now_s = self->survey->now_s;
    if (!certificate->has_host) {
        find (self, FINDING_WARNING,
              "it is not for %s, and comes from \"%s\": workers can join, but nexus login "
              "rejects it",
              self->host, certificate->authority);
        if (self->probes[PROBE_CURVE].passed)
            advise (self, "add %s to api.names of the masters", self->host);
        else
            advise (
                self,
                "a firewall or a reverse proxy may replace the certificate: let it pass TLS "
                "unchanged, or issue one for this name. Else add %s to api.names of the masters",
                self->host);
    } else if (now_s < certificate->begins_s || now_s > certificate->ends_s) {
        find (self, FINDING_WARNING, "it %s: workers can join, but nexus login rejects it",
              now_s < certificate->begins_s ? "is not valid yet" : "has expired");
        advise (self, "check the clocks, or renew it (api.certificate)");
    } else
        find (self, FINDING_OK, "from \"%s\", fingerprint %s", certificate->authority,
              certificate->fingerprint);
}

static void check_round_trip (judge_t *self)
{
    double ms = (double)self->api->round_trip_ns / 1e6;
    find (self, ms < FAR_MS ? FINDING_OK : FINDING_WARNING, "%.*f ms", ms < 10, ms);
    if (ms >= FAR_MS)
        advise (self, "each synchronous step waits at least that long, so prefer DiLoCo");
}

static void check_clock (judge_t *self)
{
    int64_t ahead_s = self->api->clock_ahead_s;
    if (!self->api->has_date)
        return;
    if (imaxabs (ahead_s) <= CLOCK_TOLERANCE_S) {
        find (self, FINDING_OK, "within a minute of the master's");
        return;
    }
    find (self, FINDING_WARNING,
          "%jd s %s the master's: training does not depend on it, but times in logs do",
          imaxabs (ahead_s), ahead_s > 0 ? "ahead of" : "behind");
    advise (self, "synchronize both clocks: timedatectl set-ntp true");
}

static void check_mtu (judge_t *self)
{
    const doctor_probe_t *large = &self->probes[PROBE_LARGE];
    if (large->needs_small_segments || self->api->needs_small_segments) {
        find (self, FINDING_WARNING,
              "large packets are lost without notice, so connections pause until they use small "
              "ones");
        advise (self,
                "let ICMP pass, or lower the MTU of this machine: ip link set DEVICE mtu 1280");
    } else if (large->passed)
        find (self, FINDING_OK, "large packets %s",
              large->echoed ? "pass in both directions"
                            : "reach the master; the way back was not tested");
    else {
        find (self, FINDING_WARNING, "the test with large packets has failed: %s",
              large->error.text);
        advise (
            self,
            "run nexus doctor again; if this stays, check the MTU and the firewalls on the way");
    }
}

static void check_address (judge_t *self)
{
    const doctor_probe_t *probe = &self->probes[PROBE_WEBSOCKET];
    uint8_t own[16], seen[16];
    if (!host_port_address (probe->seen_address, seen) ||
        !host_port_address (probe->own_address, own))
        return;
    const char *shown = probe->seen_address + (strncmp (probe->seen_address, "::ffff:", 7) ? 0 : 7);
    if (memcmp (own, seen, sizeof own) == 0)
        find (self, FINDING_OK, "the master sees this machine's own address, %s", shown);
    else
        find (self, FINDING_OK,
              "the master sees %s, not %s (NAT or a proxy); a worker needs no open port", shown,
              probe->own_address);
}

static void check_ports (judge_t *self)
{
    const doctor_survey_t *survey = self->survey;
    if (survey->lane_port_free && survey->door_port_free) {
        find (self, FINDING_OK, "%d and %d are free", DOCTOR_LANE_PORT, DOOR_WORKER_PORT);
        return;
    }
    find (self, FINDING_WARNING, "%d is in use, so a new worker takes another port",
          survey->lane_port_free ? DOOR_WORKER_PORT : DOCTOR_LANE_PORT);
    advise (self,
            "if a firewall opens only %d and %d, stop the program that listens there (ss -tlnp)",
            DOCTOR_LANE_PORT, DOOR_WORKER_PORT);
}

static void check_bbr (judge_t *self)
{
    if (self->survey->has_bbr) {
        find (self, FINDING_OK, "this user may use BBR");
        return;
    }
    find (self, FINDING_WARNING,
          "this user may not use BBR, so links that lose packets are much slower");
    advise (self, "as root: modprobe tcp_bbr; sysctl "
                  "net.ipv4.tcp_allowed_congestion_control=\"reno cubic bbr\"");
}

static void check_wsl_gpu (judge_t *self, const doctor_wsl_t *wsl)
{
    if (!wsl->has_gpu_device) {
        find (self, FINDING_WARNING, "/dev/dxg is missing, so jobs get no GPU");
        advise (self, "if this PC has one, update its driver in Windows, and run wsl --update there");
    } else if (*wsl->linux_cuda) {
        find (self, FINDING_WARNING, "programs load %s, a driver for Linux, which finds no GPU here",
              wsl->linux_cuda);
        advise (self, "remove NVIDIA's driver from Linux; it belongs only in Windows");
    } else if (wsl->has_windows_cuda)
        find (self, FINDING_OK, "NVIDIA's driver comes from Windows");
    else /* most such PCs have another maker's GPU */
        find (self, FINDING_OK,
              "/usr/lib/wsl/lib has no CUDA; for a card of NVIDIA, install its driver in Windows");
}

/*  What holds for every WSL is no warning. */
static void check_wsl (judge_t *self)
{
    const doctor_wsl_t *wsl = &self->survey->wsl;
    const double gib = (double)wsl->memory_bytes / (1 << 30);
    if (wsl->version == 1) {
        find (self, FINDING_WARNING, "this is WSL 1, which has no Linux kernel and no GPU");
        advise (self, "in PowerShell: wsl --list, then wsl --set-version NAME 2");
    }
    if (wsl->version != 2)
        return;
    find (self, FINDING_OK,
          "WSL 2; keep a terminal open and Windows awake, or the worker stops%s",
          wsl->has_systemd ? ""
                           : ". --service needs systemd=true under [boot] in /etc/wsl.conf");
    check_wsl_gpu (self, wsl);
    find (self, gib < WSL_LITTLE_GIB ? FINDING_WARNING : FINDING_OK,
          "Linux has %.1f GiB of memory; the default is half of the PC's", gib);
    if (gib < WSL_LITTLE_GIB)
        advise (self, "for larger models, raise memory= under [wsl2] in .wslconfig in your Windows "
                      "user folder, and run wsl --shutdown");
    if (*wsl->windows_folder) {
        find (self, FINDING_WARNING,
              "%s is on a drive of Windows, which is slow and ignores the permissions of keys",
              wsl->windows_folder);
        advise (self, "start the worker with --dir and a folder under /home");
    }
}

void doctor_judge (const doctor_survey_t *survey, findings_t *ret_findings)
{
    /* clang-format off */
    static const struct {
        const char *name;
        void (*run) (judge_t *self);
        bool needs_master;
    } checks[] = {
        {"name",        check_name,        false},
        {"proxy",       check_proxy,       false},
        {"api",         check_api,         false},
        {"link",        check_link,        true},
        {"certificate", check_certificate, true},
        {"round-trip",  check_round_trip,  true},
        {"clock",       check_clock,       true},
        {"mtu",         check_mtu,         true},
        {"address",     check_address,     true},
        {"ports",       check_ports,       false},
        {"bbr",         check_bbr,         false},
        {"wsl",         check_wsl,         false},
    };
    /* clang-format on */
    bool proxied = survey->proxy_variable && !survey->proxy_only_for_command;
    const doctor_probe_t *probes = survey->probes[proxied ? ROUTE_PROXY : ROUTE_DIRECT];
    judge_t judge = {.survey = survey,
                     .host = survey->master.host,
                     .port = survey->master.port,
                     .probes = probes,
                     .api = &probes[PROBE_API],
                     .proxied = proxied,
                     .findings = ret_findings};
    ret_findings->count = 0;
    ret_findings->ready = true;
    for (size_t i = 0; i < sizeof checks / sizeof checks[0]; i++) {
        judge.check = checks[i].name;
        if (!checks[i].needs_master || is_master (judge.api))
            checks[i].run (&judge);
    }
    ret_findings->ready &= is_master (judge.api);
}

void doctor_judge_compiler (const char *lack, findings_t *findings)
{
    judge_t judge = {.check = "compiler", .findings = findings};
    const char *remedy = strstr (lack, ": ");
    if (!remedy) {
        find (&judge, FINDING_OK, "no lack of a C compiler or of Python's headers was found");
        return;
    }
    find (&judge, FINDING_WARNING, "%.*s, so torch.compile and TRL fail on the GPUs", (int)(remedy - lack), lack);
    advise (&judge, "%s", remedy + 2);
}

/*  ---- the workers of the cluster ------------------------------------------------------------- */

static bool are_alike (const protection_t *a, const protection_t *b)
{
    return a->sandbox == b->sandbox && a->isolated == b->isolated && a->one_user == b->one_user &&
           strcmp (a->gaps, b->gaps) == 0 && strcmp (a->no_images, b->no_images) == 0;
}

static const char *name_alike (const worker_list_t *list, const protection_t *protection,
                               arena_t *arena)
{
    enum { NAMES_SHOWN = 3 };
    const char *text = "";
    size_t count = 0;
    for (size_t i = 0; i < list->workers.count; i++) {
        const worker_t *worker = &list->workers.items[i].worker;
        if (are_alike (&worker->protection, protection) && count++ < NAMES_SHOWN)
            text = arena_printf (arena, "%s%s%s", text, *text ? ", " : "", worker->name);
    }
    return count > NAMES_SHOWN ? arena_printf (arena, "%s and %zu more", text, count - NAMES_SHOWN)
                               : text;
}

static void check_protection (judge_t *self, const worker_list_t *list,
                              const protection_t *protection)
{
    arena_t arena = {.limit = 0};
    const char *gaps = protection->gaps, *no_images = protection->no_images;
    find (self, protection->isolated && !*gaps ? FINDING_OK : FINDING_WARNING, "%s: %s%s%s%s%s",
          name_alike (list, protection, &arena), protection_text_long (protection, &arena),
          *no_images ? ". No images: " : "", no_images, *gaps ? ". Gaps: " : "", gaps);
    if (protection->sandbox == SANDBOX_UNKNOWN)
        advise (self, "upgrade the masters and these workers");
    else if (!protection->isolated && protection->sandbox != SANDBOX_NONE)
        advise (self, "if other people submit jobs, start these workers with --isolate");
    arena_reset (&arena);
}

void doctor_judge_workers (const worker_list_t *list, findings_t *findings)
{
    judge_t judge = {.check = "protection", .findings = findings};
    const protection_t *groups[FINDINGS_MAX];
    size_t count = 0, left_out = 0;
    if (!list)
        find (&judge, FINDING_OK,
              "the workers were not checked, because that needs a valid login at this address");
    for (size_t i = 0; list && i < list->workers.count; i++) {
        const protection_t *protection = &list->workers.items[i].worker.protection;
        bool is_named = false;
        for (size_t j = 0; j < count; j++)
            is_named |= are_alike (groups[j], protection);
        if (is_named)
            continue;
        if (findings->count + 1 < FINDINGS_MAX) {
            groups[count++] = protection;
            check_protection (&judge, list, protection);
        } else
            left_out++;
    }
    if (left_out) {
        find (&judge, FINDING_WARNING, "workers that are not shown here: %zu", left_out);
        advise (&judge, "see nexus worker list");
    }
}
