#include "transport/paths/directory.h"

#include "transport/origin.h"
#include "transport/resolve.h"

#include <stdarg.h>
#include <stdio.h>

enum { VIA_SIZE = 256, FAILURES_SIZE = 1001 }; /* as in a path */
enum { LONG_DOWN_MS = 5000, FLOWS_MS = 3600000 };

void directory_add_failure (char *list, size_t size, const char *format, ...)
{
    char text[FAILURES_SIZE];
    va_list arguments;
    va_start (arguments, format);
    vsnprintf (text, sizeof text, format, arguments);
    va_end (arguments);
    size_t used = strlen (list);
    if (!*text || used + 3 >= size || strstr (list, text))
        return;
    snprintf (list + used, size - used, "%s%s", used ? "; " : "", text);
    for (size_t end = strlen (list); end > used && !record_text_valid (list, end);)
        list[--end] = 0;
}

/*  ---- peers ------------------------------------------------------------------ */

static bool contains (const char *const *list, size_t count, const char *text)
{
    for (size_t i = 0; i < count; i++)
        if (strcmp (list[i], text) == 0)
            return true;
    return false;
}

static bool is_private (const char *endpoint)
{
    char host[256], port[16];
    origin_t origin;
    return resolve_split (endpoint, host, port) == 0 && origin_of_host (host, &origin) &&
           origin_is_private (&origin);
}

/*  Private endpoints come first: where they work, they are the shorter way. */
static size_t order_endpoints (const directory_host_t *host, const record_strings_t *own,
                               const char *ret_endpoints[DIRECTORY_ENDPOINTS_MAX])
{
    size_t count = 0;
    for (int pass = 0; pass < 2; pass++)
        for (size_t i = 0; i <= host->addresses.count && count < DIRECTORY_ENDPOINTS_MAX; i++) {
            const char *endpoint =
                i < host->addresses.count ? host->addresses.items[i] : host->endpoint;
            if (!endpoint || strlen (endpoint) >= VIA_SIZE || !resolve_is_reachable (endpoint) ||
                is_private (endpoint) != (pass == 0) || contains (ret_endpoints, count, endpoint) ||
                (pass == 0 && contains (own->items, own->count, endpoint)))
                continue;
            ret_endpoints[count++] = endpoint;
        }
    return count;
}

directory_peer_t *directory_find (const directory_t *self, const record_key_t *key)
{
    return key_table_find (&self->peers, key);
}

/*  libzmq cannot limit the size of segments, so then only the detour works. */
static record_strings_t list_direct (directory_peer_t *peer)
{
    return (record_strings_t){peer->endpoints, peer->small_segments ? 0 : peer->endpoint_count};
}

static void announce (directory_peer_t *peer, context_t *ctx)
{
    path_changed_t changed = {.node = peer->key, .endpoints = list_direct (peer)};
    for (size_t i = 0; i < peer->users.count; i++)
        context_send (ctx, &peer->users.items[i].link, &path_changed_record, &changed);
}

bool directory_upsert (directory_t *self, context_t *ctx, const directory_host_t *host,
                       const record_strings_t *own)
{
    directory_peer_t *peer = directory_find (self, &host->key);
    bool known = peer != NULL;
    if (!known) {
        peer = memory_new (sizeof *peer);
        peer->key = host->key;
        arena_init (&peer->arena, 0, NULL, 0);
        key_table_add (&self->peers, &host->key, peer);
    }
    peer->listed = true;
    snprintf (peer->site, sizeof peer->site, "%s", host->site ? host->site : "");
    const uint8_t *key = host->key.bytes;
    if (host->name && *host->name)
        snprintf (peer->name, sizeof peer->name, "%s", host->name);
    else if (!known)
        snprintf (peer->name, sizeof peer->name, "%02x%02x%02x%02x", key[0], key[1], key[2],
                  key[3]);

    const char *endpoints[DIRECTORY_ENDPOINTS_MAX];
    size_t count = order_endpoints (host, own, endpoints);
    bool same = count == peer->endpoint_count;
    for (size_t i = 0; same && i < count; i++)
        same = contains (peer->endpoints, count, endpoints[i]);
    if (same)
        return false;
    arena_reset (&peer->arena);
    peer->endpoint_count = 0;
    for (size_t i = 0;
         i < count && (peer->endpoints[i] = arena_strdup (&peer->arena, endpoints[i])); i++)
        peer->endpoint_count++;
    peer->small_segments = false;
    announce (peer, ctx);
    return known;
}

static void remove_user (directory_peer_t *peer, size_t i)
{
    if (peer->users.items[i].report)
        message_release ((message_t **)&peer->users.items[i].report);
    array_remove (&peer->users, i);
}

void directory_prune (directory_t *self)
{
    for (size_t i = self->peers.count; i-- > 0;) {
        directory_peer_t *peer = self->peers.items[i].value;
        if (peer->listed) {
            peer->listed = false;
            continue;
        }
        key_table_remove (&self->peers, &peer->key);
        while (peer->users.count)
            remove_user (peer, peer->users.count - 1);
        array_free (&peer->users);
        arena_reset (&peer->arena);
        free (peer);
    }
}

void directory_clear (directory_t *self)
{
    while (self->peers.count)
        directory_prune (self);
    key_table_free (&self->peers);
    array_free (&self->sites);
}

/*  ---- flows ------------------------------------------------------------------ */

static bool is_recent (const directory_site_t *site, int64_t now_ns)
{
    return now_ns - site->seen_ns < MS_TO_NS (FLOWS_MS);
}

uint64_t directory_recall_flows (const directory_t *self, const directory_peer_t *peer,
                                 int64_t now_ns)
{
    for (size_t i = 0; i < self->sites.count; i++)
        if (strcmp (self->sites.items[i].name, peer->site) == 0)
            return is_recent (&self->sites.items[i], now_ns) ? self->sites.items[i].flows : 0;
    return 0;
}

void directory_note_flows (directory_t *self, const directory_peer_t *peer, uint64_t flows,
                           int64_t now_ns)
{
    flows = flows < PATH_FLOWS_MAX ? flows : PATH_FLOWS_MAX;
    if (flows < 2 || flows <= directory_recall_flows (self, peer, now_ns))
        return;
    for (size_t i = self->sites.count; i-- > 0;)
        if (strcmp (self->sites.items[i].name, peer->site) == 0 ||
            !is_recent (&self->sites.items[i], now_ns))
            array_remove_unordered (&self->sites, i);
    directory_site_t *site = array_add (&self->sites);
    *site = (directory_site_t){.flows = flows, .seen_ns = now_ns};
    memcpy (site->name, peer->site, sizeof site->name);
}

/*  ---- links ------------------------------------------------------------------ */

static bool is_connected (const directory_user_t *user)
{
    return user->report && *((const path_report_t *)user->report->body)->endpoint;
}

/*  A process has one lane, so a rank cannot fill the list with made-up senders. */
static size_t upsert_user (directory_peer_t *peer, const context_t *ctx, const address_t *link)
{
    int64_t now = context_now (ctx);
    size_t i = 0;
    while (i < peer->users.count &&
           !record_key_equal (&peer->users.items[i].link.node, &link->node))
        i++;
    if (i == peer->users.count) {
        bool continues = peer->left_ns && now - peer->left_ns < MS_TO_NS (DIRECTORY_SILENT_MS);
        *array_add (&peer->users) =
            (directory_user_t){.down_ns = continues ? peer->left_down_ns : now};
    }
    peer->users.items[i].link = *link;
    peer->users.items[i].heard_ns = now;
    return i;
}

/*  A rank that fails for lack of a path is restarted. The time without a path goes on. */
static void end_user (directory_peer_t *peer, size_t i, int64_t now_ns)
{
    const directory_user_t *user = &peer->users.items[i];
    if (!is_connected (user) && now_ns - user->down_ns >= MS_TO_NS (LONG_DOWN_MS)) {
        peer->left_ns = now_ns;
        peer->left_down_ns = user->down_ns;
    }
    remove_user (peer, i);
}

void directory_answer (directory_peer_t *peer, context_t *ctx, const message_t *request,
                       path_found_t found)
{
    const path_find_t *find = request->body;
    if (*found.detour && find->small_segments && !peer->small_segments) {
        peer->small_segments = true;
        announce (peer, ctx);
    }
    upsert_user (peer, ctx, &request->from);
    found.endpoints = list_direct (peer);
    context_reply (ctx, request, &path_found_record, &found);
}

void directory_take_report (directory_peer_t *peer, const context_t *ctx, const message_t *message)
{
    size_t i = upsert_user (peer, ctx, &message->from);
    directory_user_t *user = &peer->users.items[i];
    if (!((const path_report_t *)message->body)->wanted) {
        end_user (peer, i, context_now (ctx));
        return;
    }
    if (is_connected (user))
        user->down_ns = context_now (ctx);
    if (user->report)
        message_release ((message_t **)&user->report);
    user->report = message_retain ((message_t *)message);
    if (is_connected (user))
        peer->left_ns = 0;
}

void directory_note_job (directory_peer_t *peer, const record_key_t *node, const char *job_id)
{
    for (size_t i = 0; i < peer->users.count; i++) {
        directory_user_t *user = &peer->users.items[i];
        if (record_key_equal (&user->link.node, node))
            snprintf (user->job_id, sizeof user->job_id, "%s", job_id);
    }
}

void directory_expire (directory_t *self, const context_t *ctx,
                       bool (*exists) (const void *owner, const record_key_t *node),
                       const void *owner)
{
    for (size_t i = 0; i < self->peers.count; i++) {
        directory_peer_t *peer = self->peers.items[i].value;
        for (size_t k = peer->users.count; k-- > 0;) {
            const directory_user_t *user = &peer->users.items[k];
            if (context_now (ctx) - user->heard_ns > MS_TO_NS (DIRECTORY_SILENT_MS) ||
                !exists (owner, &user->link.node))
                end_user (peer, k, context_now (ctx));
        }
    }
}

/*  ---- the table of paths ------------------------------------------------------- */

/*  Returns the path of one link. Its failures are those of the direct endpoints. */
static path_t describe_user (const directory_user_t *user, const directory_detour_t *detour,
                             int64_t now_ns)
{
    const path_report_t *report = user->report ? user->report->body : NULL;
    path_t path = {.kind = PATH_NONE, .via = "", .failures = report ? report->failures : ""};
    if (!report || !*report->endpoint) {
        path.down_ms = (uint64_t)NS_TO_MS (now_ns - user->down_ns);
    } else if (strcmp (report->endpoint, detour->endpoint) == 0) {
        path.kind = (int)detour->kind;
        path.via = detour->via;
        /*  Both are single samples, so the lower one has less of a queue in it. */
        path.round_trip_us = report->round_trip_us && report->round_trip_us < detour->round_trip_us
                                 ? report->round_trip_us
                                 : detour->round_trip_us;
    } else {
        path.kind = PATH_DIRECT;
        path.via = report->endpoint + (strncmp (report->endpoint, "tcp://", 6) == 0 ? 6 : 0);
        path.round_trip_us = report->round_trip_us;
    }
    return path;
}

static bool is_worse (const path_t *a, const path_t *b)
{
    if (a->kind == b->kind)
        return a->down_ms > b->down_ms;
    return a->kind == PATH_NONE || (b->kind != PATH_NONE && a->kind > b->kind);
}

/*  Users see the first reasons only. Those of public addresses tell more: a private address is
    expected to fail from another network. */
static void add_direct_failures (char list[FAILURES_SIZE], const char *failures, bool private)
{
    for (const char *at = failures; *at;) {
        const char *end = strstr (at, "; ");
        int size = (int)(end ? (size_t)(end - at) : strlen (at));
        char endpoint[VIA_SIZE];
        snprintf (endpoint, sizeof endpoint, "tcp://%.*s", size, at);
        char *reason = strstr (endpoint, ": ");
        if (reason)
            *reason = 0;
        if (is_private (endpoint) == private)
            directory_add_failure (list, FAILURES_SIZE, "%.*s", size, at);
        at += size + (end ? 2 : 0);
    }
}

static record_strings_t list_waiting_jobs (const directory_peer_t *peer, arena_t *arena)
{
    record_strings_t jobs = {arena_alloc (arena, PATH_JOBS_MAX * sizeof (char *)), 0};
    for (size_t i = 0; i < peer->users.count && jobs.count < PATH_JOBS_MAX && !arena->failed; i++) {
        const directory_user_t *user = &peer->users.items[i];
        if (*user->job_id && !is_connected (user) &&
            !contains (jobs.items, jobs.count, user->job_id))
            jobs.items[jobs.count++] = arena_strdup (arena, user->job_id);
    }
    return jobs;
}

bool directory_describe (const directory_peer_t *peer, const directory_detour_t *detour,
                         int64_t now_ns, arena_t *arena, path_t *ret_path)
{
    if (!peer->users.count)
        return false;
    path_t worst = describe_user (&peer->users.items[0], detour, now_ns);
    uint64_t flows = 0, tls_flows = 0, bytes_per_s = 0;
    for (size_t i = 0; i < peer->users.count; i++) {
        const directory_user_t *user = &peer->users.items[i];
        path_t path = describe_user (user, detour, now_ns);
        if (is_worse (&path, &worst))
            worst = path;
        if (path.kind == PATH_NONE)
            continue;
        const path_report_t *report = user->report->body;
        flows += report->flows ? report->flows : 1;
        tls_flows += report->tls_flows;
        bytes_per_s += report->bytes_per_s;
    }
    char failures[FAILURES_SIZE] = "";
    add_direct_failures (failures, worst.failures, false);
    add_direct_failures (failures, worst.failures, true);
    if (worst.kind != PATH_DIRECT)
        directory_add_failure (failures, sizeof failures, "%s", detour->failures);
    worst.node = peer->key;
    worst.name = arena_strdup (arena, peer->name);
    worst.via = arena_strdup (arena, worst.via);
    worst.failures = arena_strdup (arena, failures);
    if (worst.kind == PATH_NONE)
        worst.jobs = list_waiting_jobs (peer, arena);
    worst.flows = flows;
    worst.tls_flows = tls_flows;
    worst.bytes_per_s = bytes_per_s;
    *ret_path = worst;
    return true;
}
