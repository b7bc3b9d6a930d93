/*  http_test - the HTTPS server with real sockets

    libcurl is the client, and GnuTLS sends the bytes that no normal client sends. The gateway is
    a fake that returns its input. */
#include "actors/gateway/api/operations.h"
#include "actors/gateway/http/server.h"
#include "actors/gateway/access/token_file.h"
#include "actors/gateway/tls/tls_files.h"
#include "actors/protocol/messages/command.h"
#include "runtime/host.h"
#include "tests/unit/temp_dir.h"

#include <curl/curl.h>
#include <gnutls/gnutls.h>
#include <gnutls/x509.h>
#include <poll.h>
#include <pthread.h>
#include <setjmp.h>
#include <stdarg.h>
#include <sys/epoll.h>
#include <sys/stat.h>

#include <cmocka.h>

/*  ---- the fake gateway ------------------------------------------------------------- */

enum { METRICS_BYTES = 5 << 20 };

typedef struct {
    message_t *held[300];
    size_t count;
} fake_t;

/*  Reads the input of getEntry or putEntry. */
static kv_put_t read_entry (const api_call_t *call, arena_t *arena)
{
    kv_put_t put = {.key = ""};
    kv_name_t name = {.key = ""};
    if (strcmp (call->operation, "putEntry") == 0)
        record_decode (&kv_put_record, call->input.data, call->input.size, arena, &put, NULL);
    else if (strcmp (call->operation, "getEntry") == 0)
        record_decode (&kv_name_record, call->input.data, call->input.size, arena, &name, NULL);
    return *name.key ? (kv_put_t){.key = name.key} : put;
}

static void fake_answer (context_t *ctx, const message_t *message)
{
    const api_call_t *call = message->body;
    const record_t *record = operations_find (call->operation)->output;
    arena_t arena;
    buffer_t output = {0};
    char text[400];
    arena_init (&arena, 0, NULL, 0);
    kv_put_t put = read_entry (call, &arena);
    int size =
        snprintf (text, sizeof (text),
                  "%s %s body=%zu version=%lu stale=%d idempotency_key=%s after=%lu user=%s "
                  "role=%d",
                  call->operation, put.key, put.value.size, (unsigned long)put.version, call->stale,
                  call->idempotency_key, (unsigned long)call->after, call->user, call->role);
    if (strcmp (put.key, "long") == 0)
        record_encode (record,
                       &(kv_value_t){{arena_alloc (&arena, METRICS_BYTES), METRICS_BYTES}, 7},
                       &output);
    else if (record == &kv_value_record)
        record_encode (record, &(kv_value_t){{(uint8_t *)text, (size_t)size}, 7}, &output);
    else if (record == &kv_written_record)
        record_encode (record, &(kv_written_t){.key = text}, &output);
    else if (record == &metrics_text_record)
        record_encode (record,
                       &(metrics_text_t){{arena_alloc (&arena, METRICS_BYTES), METRICS_BYTES}},
                       &output);
    else if (record == &worker_record)
        record_encode (record, &(worker_t){.name = "x"}, &output);
    api_answer_t answer = {.output = {output.data, output.size}, .index = 9};
    context_reply (ctx, message, &api_answer_record, &answer);
    buffer_free (&output);
    arena_reset (&arena);
}

/*  Answers the held requests, the newest one first. */
static void fake_release (fake_t *self, context_t *ctx, size_t count)
{
    while (self->count && count--) {
        message_t *message = self->held[--self->count];
        fake_answer (ctx, message);
        message_release (&message);
    }
}

static void fake_receive (void *state, context_t *ctx, const message_t *message)
{
    fake_t *self = state;
    const api_call_t *call = message_body (message, api_call);
    arena_t arena;
    if (!call)
        return;
    arena_init (&arena, 0, NULL, 0);
    const char *key = read_entry (call, &arena).key;
    if (strcmp (key, "fail") == 0) {
        context_reply_failure (ctx, message, NEXUS_UNAVAILABLE, "there is no leader");
    } else if (strcmp (key, "slow") == 0) {
        self->held[self->count++] = message_retain ((message_t *)(uintptr_t)message);
        context_after (ctx, MS_TO_NS (200), 0);
    } else if (strcmp (key, "long") == 0) {
        self->held[self->count++] = message_retain ((message_t *)(uintptr_t)message);
    } else if (strcmp (key, "never") != 0) {
        if (strcmp (key, "last") == 0)
            fake_release (self, ctx, self->count);
        fake_answer (ctx, message);
    }
    arena_reset (&arena);
}

static void fake_timer (void *state, context_t *ctx, uint64_t timer, uint64_t data)
{
    (void)timer, (void)data;
    fake_release (state, ctx, 1);
}

static void fake_stop (void *state, context_t *ctx)
{
    (void)ctx;
    fake_t *self = state;
    while (self->count)
        message_release (&self->held[--self->count]);
}

static const behaviour_t fake_behaviour = {.name = "gateway",
                                           .state_size = sizeof (fake_t),
                                           .receive = fake_receive,
                                           .timer = fake_timer,
                                           .stop = fake_stop};

/*  ---- the fixture ----------------------------------------------------------------- */

typedef struct {
    char dir[64];
    char authority[100], tokens[100], url[200];
    api_config_t config;
    api_server_args_t args;
    log_t *log;
    runtime_t *runtime;
    zactor_t *gateway, *http;
    uint16_t port;
} fixture_t;

static cluster_root_t root;
static roots_t *roots; /* the next test frees it */
static const char admin[] = "admin-token", viewer[] = "viewer-token";

static int fake_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    (void)state, (void)ctx, (void)args, (void)error;
    return 0;
}

static int setup (void **state)
{
    fixture_t *fixture = calloc (1, sizeof (*fixture));
    nexus_error_t error = {0};
    temp_dir_new (fixture->dir);
    snprintf (fixture->authority, sizeof (fixture->authority), "%s/api-cert.pem", fixture->dir);
    snprintf (fixture->tokens, sizeof (fixture->tokens), "%s/api-tokens", fixture->dir);
    assert_int_equal (token_file_add (fixture->tokens, admin, "alice", API_ADMIN, &error), 0);
    assert_int_equal (token_file_add (fixture->tokens, viewer, "bob", API_VIEWER, &error), 0);
    record_init (&api_config_record, &fixture->config);
    fixture->config.port = 0;
    cluster_root_generate (&root);
    roots_destroy (&roots);
    roots = roots_new (&root);
    fixture->args =
        (api_server_args_t){.config = &fixture->config, .dir = fixture->dir, .roots = roots};
    fixture->log = log_new (2, false, LOG_LEVEL_WARNING, "m1");
    runtime_config_t config = {.name = "m1", .key = {{1}}, .log = fixture->log};
    fixture->runtime = runtime_new (&config, &error);
    assert_non_null (fixture->runtime);
    static behaviour_t fake;
    fake = fake_behaviour;
    fake.start = fake_start;
    child_t gateway = {.behaviour = &fake, .name = "gateway"};
    child_t http = {.behaviour = &http_behaviour, .name = "http", .args = &fixture->args};
    fixture->gateway = host_new (fixture->runtime, &gateway, &error);
    assert_non_null (fixture->gateway);
    fixture->http = host_new (fixture->runtime, &http, &error);
    if (!fixture->http)
        fail_msg ("%s", error.text);
    address_t to = address_local ("http", 0);
    message_t *reply = runtime_call (fixture->runtime, &to, &http_endpoint_get_record,
                                     &(http_endpoint_get_t){.now = true}, 5000, &error);
    assert_non_null (reply);
    const http_endpoint_t *endpoint = message_body (reply, http_endpoint);
    assert_non_null (endpoint);
    snprintf (fixture->url, sizeof (fixture->url), "%s", endpoint->url);
    fixture->port = (uint16_t)endpoint->port;
    assert_true (fixture->port > 0);
    message_release (&reply);
    *state = fixture;
    return 0;
}

static int teardown (void **state)
{
    fixture_t *fixture = *state;
    zactor_destroy (&fixture->http);
    zactor_destroy (&fixture->gateway);
    runtime_destroy (&fixture->runtime);
    log_destroy (&fixture->log);
    temp_dir_remove (fixture->dir);
    free (fixture);
    return 0;
}

/*  ---- libcurl ------------------------------------------------------------------------ */

typedef struct {
    long status;
    CURLcode code;
    char text[4000];
    size_t size;
    char headers[4000];
    size_t headers_size;
} answer_t;

static size_t take_text (char *data, size_t one, size_t size, void *context)
{
    (void)one;
    answer_t *self = context;
    for (size_t i = 0; i < size; i++)
        if (self->size + i < sizeof (self->text) - 1)
            self->text[self->size + i] = data[i];
    self->size += size;
    return size;
}

static size_t take_header (char *data, size_t one, size_t size, void *context)
{
    (void)one;
    answer_t *self = context;
    if (self->headers_size + size < sizeof (self->headers)) {
        memcpy (self->headers + self->headers_size, data, size);
        self->headers_size += size;
    }
    return size;
}

#define KV    "/api/v1/kv"
#define DRAIN "/api/v1/workers/x/drain" /* accepts a large body */

/*  Sends a GET, or a PUT (to KV) or a POST with a body. */
static answer_t fetch (const fixture_t *fixture, const char *token, const char *path,
                       const char *body, size_t body_size)
{
    answer_t answer = {0};
    char url[400], authorization[100];
    CURL *curl = curl_easy_init ();
    struct curl_slist *headers = NULL;
    snprintf (url, sizeof (url), "%s%s", fixture->url, path);
    snprintf (authorization, sizeof (authorization), "Authorization: Bearer %s",
              token ? token : "");
    if (token)
        headers = curl_slist_append (headers, authorization);
    curl_easy_setopt (curl, CURLOPT_URL, url);
    curl_easy_setopt (curl, CURLOPT_PATH_AS_IS, 1L);
    curl_easy_setopt (curl, CURLOPT_CAINFO, fixture->authority);
    curl_easy_setopt (curl, CURLOPT_CAPATH, NULL); /* loading them takes 0.1 s */
    curl_easy_setopt (curl, CURLOPT_TIMEOUT, 60L);
    curl_easy_setopt (curl, CURLOPT_NOSIGNAL, 1L);
    curl_easy_setopt (curl, CURLOPT_WRITEFUNCTION, take_text);
    curl_easy_setopt (curl, CURLOPT_WRITEDATA, &answer);
    curl_easy_setopt (curl, CURLOPT_HEADERFUNCTION, take_header);
    curl_easy_setopt (curl, CURLOPT_HEADERDATA, &answer);
    if (body) {
        static const char *const all[] = {"Content-Type: application/yaml",
                                          "Accept: */*",
                                          "Idempotency-Key: k1",
                                          "X-Nexus-After: 7",
                                          "If-Match: 5",
                                          "X-Other: not passed on"};
        for (size_t i = 0; i < sizeof (all) / sizeof (all[0]); i++)
            headers = curl_slist_append (headers, all[i]);
        curl_easy_setopt (curl, CURLOPT_POSTFIELDSIZE, (long)body_size);
        curl_easy_setopt (curl, CURLOPT_POSTFIELDS, body);
        if (strncmp (path, KV, strlen (KV)) == 0)
            curl_easy_setopt (curl, CURLOPT_CUSTOMREQUEST, "PUT");
    }
    curl_easy_setopt (curl, CURLOPT_HTTPHEADER, headers);
    answer.code = curl_easy_perform (curl);
    curl_easy_getinfo (curl, CURLINFO_RESPONSE_CODE, &answer.status);
    curl_slist_free_all (headers);
    curl_easy_cleanup (curl);
    return answer;
}

static void test_round_trip (void **state)
{
    fixture_t *fixture = *state;
    answer_t answer = fetch (fixture, viewer, KV "/a%20b?stale=true", NULL, 0);
    assert_int_equal (answer.code, CURLE_OK); /* the certificate was verified, by address */
    assert_int_equal (answer.status, 200);
    assert_string_equal (answer.text, "getEntry a b body=0 version=0 stale=1 idempotency_key= "
                                      "after=0 user=bob role=2");
    assert_non_null (strstr (answer.headers, "ETag: \"7\""));
    assert_non_null (strstr (answer.headers, "nosniff"));
    answer = fetch (fixture, admin, KV "/x", "name: x\n", 8);
    assert_non_null (strstr (answer.text, "putEntry x body=8 version=5 stale=0 idempotency_key=k1 "
                                          "after=7 user=alice role=5"));
    answer = fetch (fixture, viewer, "/metrics", NULL, 0);
    assert_int_equal (answer.status, 200);
    assert_int_equal (answer.size, METRICS_BYTES);
    answer = fetch (fixture, viewer, KV "/fail", NULL, 0);
    assert_int_equal (answer.status, 503);
    assert_non_null (strstr (answer.text, "there is no leader"));
}

static void test_tokens (void **state)
{
    fixture_t *fixture = *state;
    answer_t answer = fetch (fixture, NULL, "/api/v1/jobs", NULL, 0);
    assert_int_equal (answer.status, 401);
    assert_non_null (strstr (answer.headers, "application/problem+json"));
    assert_non_null (strstr (answer.headers, "WWW-Authenticate: Bearer"));
    assert_int_equal (fetch (fixture, "wrong", "/api/v1/jobs", NULL, 0).status, 401);
    assert_int_equal (fetch (fixture, "", "/nowhere", NULL, 0).status, 401);
    assert_int_equal (fetch (fixture, NULL, "/livez", NULL, 0).status, 200);
    assert_int_equal (fetch (fixture, NULL, "/readyz", NULL, 0).status, 200);
    assert_int_equal (fetch (fixture, NULL, "/metrics", NULL, 0).status, 401);
    /*  A token is added, and later all are removed, without a restart. */
    assert_int_equal (token_file_add (fixture->tokens, "late", "carol", API_ADMIN, NULL), 0);
    struct stat status;
    assert_int_equal (stat (fixture->tokens, &status), 0);
    assert_int_equal (status.st_mode & 0777, 0600);
    int tries = 0;
    while (fetch (fixture, "late", KV "/x", NULL, 0).status != 200 && tries++ < 40)
        usleep (100000);
    assert_true (tries < 40);
    FILE *file = fopen (fixture->tokens, "w");
    fputs ("this is no hash alice\n", file);
    fclose (file);
    for (tries = 0; fetch (fixture, "late", KV "/x", NULL, 0).status == 200 && tries < 40; tries++)
        usleep (100000);
    assert_true (tries < 40);
    assert_int_equal (fetch (fixture, admin, KV "/x", NULL, 0).status, 401);
}

static void test_large_bodies (void **state)
{
    fixture_t *fixture = *state;
    char *body = malloc (2 << 20);
    memset (body, '#', 2 << 20);
    memcpy (body, "force: true\n", 12);
    assert_int_equal (fetch (fixture, admin, DRAIN, body, 1 << 20).status, 202);
    assert_int_equal (fetch (fixture, admin, DRAIN, body, (1 << 20) + 1).status, 413);
    assert_int_equal (fetch (fixture, viewer, DRAIN, body, 1 << 20).status, 403);
    free (body);
}

/*  Returns the status, or the negated error code of libcurl. */
static void *fetch_slow (void *context)
{
    answer_t answer = fetch (context, admin, KV "/slow", NULL, 0);
    return (void *)(intptr_t)(answer.code ? -(long)answer.code : answer.status);
}

/*  Waiting requests do not block others, and all of them are answered. */
static void test_many_at_once (void **state)
{
    fixture_t *fixture = *state;
    pthread_t threads[12];
    for (size_t i = 0; i < 12; i++)
        assert_int_equal (pthread_create (&threads[i], NULL, fetch_slow, fixture), 0);
    for (int i = 0; i < 10; i++)
        assert_int_equal (fetch (fixture, admin, KV "/quick", NULL, 0).status, 200);
    for (size_t i = 0; i < 12; i++) {
        void *result;
        pthread_join (threads[i], &result);
        assert_int_equal ((intptr_t)result, 200);
    }
}

/*  ---- bytes by hand --------------------------------------------------------------------- */

typedef struct {
    gnutls_session_t session;
    gnutls_certificate_credentials_t credentials;
    int fd;
} tls_t;

/*  Connects with TLS. Returns false if the server rejects the handshake. */
static bool tls_open (tls_t *self, const fixture_t *fixture, const char *priorities)
{
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons (fixture->port)};
    int rc;
    self->fd = socket (AF_INET, SOCK_STREAM, 0);
    address.sin_addr.s_addr = htonl (INADDR_LOOPBACK);
    assert_int_equal (connect (self->fd, (struct sockaddr *)&address, sizeof (address)), 0);
    assert_int_equal (gnutls_certificate_allocate_credentials (&self->credentials), 0);
    assert_int_equal (gnutls_init (&self->session, GNUTLS_CLIENT | GNUTLS_NO_SIGNAL), 0);
    assert_int_equal (gnutls_priority_set_direct (self->session, priorities, NULL), 0);
    gnutls_credentials_set (self->session, GNUTLS_CRD_CERTIFICATE, self->credentials);
    gnutls_transport_set_int (self->session, self->fd);
    gnutls_handshake_set_timeout (self->session, 60000);
    do
        rc = gnutls_handshake (self->session);
    while (rc < 0 && !gnutls_error_is_fatal (rc));
    return rc == 0;
}

static void tls_close (tls_t *self)
{
    gnutls_deinit (self->session);
    gnutls_certificate_free_credentials (self->credentials);
    close (self->fd);
}

/*  Sends a GET without waiting for the response. */
static void tls_get (tls_t *self, const char *token, const char *key)
{
    char text[200];
    int size = snprintf (text, sizeof (text),
                         "GET " KV "/%s HTTP/1.1\r\nHost: h\r\nAuthorization: Bearer %s\r\n\r\n",
                         key, token);
    assert_int_equal (gnutls_record_send (self->session, text, (size_t)size), size);
}

/*  Returns how many of a viewer's long answers have begun when an admin has a brief one that was
    ready after them. */
static size_t count_earlier (const fixture_t *fixture, size_t count)
{
    tls_t viewers[8], last;
    struct epoll_event events[9];
    const int order = epoll_create1 (0); /* lists sockets in the order in which they got data */
    /*  In TLS 1.2 the server sends nothing before its response. */
    const char *priorities = "NORMAL:-VERS-ALL:+VERS-TLS1.2";
    for (size_t i = 0; i < count; i++) {
        assert_true (tls_open (&viewers[i], fixture, priorities));
        tls_get (&viewers[i], viewer, "long");
        epoll_ctl (order, EPOLL_CTL_ADD, viewers[i].fd, &(struct epoll_event){EPOLLIN, {.fd = -1}});
    }
    assert_true (tls_open (&last, fixture, priorities));
    usleep (100000); /* the gateway has the others now */
    epoll_ctl (order, EPOLL_CTL_ADD, last.fd, &(struct epoll_event){EPOLLIN, {.fd = last.fd}});
    tls_get (&last, admin, "last");
    assert_int_equal (poll (&(struct pollfd){.fd = last.fd, .events = POLLIN}, 1, 20000), 1);
    int begun = 0;
    for (int ready = epoll_wait (order, events, 9, 0); begun < ready && events[begun].data.fd < 0;)
        begun++;
    close (order);
    for (size_t i = 0; i < count; i++)
        tls_close (&viewers[i]);
    tls_close (&last);
    return (size_t)begun;
}

/*  Long answers of a viewer do not delay an admin. The gateway may be slow to send that answer, so
    it tries again. */
static void test_admin_first (void **state)
{
    int tries = 0;
    while (count_earlier (*state, 6) == 6 && tries < 20)
        tries++;
    assert_true (tries < 20);
}

/*  Sends bytes over TLS, and reads until the server closes the connection or is silent for 20 s.
    Returns the number of responses, which it counts by their status lines. */
static size_t raw (const fixture_t *fixture, const char *bytes, size_t bytes_size, char *text,
                   size_t room, bool *closed)
{
    tls_t tls;
    assert_true (tls_open (&tls, fixture, "NORMAL"));
    assert_true (gnutls_record_send (tls.session, bytes, bytes_size) > 0);
    gnutls_record_set_timeout (tls.session, 20000);
    size_t size = 0, responses = 0;
    *closed = false;
    for (;;) {
        ssize_t got = gnutls_record_recv (tls.session, text + size, room - size - 1);
        if (got == GNUTLS_E_INTERRUPTED || got == GNUTLS_E_AGAIN)
            continue;
        *closed = got != GNUTLS_E_TIMEDOUT && got <= 0;
        if (got <= 0)
            break;
        size += (size_t)got;
    }
    text[size] = 0;
    for (const char *at = text; (at = strstr (at, "HTTP/1.")) != NULL; at++)
        responses += at[8] == ' ' && at[9] >= '1' && at[9] <= '5'; /* a status line */
    tls_close (&tls);
    return responses;
}

#define AUTH     "Authorization: Bearer admin-token\r\n"
#define CHUNKED  "PUT " KV "/x HTTP/1.1\r\nHost: h\r\n" AUTH "Transfer-Encoding: chunked\r\n\r\n"
#define SMUGGLED "GET " KV "/smuggled HTTP/1.1\r\nHost: h\r\n" AUTH "\r\n"

/*  The server rejects these requests, does not answer the request that is hidden in the body,
    and closes the connection. */
static void test_smuggling (void **state)
{
    fixture_t *fixture = *state;
#define BYTES(text)             \
    {                           \
        text, sizeof (text) - 1 \
    }
    static const struct {
        const char *bytes;
        size_t size;
    } attempts[] = {
        BYTES ("PUT " KV "/x HTTP/1.1\r\nHost: h\r\n" AUTH
               "Content-Length: 0\r\nContent-Length: 85\r\n\r\n" SMUGGLED),
        BYTES ("PUT " KV "/x HTTP/1.1\r\nHost: h\r\n" AUTH
               "Content-Length: 85\r\nContent-Length: 0\r\n\r\n" SMUGGLED),
        BYTES ("PUT " KV "/x HTTP/1.1\r\nHost: h\r\n" AUTH
               "Content-Length: 5\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n" SMUGGLED),
        BYTES ("PUT " KV "/x HTTP/1.1\r\nHost: h\r\n" AUTH
               "Transfer-Encoding: chunked\r\nContent-Length: 5\r\n\r\n0\r\n\r\n" SMUGGLED),
        BYTES (
            "PUT " KV "/x HTTP/1.1\r\nHost: h\r\n" AUTH
            "Transfer-Encoding: chunked\r\nTransfer-Encoding: identity\r\n\r\n0\r\n\r\n" SMUGGLED),
        BYTES ("PUT " KV "/x HTTP/1.1\r\nHost: h\r\n" AUTH
               "Transfer-Encoding: xchunked\r\n\r\n0\r\n\r\n" SMUGGLED),
        BYTES ("PUT " KV "/x HTTP/1.1\r\nHost: h\r\n" AUTH
               "Transfer-Encoding : chunked\r\n\r\n0\r\n\r\n" SMUGGLED),
        BYTES ("PUT " KV "/x HTTP/1.1\r\nHost: h\r\n" AUTH "Content-Length : 85\r\n\r\n" SMUGGLED),
        BYTES ("PUT " KV "/x HTTP/1.1\r\nHost: h\r\n" AUTH "Content-Length: +0\r\n\r\n" SMUGGLED),
        BYTES ("PUT " KV "/x HTTP/1.1\r\nHost: h\r\n" AUTH "Content-Length: 0x0\r\n\r\n" SMUGGLED),
        BYTES ("PUT " KV "/x HTTP/1.1\r\nHost: h\r\nHost: i\r\n" AUTH
               "Content-Length: 0\r\n\r\n" SMUGGLED),
        BYTES ("PUT " KV "/x HTTP/1.1\r\n" AUTH "Content-Length: 0\r\n\r\n" SMUGGLED),
        BYTES ("PUT " KV "/x HTTP/1.1\r\nHost: h\r\n" AUTH
               "X\x01Y: 1\r\nContent-Length: 0\r\n\r\n" SMUGGLED),
        BYTES ("PUT " KV "/x HTTP/1.0\r\n" AUTH
               "Transfer-Encoding: chunked\r\n\r\n0\r\n\r\n" SMUGGLED),
        BYTES ("GET /../x HTTP/1.1\r\nHost: h\r\n" AUTH "\r\n" SMUGGLED),
        BYTES ("GET /%zz HTTP/1.1\r\nHost: h\r\n" AUTH "\r\n" SMUGGLED),
        BYTES ("GET " KV "/x?a=1&a=2 HTTP/1.1\r\nHost: h\r\n" AUTH "\r\n" SMUGGLED),
        BYTES ("GET " KV "/x\xff HTTP/1.1\r\nHost: h\r\n" AUTH "\r\n" SMUGGLED),
        BYTES ("GET " KV "/x HTTP/1.1\r\nHost: h\r\nContent-Length: 3\r\n\r\nabc" SMUGGLED),
        BYTES ("GET /livez HTTP/1.1\r\nHost: h\r\nContent-Length: 3\r\n\r\nabc" SMUGGLED),
        BYTES ("GET " KV "/x\0 HTTP/1.1\r\nHost: h\r\n" AUTH "\r\n" SMUGGLED),
        BYTES ("GET " KV "/x HTTP/1.1\r\nHost: h\r\nX: a\0b\r\n" AUTH "\r\n" SMUGGLED),
        BYTES ("GET " KV "/x HTTP/1.1\nHost: h\r\n" AUTH "\r\n" SMUGGLED),
        BYTES (CHUNKED "1\na\r\n0\r\n\r\n" SMUGGLED),
        BYTES (CHUNKED "1\r\na\n0\r\n\r\n" SMUGGLED),
        BYTES (CHUNKED "0\r\nA: b\n\r\n" SMUGGLED),
    };
    for (size_t i = 0; i < sizeof (attempts) / sizeof (attempts[0]); i++) {
        char text[8000];
        bool closed;
        size_t responses =
            raw (fixture, attempts[i].bytes, attempts[i].size, text, sizeof (text), &closed);
        if (responses != 1 || strncmp (text, "HTTP/1.1 4", 10) || strstr (text, "smuggled") ||
            !closed)
            fail_msg ("attempt %zu: %zu responses, %sclosed:\n%s", i, responses,
                      closed ? "" : "not ", text);
    }
}

/*  Without a token, only a worker that joins may send a body: a short one whose size is known. */
static void test_bodies_without_token (void **state)
{
    fixture_t *fixture = *state;
#define ENROL "POST /api/v1/workers/enrol HTTP/1.1\r\nHost: h\r\nConnection: close\r\n"
    static const struct {
        const char *bytes, *status;
    } requests[] = {
        {ENROL "Content-Length: 2\r\n\r\n{}", "HTTP/1.1 400"}, /* the key is missing */
        {ENROL "Content-Length: 4097\r\n\r\n", "HTTP/1.1 413"},
        {ENROL "Transfer-Encoding: chunked\r\n\r\n2\r\n{}\r\n0\r\n\r\n", "HTTP/1.1 413"},
    };
    for (size_t i = 0; i < sizeof (requests) / sizeof (requests[0]); i++) {
        char text[8000];
        bool closed;
        raw (fixture, requests[i].bytes, strlen (requests[i].bytes), text, sizeof (text), &closed);
        assert_memory_equal (text, requests[i].status, strlen (requests[i].status));
        assert_true (closed);
    }
}

/*  Valid requests: pipelined ones, a chunked body, and HEAD. */
static void test_honest_bytes (void **state)
{
    fixture_t *fixture = *state;
    char text[8000];
    bool closed;
    static const char bytes[] =
        "PUT " KV "/one HTTP/1.1\r\nHost: h\r\n" AUTH
        "Transfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n"
        "GET " KV "/two HTTP/1.1\r\nHost: h\r\n" AUTH "\r\n"
        "HEAD " KV "/three HTTP/1.1\r\nHost: h\r\n" AUTH "Connection: close\r\n\r\n";
    size_t responses = raw (fixture, bytes, sizeof (bytes) - 1, text, sizeof (text), &closed);
    assert_int_equal (responses, 3);
    assert_non_null (strstr (text, "putEntry one body=3"));
    assert_non_null (strstr (text, "getEntry two"));
    assert_null (strstr (text, "three"));
    assert_true (closed);
}

static bool shakes_hands (const fixture_t *fixture, const char *priorities)
{
    tls_t tls;
    bool agreed = tls_open (&tls, fixture, priorities);
    tls_close (&tls);
    return agreed;
}

/*  An exponentiation in a finite field would cost the server a thousand times more than the
    client. */
static void test_cheap_key_exchange (void **state)
{
    fixture_t *fixture = *state;
    assert_true (shakes_hands (fixture, "NORMAL"));
    assert_true (shakes_hands (fixture, "NORMAL:-VERS-ALL:+VERS-TLS1.2"));
    assert_true (shakes_hands (fixture, "NORMAL:-GROUP-ALL:+GROUP-SECP256R1"));
    assert_false (shakes_hands (fixture, "NORMAL:-GROUP-ALL:+GROUP-FFDHE8192"));
    assert_false (shakes_hands (fixture, "NORMAL:-GROUP-ALL:+GROUP-FFDHE2048"));
    assert_false (shakes_hands (fixture, "NORMAL:-VERS-ALL:+VERS-TLS1.2:-KX-ALL:+DHE-RSA:+RSA"));
    assert_false (shakes_hands (fixture, "NORMAL:-VERS-ALL:+VERS-TLS1.1"));
}

static void announce_body (const fixture_t *fixture, tls_t *client)
{
    static const char head[] =
        "PUT " KV "/x HTTP/1.1\r\nHost: h\r\n" AUTH "Content-Length: 1048576\r\n\r\n";
    assert_true (tls_open (client, fixture, "NORMAL"));
    assert_true (gnutls_record_send (client->session, head, sizeof (head) - 1) > 0);
}

/*  The announced size of a body is reserved. If no memory is left, other requests are rejected
    until one of these ends. */
static void test_memory_for_bodies (void **state)
{
    enum { FIT = 64, BODIES_MAX = 200 }; /* of 1 MiB */
    fixture_t *fixture = *state;
    static tls_t clients[BODIES_MAX];
    static char large[100000] = "force: true\n";
    memset (large + 12, '#', sizeof (large) - 12);
    size_t count = 0;
    while (count < FIT)
        announce_body (fixture, &clients[count++]);
    /*  A body is rejected if another request has some of the memory at that moment. */
    while (fetch (fixture, admin, DRAIN, large, sizeof (large)).status != 503) {
        assert_true (count < BODIES_MAX);
        announce_body (fixture, &clients[count++]);
        usleep (50000);
    }
    assert_int_equal (fetch (fixture, admin, KV "/x", "small", 5).status, 200);
    /*  At least one of the first bodies has memory. Rejected ones free none. */
    size_t closed = 0;
    while (closed < count - FIT + 2)
        tls_close (&clients[closed++]);
    int tries = 0;
    while (fetch (fixture, admin, DRAIN, large, sizeof (large)).status != 202 && tries++ < 100)
        usleep (50000);
    assert_true (tries < 100);
    while (closed < count)
        tls_close (&clients[closed++]);
}

/*  A client that disconnects during a request causes no problem. */
static void test_vanishing_clients (void **state)
{
    fixture_t *fixture = *state;
    for (int i = 0; i < 20; i++) {
        struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons (fixture->port)};
        address.sin_addr.s_addr = htonl (INADDR_LOOPBACK);
        int fd = socket (AF_INET, SOCK_STREAM, 0);
        assert_int_equal (connect (fd, (struct sockaddr *)&address, sizeof (address)), 0);
        const struct linger abort_it = {1, 0};
        setsockopt (fd, SOL_SOCKET, SO_LINGER, &abort_it, sizeof (abort_it));
        assert_int_equal (write (fd, "\x16\x03\x01", 3), 3);
        close (fd);
    }
    CURL *curl = curl_easy_init ();
    char url[300];
    struct curl_slist *headers = curl_slist_append (NULL, "Authorization: Bearer admin-token");
    snprintf (url, sizeof (url), "%s" KV "/long", fixture->url);
    curl_easy_setopt (curl, CURLOPT_URL, url);
    curl_easy_setopt (curl, CURLOPT_CAINFO, fixture->authority);
    curl_easy_setopt (curl, CURLOPT_CAPATH, NULL); /* loading them takes 0.1 s */
    curl_easy_setopt (curl, CURLOPT_HTTPHEADER, headers);
    curl_easy_setopt (curl, CURLOPT_TIMEOUT_MS, 100L);
    curl_easy_setopt (curl, CURLOPT_NOSIGNAL, 1L);
    assert_int_equal (curl_easy_perform (curl), CURLE_OPERATION_TIMEDOUT);
    curl_easy_cleanup (curl);
    curl_slist_free_all (headers);
    usleep (100000); /* the server has usually seen the end of the connection by then */
    assert_int_equal (fetch (fixture, admin, KV "/last", NULL, 0).status, 200);
    assert_int_equal (fetch (fixture, admin, KV "/x", NULL, 0).status, 200);
}

static void *fetch_never (void *context)
{
    return (void *)(intptr_t)fetch (context, admin, KV "/never", NULL, 0).status;
}

/*  The server stops while a request waits. */
static void test_stop_with_waiting_requests (void **state)
{
    fixture_t *fixture = *state;
    pthread_t thread;
    assert_int_equal (pthread_create (&thread, NULL, fetch_never, fixture), 0);
    usleep (300000);
    zactor_destroy (&fixture->http);
    void *result;
    pthread_join (thread, &result);
    assert_true ((intptr_t)result == 503 || (intptr_t)result == 0);
}

/*  ---- starting --------------------------------------------------------------------------- */

static nexus_error_t start_error (fixture_t *fixture, const api_config_t *config, const char *dir)
{
    nexus_error_t error = {0};
    api_server_args_t args = {.config = config, .dir = dir, .roots = roots};
    child_t child = {.behaviour = &http_behaviour, .name = "http", .instance = 2, .args = &args};
    zactor_t *http = host_new (fixture->runtime, &child, &error);
    assert_null (http);
    return error;
}

static void test_start_errors (void **state)
{
    fixture_t *fixture = *state;
    api_config_t config = fixture->config;
    char key[100], certificate[100], port[16];
    config.port = fixture->port;
    nexus_error_t error = start_error (fixture, &config, fixture->dir);
    snprintf (port, sizeof (port), "%u", fixture->port);
    assert_int_equal (error.code, NEXUS_EXISTS);
    assert_non_null (strstr (error.text, port));
    assert_non_null (strstr (error.text, "127.0.0.1"));
    assert_non_null (strstr (error.text, "api.port"));
    config.port = 0;
    config.bind = "no such host.";
    assert_int_equal (start_error (fixture, &config, fixture->dir).code, NEXUS_INVALID);
    config.bind = "192.0.2.1"; /* TEST-NET: belongs to no machine */
    assert_int_equal (start_error (fixture, &config, fixture->dir).code, NEXUS_IO);
    config.bind = "127.0.0.1";
    assert_int_equal (start_error (fixture, &config, "/nonexistent").code, NEXUS_IO);
    snprintf (key, sizeof (key), "%s/none.pem", fixture->dir);
    config.certificate = fixture->authority;
    config.key = key;
    error = start_error (fixture, &config, fixture->dir);
    assert_non_null (strstr (error.text, key));
    snprintf (certificate, sizeof (certificate), "%s/bad.pem", fixture->dir);
    FILE *file = fopen (certificate, "w");
    fputs ("no certificate\n", file);
    fclose (file);
    config.certificate = certificate;
    config.key = certificate;
    assert_int_equal (start_error (fixture, &config, fixture->dir).code, NEXUS_INVALID);
}

static void test_tls_files (void **state)
{
    (void)state;
    char dir[64], certificate[100], key[100];
    struct stat status;
    nexus_error_t error;
    buffer_t first = {0}, again = {0};
    temp_dir_new (dir);
    snprintf (certificate, sizeof (certificate), "%s/c.pem", dir);
    snprintf (key, sizeof (key), "%s/k.pem", dir);
    const char *const names[] = {"10.1.2.3", "master.example", "0.0.0.0", NULL};
    const tls_files_t files = {certificate, key, names, roots, false};
    int64_t now_s = time (NULL);
    assert_int_equal (tls_files_ensure (&files, now_s, &error), 0);
    assert_int_equal (stat (key, &status), 0);
    assert_int_equal (status.st_mode & 0777, 0600);
    assert_int_equal (tls_files_read (key, &first, &error), 0);
    /*  Existing files are kept. If only the certificate is lost, a new one is created for the
        same key. */
    assert_int_equal (tls_files_ensure (&files, now_s, &error), 0);
    assert_int_equal (remove (certificate), 0);
    assert_int_equal (tls_files_ensure (&files, now_s, &error), 0);
    assert_int_equal (tls_files_read (key, &again, &error), 0);
    assert_int_equal (first.size, again.size);
    assert_memory_equal (first.data, again.data, first.size);
    assert_int_equal (remove (key), 0);
    assert_int_equal (tls_files_ensure (&files, now_s, &error), -1);
    buffer_free (&first);
    buffer_free (&again);
    temp_dir_remove (dir);
}

/*  Returns the certificate chain as GnuTLS reads it. */
static void read_chain (const char *path, gnutls_x509_crt_t chain[2])
{
    buffer_t file = {0};
    unsigned count = 2;
    assert_int_equal (tls_files_read (path, &file, NULL), 0);
    gnutls_datum_t text = {file.data, (unsigned)file.size};
    assert_int_equal (gnutls_x509_crt_list_import (chain, &count, &text, GNUTLS_X509_FMT_PEM, 0),
                      2);
    buffer_free (&file);
}

static void free_chain (gnutls_x509_crt_t chain[2])
{
    gnutls_x509_crt_deinit (chain[0]);
    gnutls_x509_crt_deinit (chain[1]);
}

/*  Returns whether a client that trusts the authority in one chain accepts the other one. */
static bool is_trusted (gnutls_x509_crt_t chain[2], gnutls_x509_crt_t trusted[2])
{
    unsigned status = 0;
    return gnutls_x509_crt_list_verify (chain, 1, &trusted[1], 1, NULL, 0, 0, &status) >= 0 &&
           !status;
}

/*  Two masters have the same authority, another cluster has another one. Certificates are renewed
    in time, and if the master gets another name. */
static void test_authority (void **state)
{
    (void)state;
    static const char *const none[] = {NULL}, *const named[] = {"m2.example", NULL};
    cluster_root_t other;
    char dir[64], paths[4][100];
    gnutls_x509_crt_t first[2], second[2], foreign[2], renewed[2];
    int64_t now_s = time (NULL);
    temp_dir_new (dir);
    for (int i = 0; i < 4; i++)
        snprintf (paths[i], sizeof (paths[i]), "%s/%d.pem", dir, i);
    cluster_root_generate (&other);
    roots_t *others = roots_new (&other);
    tls_files_t m1 = {paths[0], paths[3], none, roots, false},
                m2 = {paths[1], paths[3], named, roots, false};
    tls_files_t m3 = {paths[2], paths[3], none, others, false};
    assert_int_equal (tls_files_ensure (&m1, now_s, NULL), 0);
    assert_int_equal (tls_files_ensure (&m2, now_s, NULL), 0);
    assert_int_equal (tls_files_ensure (&m3, now_s, NULL), 0);
    read_chain (paths[0], first);
    read_chain (paths[1], second);
    read_chain (paths[2], foreign);
    assert_true (is_trusted (first, second));
    assert_true (is_trusted (second, first));
    assert_false (is_trusted (foreign, first));
    assert_true (gnutls_x509_crt_check_hostname (second[0], "m2.example"));

    assert_int_equal (tls_files_ensure (&m1, now_s + 19 * 86400, NULL), 0);
    read_chain (paths[0], renewed);
    assert_true (gnutls_x509_crt_equals (renewed[0], first[0]));
    free_chain (renewed);
    assert_int_equal (tls_files_ensure (&m1, now_s + 21 * 86400, NULL), 0);
    read_chain (paths[0], renewed);
    assert_false (gnutls_x509_crt_equals (renewed[0], first[0]));
    free_chain (renewed);
    m1.names = named;
    assert_int_equal (tls_files_ensure (&m1, now_s + 21 * 86400, NULL), 0);
    read_chain (paths[0], renewed);
    assert_true (gnutls_x509_crt_check_hostname (renewed[0], "m2.example"));
    free_chain (renewed);
    /*  A certificate from elsewhere stays, even if it has expired. */
    m3.roots = roots;
    roots_destroy (&others);
    assert_int_equal (tls_files_ensure (&m3, now_s + 400 * 86400, NULL), 0);
    read_chain (paths[2], renewed);
    assert_true (gnutls_x509_crt_equals (renewed[0], foreign[0]));
    free_chain (renewed);
    free_chain (first);
    free_chain (second);
    free_chain (foreign);
    temp_dir_remove (dir);
}

/*  New files are used without a restart. */
static void test_replaced_certificate (void **state)
{
    fixture_t *fixture = *state;
    char key[100], other[100];
    cluster_root_t another;
    static const char *const none[] = {NULL};
    snprintf (key, sizeof (key), "%s/api-key.pem", fixture->dir);
    snprintf (other, sizeof (other), "%s/other.pem", fixture->dir);
    assert_int_equal (fetch (fixture, admin, KV "/x", NULL, 0).status, 200);
    cluster_root_generate (&another);
    roots_t *others = roots_new (&another);
    tls_files_t files = {other, key, none, others, false};
    assert_int_equal (tls_files_ensure (&files, time (NULL), NULL), 0);
    roots_destroy (&others);
    fixture_t early = *fixture; /* a client that trusts the new one too early */
    snprintf (early.authority, sizeof (early.authority), "%s", other);
    assert_int_equal (fetch (&early, admin, KV "/x", NULL, 0).code, CURLE_PEER_FAILED_VERIFICATION);
    assert_int_equal (rename (other, fixture->authority), 0);
    int tries = 0; /* the client already trusts only the new one */
    while (fetch (fixture, admin, KV "/x", NULL, 0).status != 200 && tries++ < 40)
        usleep (100000);
    assert_true (tries < 40);
}

int main (void)
{
#define TEST(name) cmocka_unit_test_setup_teardown (test_##name, setup, teardown)
    const struct CMUnitTest tests[] = {
        TEST (round_trip),
        TEST (replaced_certificate),
        cmocka_unit_test (test_authority),
        TEST (tokens),
        TEST (large_bodies),
        TEST (many_at_once),
        TEST (smuggling),
        TEST (honest_bytes),
        TEST (bodies_without_token),
        TEST (vanishing_clients),
        TEST (cheap_key_exchange),
        TEST (memory_for_bodies),
        TEST (admin_first),
        TEST (stop_with_waiting_requests),
        TEST (start_errors),
        cmocka_unit_test (test_tls_files),
    };
    curl_global_init (CURL_GLOBAL_ALL);
    setenv ("ZSYS_SIGHANDLER", "false", 1);
    int rc = cmocka_run_group_tests (tests, NULL, NULL);
    curl_global_cleanup ();
    return rc;
}
