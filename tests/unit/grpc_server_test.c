/*  grpc_server_test - the gRPC server with real sockets

    libcurl sends the calls as HTTP/2. The gateway is a fake that answers some of them late or
    never. */
#include "actors/gateway/access/token_file.h"
#include "actors/gateway/grpc/server.h"
#include "runtime/host.h"
#include "runtime/record/protobuf.h"
#include "tests/unit/temp_dir.h"

#include <arpa/inet.h>
#include <curl/curl.h>
#include <pthread.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <sys/socket.h>

#include <cmocka.h>

/*  ---- the fake gateway ---------------------------------------------------------------- */

static cluster_root_t root;
static roots_t *roots; /* the next test frees it */

static atomic_int unanswered; /* calls with the key "never" */

typedef struct {
    message_t *held[8];
    size_t count;
} fake_t;

static void answer_value (context_t *ctx, const message_t *message)
{
    const api_call_t *call = message->body;
    buffer_t output = {0};
    char text[200];
    int size =
        snprintf (text, sizeof (text), "%s %s %s", call->operation, call->user, call->address);
    record_encode (&kv_value_record, &(kv_value_t){{(uint8_t *)text, (size_t)size}, 7}, &output);
    api_answer_t answer = {.output = {output.data, output.size}, .index = 9};
    context_reply (ctx, message, &api_answer_record, &answer);
    buffer_free (&output);
}

static void answer_held (void *state, context_t *ctx)
{
    fake_t *self = state;
    while (self->count) {
        answer_value (ctx, self->held[--self->count]);
        message_release (&self->held[self->count]);
    }
}

/*  Answers "slow" after a time, and "held" before the next call with another key. */
static void fake_receive (void *state, context_t *ctx, const message_t *message)
{
    fake_t *self = state;
    const api_call_t *call = message_body (message, api_call);
    arena_t arena;
    kv_name_t name;
    if (!call || strcmp (call->operation, "getEntry") != 0)
        return;
    arena_init (&arena, 0, NULL, 0);
    assert_int_equal (
        record_decode (&kv_name_record, call->input.data, call->input.size, &arena, &name, NULL),
        0);
    if (strcmp (name.key, "slow") == 0 || strcmp (name.key, "held") == 0) {
        self->held[self->count++] = message_retain ((message_t *)(uintptr_t)message);
        if (strcmp (name.key, "slow") == 0)
            context_after (ctx, MS_TO_NS (200), 0);
    } else if (strcmp (name.key, "never") == 0) {
        unanswered++;
    } else {
        answer_held (self, ctx);
        answer_value (ctx, message);
    }
    arena_reset (&arena);
}

static void fake_timer (void *state, context_t *ctx, uint64_t timer, uint64_t data)
{
    (void)timer, (void)data;
    answer_held (state, ctx);
}

static int fake_start (void *state, context_t *ctx, const void *args, nexus_error_t *error)
{
    (void)state, (void)ctx, (void)args, (void)error;
    return 0;
}

static const behaviour_t fake_behaviour = {.name = "gateway",
                                           .state_size = sizeof (fake_t),
                                           .start = fake_start,
                                           .receive = fake_receive,
                                           .timer = fake_timer,
                                           .stop = answer_held};

/*  ---- the fixture ------------------------------------------------------------------------ */

typedef struct {
    char dir[64], authority[100], url[200];
    api_config_t config;
    api_server_args_t args;
    log_t *log;
    runtime_t *runtime;
    zactor_t *gateway, *grpc;
} fixture_t;

static int setup (void **state)
{
    fixture_t *self = calloc (1, sizeof (*self));
    nexus_error_t error = {0};
    char tokens[100];
    temp_dir_new (self->dir);
    snprintf (self->authority, sizeof (self->authority), "%s/api-cert.pem", self->dir);
    snprintf (tokens, sizeof (tokens), "%s/api-tokens", self->dir);
    assert_int_equal (token_file_add (tokens, "secret", "alice", API_ADMIN, &error), 0);
    record_init (&api_config_record, &self->config);
    self->config.grpc_port = 0;
    cluster_root_generate (&root);
    roots_destroy (&roots);
    roots = roots_new (&root);
    self->args = (api_server_args_t){.config = &self->config, .dir = self->dir, .roots = roots};
    self->log = log_new (2, false, LOG_LEVEL_ERROR, "m1");
    runtime_config_t config = {.name = "m1", .key = {{1}}, .log = self->log};
    self->runtime = runtime_new (&config, &error);
    child_t gateway = {.behaviour = &fake_behaviour, .name = "gateway"};
    child_t grpc = {.behaviour = &grpc_behaviour, .name = "grpc", .args = &self->args};
    self->gateway = host_new (self->runtime, &gateway, &error);
    self->grpc = host_new (self->runtime, &grpc, &error);
    if (!self->grpc)
        fail_msg ("%s", error.text);
    address_t to = address_local ("grpc", 0);
    message_t *reply = runtime_call (self->runtime, &to, &http_endpoint_get_record,
                                     &(http_endpoint_get_t){.now = true}, 5000, &error);
    snprintf (self->url, sizeof (self->url), "%s", message_body (reply, http_endpoint)->url);
    message_release (&reply);
    *state = self;
    return 0;
}

static int teardown (void **state)
{
    fixture_t *self = *state;
    zactor_destroy (&self->grpc);
    zactor_destroy (&self->gateway);
    runtime_destroy (&self->runtime);
    log_destroy (&self->log);
    temp_dir_remove (self->dir);
    free (self);
    return 0;
}

/*  ---- the client ----------------------------------------------------------------------------- */

typedef struct {
    const fixture_t *fixture;
    const char *token, *key;
    long timeout_ms; /* of the client; 0: none */
    CURLcode code;
    char status[8], text[300];
    buffer_t message;
} call_t;

static size_t take_header (char *data, size_t one, size_t size, void *context)
{
    (void)one;
    call_t *self = context;
    if (size > 13 && strncmp (data, "grpc-status: ", 13) == 0)
        snprintf (self->status, sizeof (self->status), "%.*s", (int)size - 15, data + 13);
    if (size > 14 && strncmp (data, "grpc-message: ", 14) == 0)
        snprintf (self->text, sizeof (self->text), "%.*s", (int)size - 16, data + 14);
    return size;
}

static size_t take_data (char *data, size_t one, size_t size, void *context)
{
    (void)one;
    buffer_append (&((call_t *)context)->message, data, size);
    return size;
}

/*  Calls GetEntry. */
static void *run_call (void *context)
{
    call_t *self = context;
    char url[400], authorization[100];
    buffer_t message = {0};
    buffer_append (&message, "\0\0\0\0", 5);
    record_to_protobuf (&kv_name_record, &(kv_name_t){self->key}, 0, &message);
    message.data[4] = (uint8_t)(message.size - 5);
    snprintf (url, sizeof (url), "%s/nexus.v1.Nexus/GetEntry", self->fixture->url);
    snprintf (authorization, sizeof (authorization), "authorization: Bearer %s", self->token);
    struct curl_slist *headers = curl_slist_append (NULL, "content-type: application/grpc");
    if (*self->token)
        headers = curl_slist_append (headers, authorization);
    CURL *curl = curl_easy_init ();
    curl_easy_setopt (curl, CURLOPT_URL, url);
    curl_easy_setopt (curl, CURLOPT_HTTP_VERSION, (long)CURL_HTTP_VERSION_2TLS);
    curl_easy_setopt (curl, CURLOPT_CAINFO, self->fixture->authority);
    curl_easy_setopt (curl, CURLOPT_CAPATH, NULL);
    curl_easy_setopt (curl, CURLOPT_NOSIGNAL, 1L);
    curl_easy_setopt (curl, CURLOPT_TIMEOUT_MS, self->timeout_ms ? self->timeout_ms : 20000L);
    curl_easy_setopt (curl, CURLOPT_HTTPHEADER, headers);
    curl_easy_setopt (curl, CURLOPT_POSTFIELDSIZE, (long)message.size);
    curl_easy_setopt (curl, CURLOPT_POSTFIELDS, message.data);
    curl_easy_setopt (curl, CURLOPT_HEADERFUNCTION, take_header);
    curl_easy_setopt (curl, CURLOPT_HEADERDATA, self);
    curl_easy_setopt (curl, CURLOPT_WRITEFUNCTION, take_data);
    curl_easy_setopt (curl, CURLOPT_WRITEDATA, self);
    self->code = curl_easy_perform (curl);
    curl_slist_free_all (headers);
    curl_easy_cleanup (curl);
    buffer_free (&message);
    return NULL;
}

static void expect_status (call_t call, const char *status, const char *text)
{
    run_call (&call);
    assert_int_equal (call.code, CURLE_OK);
    assert_string_equal (call.status, status);
    if (!strstr (*status == '0' ? (char *)call.message.data + 5 : call.text, text))
        fail_msg ("expected %s, got %s", text, call.text);
    buffer_free (&call.message);
}

/*  ---- tests ---------------------------------------------------------------------------------- */

static void test_calls (void **state)
{
    const fixture_t *self = *state;
    expect_status ((call_t){self, "secret", "x"}, "0", "getEntry alice 127.0.0.1");
    expect_status ((call_t){self, "secret", "slow"}, "0", "getEntry alice");
    expect_status ((call_t){self, "", "x"}, "16", "a token is needed");
    expect_status ((call_t){self, "wrong", "x"}, "16", "token");
}

/*  The answer for a client that has gone comes later, and harms nothing. */
static void test_vanishing_clients (void **state)
{
    const fixture_t *self = *state;
    for (int i = 0; i < 3; i++) {
        call_t call = {self, "secret", "held", .timeout_ms = 100};
        run_call (&call);
        assert_int_equal (call.code, CURLE_OPERATION_TIMEDOUT);
    }
    usleep (100000); /* the server has usually seen the end of the connections by then */
    expect_status ((call_t){self, "secret", "x"}, "0", "getEntry");
    expect_status ((call_t){self, "secret", "x"}, "0", "getEntry");
}

static void test_stop_with_waiting_calls (void **state)
{
    fixture_t *self = *state;
    pthread_t threads[3];
    call_t calls[3];
    for (size_t i = 0; i < 3; i++) {
        calls[i] = (call_t){self, "secret", "never"};
        pthread_create (&threads[i], NULL, run_call, &calls[i]);
    }
    for (int i = 0; i < 20000 && unanswered < 3; i++)
        usleep (1000);
    zactor_destroy (&self->grpc);
    for (size_t i = 0; i < 3; i++) {
        pthread_join (threads[i], NULL);
        assert_int_equal (calls[i].code, CURLE_OK);
        assert_string_equal (calls[i].status, "14");
        assert_non_null (strstr (calls[i].text, "shutting down"));
    }
}

/*  Returns the port of a second server, or 0 if it does not start. */
static uint64_t start_second (fixture_t *self, uint64_t port, nexus_error_t *error)
{
    api_config_t config = self->config;
    api_server_args_t args = {.config = &config, .dir = self->dir, .roots = roots};
    child_t child = {.behaviour = &grpc_behaviour, .name = "grpc", .instance = 2, .args = &args};
    config.grpc_port = port;
    zactor_t *second = host_new (self->runtime, &child, error);
    if (!second)
        return 0;
    address_t to = address_local ("grpc", 2);
    message_t *reply = runtime_call (self->runtime, &to, &http_endpoint_get_record,
                                     &(http_endpoint_get_t){.now = true}, 5000, error);
    uint64_t found = message_body (reply, http_endpoint)->port;
    message_release (&reply);
    zactor_destroy (&second);
    return found;
}

/*  Only the default port may be replaced by another one. */
static void test_port_in_use (void **state)
{
    fixture_t *self = *state;
    nexus_error_t error = {0};
    api_config_t defaults;
    record_init (&api_config_record, &defaults);
    struct sockaddr_in address = {.sin_family = AF_INET,
                                  .sin_port = htons ((uint16_t)defaults.grpc_port),
                                  .sin_addr.s_addr = htonl (INADDR_LOOPBACK)};
    int fd = socket (AF_INET, SOCK_STREAM, 0);
    /*  As the server does; otherwise a closed connection of an earlier test makes bind fail. */
    setsockopt (fd, SOL_SOCKET, SO_REUSEADDR, &(int){1}, sizeof (int));
    /*  If that fails, another program has the port already, which serves as well. */
    (void)(bind (fd, (struct sockaddr *)&address, sizeof (address)) || listen (fd, 1));
    uint64_t port = start_second (self, defaults.grpc_port, &error);
    assert_true (port && port != defaults.grpc_port);
    close (fd);
    port = strtoull (strrchr (self->url, ':') + 1, NULL, 10);
    assert_int_equal (start_second (self, port, &error), 0);
    assert_non_null (strstr (error.text, "api.grpc_port"));
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown (test_calls, setup, teardown),
        cmocka_unit_test_setup_teardown (test_vanishing_clients, setup, teardown),
        cmocka_unit_test_setup_teardown (test_stop_with_waiting_calls, setup, teardown),
        cmocka_unit_test_setup_teardown (test_port_in_use, setup, teardown),
    };
    curl_global_init (CURL_GLOBAL_DEFAULT);
    return cmocka_run_group_tests (tests, NULL, NULL);
}
