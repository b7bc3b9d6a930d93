/*  client - sends requests to the masters' HTTPS API */
#include "cli/client/client.h"

#include "actors/protocol/messages/plugin.h"

#include "actors/gateway/http/uri.h"
#include "cli/client/authority_file.h"
#include "cli/client/name_addresses.h"
#include "cli/client/proxy.h"
#include "nexus_version.h"
#include "runtime/clock.h"
#include "runtime/memory.h"

#include <curl/curl.h>
#include <inttypes.h>
#include <sodium.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <unistd.h>

enum {
    BODY_MAX = 64 << 20,
    ANSWER_FLAGS = RECORD_ALLOW_READONLY | RECORD_IGNORE_UNKNOWN, /* the master may be newer */
    CONNECT_MS = 10000,      /* TCP and TLS take two round trips, of up to 5 s each */
    CONNECT_FIRST_MS = 1000, /* in the first round, so that a frozen master delays little */
    CONNECT_LEAST_MS = 200,
    ANSWER_MS = 15000,
    FILES_WAIT_MS = 40000,
    FILES_PATIENCE_MS = 60000, /* over a slow link a failure is noticed late */
    PAUSE_MS = 250             /* between two rounds over the masters */
};

/*  A master: an endpoint, or one address of an endpoint whose name stands for several masters. */
typedef struct {
    const char *endpoint;
    name_address_t address;
} target_t;

struct client {
    cluster_access_t cluster;
    target_t targets[ENDPOINTS_MAX + NAME_ADDRESSES_MAX];
    size_t target_count;
    bool resolved;
    size_t target; /* the master that answered last */
    int64_t wait_ms, patience_ms;
    bool insists; /* --patience was given: also retry refused connections */
    bool patient; /* see client_new_patient */
    const atomic_bool *cancelled;
    int64_t round_trip_us;
    bool stale;
    uint64_t index; /* the highest X-Nexus-Index so far */
    char announced[256],
        followed[256]; /* X-Nexus-Authorities: the last one; the one that was used */
    CURL *curl;
    proxy_route_t route;
    char curl_error[CURL_ERROR_SIZE];
    buffer_t path;
    problem_t problem;
    arena_t arena; /* memory of problem */
};

client_t *client_new_for (const cluster_access_t *cluster, nexus_error_t *error)
{
    client_t *self = memory_new (sizeof (*self));
    self->cluster = *cluster;
    (void)!sodium_init (); /* selects the fastest hash for this CPU */
    curl_global_init (CURL_GLOBAL_ALL);
    self->curl = curl_easy_init ();
    if (!self->curl) {
        nexus_error_set (error, NEXUS_EXHAUSTED, "cannot initialize libcurl");
        client_destroy (&self);
    } else if (!*cluster->token && client_identity_open (&self->cluster.identity, error))
        client_destroy (&self);
    return self;
}

client_t *client_new_for_dir (const char *dir, nexus_error_t *error)
{
    cluster_access_t cluster = {.endpoint_count = 0};
    return cluster_access_read (dir, &cluster, error) ? NULL : client_new_for (&cluster, error);
}

client_t *client_new_patient (const client_t *other, const atomic_bool *cancelled,
                              nexus_error_t *error)
{
    client_t *self = client_new_for (&other->cluster, error);
    if (!self)
        return NULL;
    self->target = other->target;
    memcpy (self->followed, other->followed, sizeof (self->followed));
    self->wait_ms = FILES_WAIT_MS;
    self->patience_ms = other->insists ? other->patience_ms : FILES_PATIENCE_MS;
    self->insists = self->patient = true;
    self->cancelled = cancelled;
    return self;
}

void client_swap_connections (client_t *self, client_t *other)
{
    CURL *curl = self->curl; /* each request sets all its options */
    self->curl = other->curl;
    other->curl = curl;
}

void client_destroy (client_t **self_p)
{
    client_t *self = *self_p;
    if (!self)
        return;
    if (self->curl)
        curl_easy_cleanup (self->curl);
    buffer_free (&self->path);
    arena_reset (&self->arena);
    explicit_bzero (&self->cluster, sizeof (self->cluster));
    free (self);
    *self_p = NULL;
}

void client_set_wait (client_t *self, int64_t wait_ms)
{
    self->wait_ms = wait_ms;
}

void client_set_patience (client_t *self, int64_t patience_ms)
{
    self->patience_ms = patience_ms;
}

void client_insist (client_t *self)
{
    self->insists = true;
}

void client_set_stale (client_t *self, bool stale)
{
    self->stale = stale;
}

int64_t client_round_trip_ms (const client_t *self)
{
    return self->round_trip_us / 1000;
}

const cluster_access_t *client_cluster (const client_t *self)
{
    return &self->cluster;
}

const char *client_last_master (const client_t *self, name_address_t *ret_address)
{
    *ret_address = self->targets[self->target].address;
    return self->targets[self->target].endpoint;
}

const problem_t *client_problem (const client_t *self)
{
    return &self->problem;
}

/*  ---- paths ------------------------------------------------------------------------- */

const char *client_vpath (client_t *self, const char *path, va_list texts)
{
    buffer_clear (&self->path);
    for (const char *hole; (hole = strstr (path, "{}")); path = hole + 2) {
        buffer_append (&self->path, path, (size_t)(hole - path));
        uri_escape (va_arg (texts, const char *), &self->path);
    }
    buffer_append (&self->path, path, strlen (path) + 1);
    return (const char *)self->path.data;
}

const char *client_path (client_t *self, const char *path, ...)
{
    va_list texts;
    va_start (texts, path);
    const char *result = client_vpath (self, path, texts);
    va_end (texts);
    return result;
}

/*  ---- one request to one master ------------------------------------------------------- */

/*  A request, and the data that stays the same when it is sent again. */
typedef struct {
    client_request_t request;
    bool write;
    char key[40];   /* Idempotency-Key */
    uint64_t after; /* X-Nexus-After: the index that was known when it was first sent */
} sending_t;

typedef struct {
    client_t *client;
    client_response_t *response;
} receiving_t;

static size_t receive_body (char *data, size_t one, size_t size, void *context)
{
    (void)one;
    buffer_t *body = &((receiving_t *)context)->response->body;
    buffer_append (body, data, size);
    return body->failed ? 0 : size;
}

/*  Copies the value of a header if it has this name, which ends with a colon. */
static void copy_header (const char *data, size_t size, const char *name, char **ret_value)
{
    size_t skip = strlen (name);
    if (size < skip || strncasecmp (data, name, skip) != 0)
        return;
    while (skip < size && data[skip] == ' ')
        skip++;
    while (size > skip && strchr ("\r\n", data[size - 1]))
        size--;
    free (*ret_value);
    *ret_value = size > skip ? strndup (data + skip, size - skip) : NULL;
}

static size_t receive_header (char *data, size_t one, size_t size, void *context)
{
    (void)one;
    client_t *self = ((receiving_t *)context)->client;
    client_response_t *response = ((receiving_t *)context)->response;
    char line[256];
    snprintf (line, sizeof (line), "%.*s", (int)size, data);
    line[strcspn (line, "\r\n")] = 0;
    copy_header (data, size, "x-nexus-next:", &response->next);
    copy_header (data, size, "x-nexus-missing:", &response->missing);
    if (strncasecmp (line, "x-nexus-next-offset:", 20) == 0)
        response->next_offset = strtoull (line + 20, NULL, 10);
    else if (strncasecmp (line, "x-nexus-size:", 13) == 0)
        response->size = strtoull (line + 13, NULL, 10);
    else if (strncasecmp (line, "x-nexus-end:", 12) == 0)
        response->end = strstr (line, "true") != NULL;
    else if (strncasecmp (line, "x-nexus-more:", 13) == 0)
        response->more = strstr (line, "true") != NULL;
    else if (self->patient && strncasecmp (line, "content-length:", 15) == 0)
        (void)buffer_reserve (&response->body, strtoul (line + 15, NULL, 10) % BODY_MAX + 1);
    else if (strncasecmp (line, "x-nexus-authorities:", 20) == 0)
        snprintf (self->announced, sizeof (self->announced), "%s", line + 20);
    else if (strncasecmp (line, "etag:", 5) == 0)
        response->version = strtoull (line + 5 + strspn (line + 5, " \""), NULL, 10);
    else if (strncasecmp (line, "x-nexus-index:", 14) == 0) {
        uint64_t index = strtoull (line + 14, NULL, 10);
        self->index = index > self->index ? index : self->index;
    }
    return size;
}

static void add_header (struct curl_slist **headers, const char *format, ...)
    __attribute__ ((format (printf, 2, 3)));

static void add_header (struct curl_slist **headers, const char *format, ...)
{
    char line[400];
    va_list arguments;
    va_start (arguments, format);
    vsnprintf (line, sizeof (line), format, arguments);
    va_end (arguments);
    *headers = curl_slist_append (*headers, line);
    explicit_bzero (line, sizeof (line)); /* the line contains the token */
}

static struct curl_slist *headers_for (const client_t *self, const sending_t *sending)
{
    const client_request_t *request = &sending->request;
    struct curl_slist *headers = NULL;
    add_header (&headers, "User-Agent: nexus/%s", NEXUS_VERSION);
    const char *bearer = cluster_access_bearer (&self->cluster);
    if (*bearer)
        add_header (&headers, "Authorization: Bearer %s", bearer);
    if (!sending->write)
        return headers;
    if (request->body)
        add_header (&headers, "Content-Type: %s",
                    request->body_type ? request->body_type : "application/json");
    if (request->if_match)
        add_header (&headers, "If-Match: %s", request->if_match);
    if (sending->after)
        add_header (&headers, "X-Nexus-After: %" PRIu64, sending->after);
    add_header (&headers, "Idempotency-Key: %s", sending->key);
    add_header (&headers, "Expect:"); /* do not wait for "100 Continue" */
    return headers;
}

static bool is_cancelled (const client_t *self)
{
    return self->cancelled && *self->cancelled;
}

static int check_cancelled (void *self, curl_off_t to_get, curl_off_t got, curl_off_t to_send,
                            curl_off_t sent)
{
    (void)to_get, (void)got, (void)to_send, (void)sent;
    return is_cancelled (self);
}

static void prepare_for_files (client_t *self)
{
    /*  Otherwise libcurl changes the handler of SIGPIPE, which all threads share. */
    curl_easy_setopt (self->curl, CURLOPT_NOSIGNAL, 1L);
    curl_easy_setopt (self->curl, CURLOPT_XFERINFOFUNCTION, check_cancelled);
    curl_easy_setopt (self->curl, CURLOPT_XFERINFODATA, self);
    curl_easy_setopt (self->curl, CURLOPT_NOPROGRESS, 0L);
}

static void note_round_trip (client_t *self)
{
    curl_off_t connected_us = 0, total_us = 0;
    curl_easy_getinfo (self->curl, CURLINFO_APPCONNECT_TIME_T, &connected_us);
    curl_easy_getinfo (self->curl, CURLINFO_TOTAL_TIME_T, &total_us);
    if (!self->round_trip_us || total_us - connected_us < self->round_trip_us)
        self->round_trip_us = total_us - connected_us;
}

static CURLcode send_once (client_t *self, const target_t *target, int connect_ms,
                           const sending_t *sending, client_response_t *response)
{
    buffer_t url = {0};
    CURL *curl = self->curl;
    const client_request_t *request = &sending->request;
    struct curl_slist *headers = headers_for (self, sending);
    receiving_t receiving = {self, response};
    const char *stale = !self->stale || sending->write ? ""
                        : strchr (request->path, '?')  ? "&stale=true"
                                                       : "?stale=true";
    buffer_printf (&url, "%s%s%s", target->endpoint, request->path, stale);
    buffer_append (&url, "", 1);
    curl_easy_reset (curl); /* keeps the connections */
    response->body.limit = BODY_MAX;
    curl_easy_setopt (curl, CURLOPT_URL, (const char *)url.data);
    buffer_free (&url);                              /* libcurl has copied it */
    curl_easy_setopt (curl, CURLOPT_PATH_AS_IS, 1L); /* the master rejects "a/../b" */
    curl_easy_setopt (curl, CURLOPT_HTTPHEADER, headers);
    curl_easy_setopt (curl, CURLOPT_ERRORBUFFER, self->curl_error);
    curl_easy_setopt (curl, CURLOPT_CONNECTTIMEOUT_MS, (long)connect_ms);
    curl_easy_setopt (curl, CURLOPT_TIMEOUT_MS, (long)(ANSWER_MS + self->wait_ms));
    curl_easy_setopt (curl, CURLOPT_WRITEFUNCTION, receive_body);
    curl_easy_setopt (curl, CURLOPT_WRITEDATA, &receiving);
    curl_easy_setopt (curl, CURLOPT_HEADERFUNCTION, receive_header);
    curl_easy_setopt (curl, CURLOPT_HEADERDATA, &receiving);
    cluster_access_trust (&self->cluster, curl);
    if (!*self->cluster.token)
        client_identity_use (&self->cluster.identity, curl);
    proxy_prepare (curl, target->endpoint, &self->route);
    struct curl_slist *connect_to = name_address_use (&target->address, curl);
    if (request->body) {
        curl_easy_setopt (curl, CURLOPT_POSTFIELDSIZE_LARGE, (curl_off_t)request->body_size);
        curl_easy_setopt (curl, CURLOPT_POSTFIELDS, request->body);
    }
    if (request->method)
        curl_easy_setopt (curl, CURLOPT_CUSTOMREQUEST, request->method);
    if (self->patient)
        prepare_for_files (self);
    self->curl_error[0] = 0;
    CURLcode code = curl_easy_perform (curl);
    if (code == CURLE_OK)
        note_round_trip (self);
    curl_easy_getinfo (curl, CURLINFO_RESPONSE_CODE, &response->status);
    curl_slist_free_all (headers);
    curl_slist_free_all (connect_to);
    return request->takes_part && response->status == 200 && response->body.size ? CURLE_OK : code;
}

/*  ---- errors ---------------------------------------------------------------------------- */

/*  Errors of masters name API requests. This replaces them by commands, which users of the
    command line need. */
static int set_problem (const char *detail, nexus_code_t code, nexus_error_t *error)
{
    static const char *const lists[][2] = {
        {"GET /api/v1/jobs lists them", "see: nexus job list"},
        {"GET /api/v1/workers lists them", "see: nexus worker list"},
        {"GET /api/v1/masters lists them", "see: nexus master list"},
    };
    for (size_t i = 0; i < sizeof (lists) / sizeof (lists[0]); i++) {
        const char *at = strstr (detail, lists[i][0]);
        if (at)
            return nexus_error_set (error, code, "%.*s%s%s", (int)(at - detail), detail,
                                    lists[i][1], at + strlen (lists[i][0]));
    }
    return nexus_error_set (error, code, "%s", detail);
}

/*  Sets the error from a response that is not 2xx. */
static int read_problem (client_t *self, const client_response_t *response, nexus_error_t *error)
{
    record_faults_t faults = {.count = 0};
    nexus_code_t code = response->status == 401 || response->status == 403 ? NEXUS_DENIED
                        : response->status == 404                          ? NEXUS_NOT_FOUND
                        : response->status >= 500                          ? NEXUS_UNAVAILABLE
                                                                           : NEXUS_INVALID;
    arena_reset (&self->arena);
    arena_init (&self->arena, 4 << 20, NULL, 0);
    json_t *json = json_loadb ((const char *)response->body.data, response->body.size, 0, NULL);
    if (!json || record_from_json (&problem_record, json, ANSWER_FLAGS, &self->arena,
                                   &self->problem, &faults))
        self->problem = (problem_t){0};
    json_decref (json);
    for (int i = 1; self->problem.code && i < NEXUS_CODES; i++)
        if (strcmp (self->problem.code, nexus_code_name ((nexus_code_t)i)) == 0)
            code = (nexus_code_t)i;
    if (self->problem.detail && *self->problem.detail)
        return set_problem (self->problem.detail, code, error);
    const char *body = response->body.size ? (const char *)response->body.data : "";
    if (!record_text_valid (body, strlen (body)))
        body = "";
    return nexus_error_set (error, code, "%s answered with HTTP status %ld%s%.300s",
                            self->targets[self->target].endpoint, response->status,
                            *body ? ": " : "", body);
}

static int describe_failure (const client_t *self, const char *endpoint, CURLcode code,
                             nexus_error_t *error)
{
    long number = 0;
    curl_easy_getinfo (self->curl, CURLINFO_OS_ERRNO, &number);
    const char *reason = code == CURLE_COULDNT_CONNECT && number ? strerror ((int)number)
                         : *self->curl_error                     ? self->curl_error
                                                                 : curl_easy_strerror (code);
    if (code == CURLE_PEER_FAILED_VERIFICATION && self->cluster.owns_authority)
        return nexus_error_set (
            error, NEXUS_DENIED,
            "%s is not trusted: %s; if the cluster's root was retired, get the "
            "new fingerprint from an admin, and run nexus login %s; or use "
            "--authority FILE with its certificate (api-cert.pem in the master's "
            "directory)",
            endpoint, reason, endpoint);
    if (code == CURLE_PEER_FAILED_VERIFICATION || code == CURLE_SSL_CACERT_BADFILE)
        return nexus_error_set (error, NEXUS_DENIED,
                                "%s is not trusted: %s; use --authority FILE with its certificate "
                                "(api-cert.pem in the master's directory)",
                                endpoint, reason);
    if (proxy_explain (self->curl, endpoint, &self->route, code, reason, error))
        return -1;
    if (code == CURLE_SSL_CONNECT_ERROR)
        return nexus_error_set (error, NEXUS_UNAVAILABLE, "cannot connect to %s: %s" HINT_API_PORT,
                                endpoint, reason);
    bool local = *self->cluster.local;
    return nexus_error_set (
        error, NEXUS_UNAVAILABLE, "cannot reach %s: %s: %s; is the cluster running? %s %s",
        self->target_count > 1 ? "any master" : "the master", endpoint, reason,
        local ? "To start it: nexus up --detach --dir" : "To check the network: nexus doctor",
        local ? self->cluster.local : endpoint);
}

/*  ---- any master ------------------------------------------------------------------------- */

/*  Returns whether another master may succeed, because this one was unreachable or cannot answer
    now. */
static bool is_passing (const sending_t *sending, CURLcode code, long status)
{
    /*  A plugin does not know repeated requests, so only one that it did not get may be
        repeated. */
    if (sending->write && !strncmp (sending->request.path, PLUGIN_PATHS, strlen (PLUGIN_PATHS)))
        return code == CURLE_COULDNT_CONNECT || code == CURLE_COULDNT_RESOLVE_HOST ||
               (code == CURLE_OK && status == 503);
    if (code != CURLE_OK)
        return code != CURLE_SSL_CACERT_BADFILE && code != CURLE_URL_MALFORMAT &&
               code != CURLE_WRITE_ERROR && code != CURLE_ABORTED_BY_CALLBACK;
    return status == 502 || status == 503 || status == 504;
}

/*  Returns the time limit for a connection. If no master responds, the first round over all
    masters takes no longer than the patience. Later rounds use the remaining time. */
static int connect_ms_of (const client_t *self, bool first, int64_t left_ms)
{
    int64_t count = (int64_t)self->target_count;
    int64_t most_ms = first && count > 1 && self->patience_ms ? CONNECT_FIRST_MS : CONNECT_MS;
    int64_t share_ms = first ? left_ms / count : left_ms;
    int64_t ms = share_ms < most_ms ? share_ms : most_ms;
    return (int)(ms > CONNECT_LEAST_MS ? ms : CONNECT_LEAST_MS);
}

/*  Several endpoints name the masters one by one. A single one may stand for all of them. */
static void find_targets (client_t *self)
{
    const cluster_access_t *cluster = &self->cluster;
    name_address_t addresses[NAME_ADDRESSES_MAX];
    bool single = cluster->endpoint_count == 1;
    self->target_count =
        single ? name_addresses_find (cluster->endpoints[0], addresses) : cluster->endpoint_count;
    for (size_t i = 0; i < self->target_count; i++)
        self->targets[i] = single ? (target_t){cluster->endpoints[0], addresses[i]}
                                  : (target_t){.endpoint = cluster->endpoints[i]};
    self->resolved = true;
}

/*  Sends the request to each master once, first to the one that answered last. Returns 1 if a
    master has answered, 0 if none can answer now, or -1 if a retry is useless. Sets *answered if
    at least one has sent a response, even a 503. */
static int send_round (client_t *self, bool first, int64_t until_ms, const sending_t *sending,
                       client_response_t *response, bool *answered, nexus_error_t *error)
{
    if (!self->resolved)
        find_targets (self);
    int64_t round_ms = until_ms - clock_now_ms ();
    bool untrusted = false;
    for (size_t i = 0; i < self->target_count; i++) {
        size_t at = (self->target + i) % self->target_count;
        const target_t *target = &self->targets[at];
        int connect_ms = connect_ms_of (self, first, first ? round_ms : until_ms - clock_now_ms ());
        client_response_free (response);
        CURLcode code = send_once (self, target, connect_ms, sending, response);
        if (code == CURLE_OK && !is_passing (sending, code, response->status)) {
            self->target = at;
            return 1;
        }
        if (code == CURLE_OK) {
            if (!*answered) /* the first reason is the most useful one */
                (void)read_problem (self, response, error);
            *answered = true;
        } else if (!*answered && !untrusted) {
            untrusted = code == CURLE_PEER_FAILED_VERIFICATION;
            (void)describe_failure (self, target->endpoint, code, error);
        }
        if (!is_passing (sending, code, response->status))
            return -1;
    }
    self->resolved = false; /* the name may have other addresses now */
    return untrusted && !*answered ? -1 : 0;
}

/*  Returns 0 if a master has answered, with any status. */
static int send_to_any (client_t *self, const client_request_t *request,
                        client_response_t *response, nexus_error_t *error)
{
    sending_t sending = {
        .request = *request, .write = request->method || request->body, .after = self->index};
    unsigned char random[16];
    int64_t until = clock_now_ms () + (self->patience_ms ? self->patience_ms : CONNECT_MS);
    randombytes_buf (random, sizeof (random));
    sodium_bin2hex (sending.key, sizeof (sending.key), random, sizeof (random));
    *response = (client_response_t){0};
    if (request->if_match && strpbrk (request->if_match, "\r\n")) /* it would end the headers */
        return nexus_error_set (error, NEXUS_INVALID,
                                "the version has a line break: expected a number");
    for (bool first = true;; first = false) {
        bool answered = false;
        int rc = send_round (self, first, until, &sending, response, &answered, error);
        if (rc > 0)
            break;
        if (first && self->patient) /* a broken connection may have used up the time */
            until = clock_now_ms () + self->patience_ms;
        /*  If all masters refuse connections, waiting rarely helps. */
        bool again = self->patience_ms && clock_now_ms () < until && !is_cancelled (self) &&
                     (answered || self->insists || (first && self->target_count > 1));
        if (rc < 0 || !again) {
            client_response_free (response);
            return -1;
        }
        if (answered || self->insists)
            (void)usleep (PAUSE_MS * 1000);
    }
    buffer_append (&response->body, "", 1);
    response->body.size -= response->body.size > 0;
    return 0;
}

static int check_status (client_t *self, client_response_t *response, nexus_error_t *error)
{
    if (response->status >= 200 && response->status < 300)
        return 0;
    (void)read_problem (self, response, error);
    client_response_free (response);
    return -1;
}

int client_get_authorities (client_t *self, client_response_t *response, nexus_error_t *error)
{
    bool stale = self->stale;
    self->stale = false; /* this operation has no such parameter */
    int rc =
        send_to_any (self, &(client_request_t){.path = "/api/v1/authorities"}, response, error);
    self->stale = stale;
    return rc ? -1 : check_status (self, response, error);
}

/*  A failure does not concern the request, so it is only a warning. */
static void follow_authorities (client_t *self)
{
    static atomic_flag warned = ATOMIC_FLAG_INIT;
    const cluster_access_t *cluster = &self->cluster;
    client_response_t response = {0};
    nexus_error_t error = {NEXUS_OK, "this command does not change it"};
    if (cluster->unchecked || strcmp (self->announced, self->followed) == 0)
        return;
    memcpy (self->followed, self->announced, sizeof (self->followed));
    authorities_state_t state = authority_file_compare (cluster->authority, self->announced);
    bool done =
        state == AUTHORITIES_CURRENT ||
        (cluster->owns_authority && !client_get_authorities (self, &response, &error) &&
         !authority_file_update (cluster->authority, (const char *)response.body.data, &error));
    client_response_free (&response);
    if (!done && !atomic_flag_test_and_set (&warned))
        (void)fprintf (stderr,
                       "nexus: warning: %s %s (%s). Update it: nexus authority --output %s\n",
                       cluster->authority,
                       state == AUTHORITIES_LACK_NEW ? "lacks the cluster's new authority"
                                                     : "still trusts a retired authority",
                       error.text, cluster->authority);
}

int client_send (client_t *self, const client_request_t *request, client_response_t *response,
                 nexus_error_t *error)
{
    if (send_to_any (self, request, response, error))
        return -1;
    follow_authorities (self);
    return check_status (self, response, error);
}

void client_response_free (client_response_t *response)
{
    buffer_free (&response->body);
    free (response->next);
    free (response->missing);
    *response = (client_response_t){0};
}

/*  ---- records ------------------------------------------------------------------------------ */

int client_read (const client_t *self, const client_response_t *response, const record_t *record,
                 arena_t *arena, void *value, nexus_error_t *error)
{
    record_faults_t faults = {.count = 0};
    json_error_t where;
    const char *endpoint = self->targets[self->target].endpoint;
    json_t *json = json_loadb ((const char *)response->body.data, response->body.size, 0, &where);
    int rc = 0;
    if (!json)
        rc = nexus_error_set (error, NEXUS_CORRUPT, "the response of %s is not JSON: %s", endpoint,
                              where.text);
    else if (record_from_json (record, json, ANSWER_FLAGS, arena, value, &faults))
        rc = nexus_error_set (error, NEXUS_CORRUPT,
                              "this nexus (version %s) cannot read the response of %s: %s: %s",
                              NEXUS_VERSION, endpoint, faults.count ? faults.items[0].path : "",
                              faults.count ? faults.items[0].message : "");
    json_decref (json);
    return rc;
}

static int send_json (client_t *self, const char *path, const char *body,
                      client_response_t *response, nexus_error_t *error)
{
    client_request_t request = {.path = path, .body = body, .body_size = body ? strlen (body) : 0};
    return client_send (self, &request, response, error);
}

int client_fetch (client_t *self, const char *path, const char *body, const record_t *record,
                  arena_t *arena, void *value, nexus_error_t *error)
{
    client_response_t response;
    if (send_json (self, path, body, &response, error))
        return -1;
    int rc = client_read (self, &response, record, arena, value, error);
    client_response_free (&response);
    return rc;
}

int client_post (client_t *self, const char *path, const record_t *record, const void *value,
                 nexus_error_t *error)
{
    client_response_t response = {0};
    json_t *json = record_to_json (record, value, RECORD_REQUEST);
    char *body = json_dumps (json, 0);
    int rc = send_json (self, path, body, &response, error);
    client_response_free (&response);
    free (body);
    json_decref (json);
    return rc;
}
