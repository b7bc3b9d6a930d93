/*  chaos_client - clients of a cluster's key-value store that record what they see

    usage: chaos_client --dir DIR --history FILE [--clients N] [--keys N] [--seconds N]
                        [--pause MS] [--seed N] [--patience SECONDS]

    Each client writes, compares and writes, deletes and reads, one operation after another, as
    nexus kv does. If no master answers within --patience, it notes that the outcome is unknown and
    continues under another name. At the end the history (history.h) is written for nexus
    check-history. Prints how many operations were answered, and the longest time without an
    answer. */
#include "cli/common/client_options.h"
#include "cli/simulate/history.h"
#include "runtime/clock.h"
#include "runtime/random.h"

#include <inttypes.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sysexits.h>
#include <unistd.h>

enum { CLIENTS_MAX = 64 };

static const option_t table[] = {
    {"history", 'o', "FILE", .def = "history", .doc = "Write the history to FILE."},
    {"clients", 'c', "N", .def = "8", .min = 1, .max = CLIENTS_MAX, .doc = "Run N clients."},
    {"keys", 'k', "N", .def = "5", .min = 1, .max = 16, .doc = "Use N keys."},
    {"seconds", 's', "N", .def = "20", .min = 1, .max = 3600, .doc = "Run for N seconds."},
    {"pause", 'p', "MS", .def = "5", .max = 10000,
     .doc = "Wait MS ms on average between two operations of a client."},
    {"seed", 0, "N", .def = "1", .max = UINT32_MAX, .doc = "Seed of the random operations."},
    CLUSTER_OPTIONS,
    {0},
};

typedef struct {
    options_t *options;
    uint64_t clients, keys, seconds, pause, seed;
    int64_t began_ns;
    pthread_mutex_t lock; /* of the history and what follows */
    history_t *history;
    uint32_t names;
    uint64_t answered, unknown;
    int64_t last_ns, gap_ns;
} chaos_t;

typedef struct {
    chaos_t *chaos;
    client_t *client;
    random_t random;
    uint32_t name;
    uint64_t values;
    uint64_t versions[16]; /* as it last saw them, by key */
} actor_t;

static int64_t now_ns (const chaos_t *chaos)
{
    return clock_now_ns () - chaos->began_ns;
}

/*  Returns the outcome of an operation, and the version that the response names. */
static history_outcome_t judge (actor_t *self, const history_operation_t *operation, int rc,
                                const client_response_t *response, nexus_error_t *error,
                                uint64_t *ret_version)
{
    kv_written_t written = {.version = 0};
    arena_t arena;
    arena_init (&arena, 1 << 20, NULL, 0);
    if (rc == 0 && operation->kind != HISTORY_GET &&
        client_read (self->client, response, &kv_written_record, &arena, &written, error))
        abort ();
    arena_reset (&arena);
    /*  The response to a deletion names the deleted version, not its own. */
    *ret_version = operation->kind == HISTORY_PUT              ? written.version
                   : operation->kind == HISTORY_GET && rc == 0 ? response->version
                                                               : 0;
    if (rc == 0)
        return operation->kind == HISTORY_DELETE && !written.version ? HISTORY_ABSENT : HISTORY_OK;
    if (error->code == NEXUS_NOT_FOUND)
        return HISTORY_ABSENT;
    if (error->code == NEXUS_CONFLICT && operation->compare && !strstr (error->text, "too old"))
        return HISTORY_CONFLICT;
    return operation->kind == HISTORY_GET ? HISTORY_FAILED : HISTORY_UNKNOWN;
}

static void note (chaos_t *chaos, size_t number, history_outcome_t outcome, const char *value,
                  uint64_t version)
{
    int64_t now = now_ns (chaos);
    pthread_mutex_lock (&chaos->lock);
    if (outcome == HISTORY_UNKNOWN)
        chaos->unknown++;
    else {
        history_return (chaos->history, number, now, outcome, value, version);
        chaos->answered += outcome != HISTORY_FAILED;
        if (outcome != HISTORY_FAILED) {
            if (now - chaos->last_ns > chaos->gap_ns)
                chaos->gap_ns = now - chaos->last_ns;
            chaos->last_ns = now;
        }
    }
    pthread_mutex_unlock (&chaos->lock);
}

/*  Runs one operation. Returns false if its outcome is unknown. */
static bool operate (actor_t *self)
{
    static const char *const methods[] = {NULL, "PUT", "DELETE"};
    chaos_t *chaos = self->chaos;
    char key[24], value[48], path[64], expected[24];
    uint64_t which = random_below (&self->random, chaos->keys),
             dice = random_below (&self->random, 100);
    snprintf (key, sizeof key, "k%" PRIu64, which);
    snprintf (path, sizeof path, "/api/v1/kv/%s", key);
    snprintf (value, sizeof value, "c%u-%" PRIu64, self->name, ++self->values);
    snprintf (expected, sizeof expected, "%" PRIu64, self->versions[which]);
    history_operation_t operation = {
        .client = self->name,
        .kind = dice < 45   ? HISTORY_GET
                : dice < 95 ? HISTORY_PUT
                            : HISTORY_DELETE,
        .key = key,
        .compare = dice >= 70 && dice < 95,
        .call_ns = now_ns (chaos),
        .return_ns = HISTORY_NEVER,
    };
    bool put = operation.kind == HISTORY_PUT;
    operation.value = put ? value : NULL;
    operation.expected = operation.compare ? self->versions[which] : 0;
    pthread_mutex_lock (&chaos->lock);
    size_t number = history_add (chaos->history, &operation);
    pthread_mutex_unlock (&chaos->lock);
    client_request_t request = {.method = methods[operation.kind],
                                .path = path,
                                .body_type = "application/octet-stream",
                                .body = put ? value : NULL,
                                .body_size = put ? strlen (value) : 0,
                                .if_match = operation.compare ? expected : NULL};
    client_response_t response = {0};
    nexus_error_t error = {0};
    uint64_t version;
    int rc = client_send (self->client, &request, &response, &error);
    history_outcome_t outcome = judge (self, &operation, rc, &response, &error, &version);
    bool found = operation.kind == HISTORY_GET && outcome == HISTORY_OK;
    note (chaos, number, outcome, found ? (const char *)response.body.data : NULL,
          operation.kind == HISTORY_DELETE && outcome == HISTORY_ABSENT ? 0 : version);
    if (outcome == HISTORY_OK)
        self->versions[which] = operation.kind == HISTORY_DELETE ? 0 : version;
    else if (outcome == HISTORY_ABSENT)
        self->versions[which] = 0;
    client_response_free (&response);
    return outcome != HISTORY_UNKNOWN;
}

static void *run (void *argument)
{
    actor_t *self = argument;
    chaos_t *chaos = self->chaos;
    int64_t end_ns = (int64_t)chaos->seconds * 1000000000;
    while (now_ns (chaos) < end_ns) {
        if (!operate (self)) {
            pthread_mutex_lock (&chaos->lock);
            self->name = ++chaos->names;
            pthread_mutex_unlock (&chaos->lock);
        }
        usleep ((useconds_t)(random_below (&self->random, 2 * chaos->pause + 1) * 1000));
    }
    return NULL;
}

static int work (chaos_t *chaos, nexus_error_t *error)
{
    const options_t *options = chaos->options;
    chaos->clients = options_number (options, "clients");
    chaos->keys = options_number (options, "keys");
    chaos->seconds = options_number (options, "seconds");
    chaos->pause = options_number (options, "pause");
    chaos->seed = options_number (options, "seed");
    static actor_t actors[CLIENTS_MAX];
    pthread_t threads[CLIENTS_MAX];
    for (uint64_t i = 0; i < chaos->clients; i++) {
        actors[i] = (actor_t){.chaos = chaos, .name = ++chaos->names};
        random_seed (&actors[i].random, chaos->seed * 1000 + i);
        actors[i].client = client_new (chaos->options, error);
        if (!actors[i].client)
            return -1;
    }
    chaos->began_ns = clock_now_ns ();
    for (uint64_t i = 0; i < chaos->clients; i++)
        if (pthread_create (&threads[i], NULL, run, &actors[i]))
            abort ();
    for (uint64_t i = 0; i < chaos->clients; i++) {
        pthread_join (threads[i], NULL);
        client_destroy (&actors[i].client);
    }
    return 0;
}

static int save (const chaos_t *chaos, const char *name, nexus_error_t *error)
{
    buffer_t text = {0};
    history_write (chaos->history, &text);
    FILE *file = fopen (name, "wbe");
    bool good = file && fwrite (text.data, 1, text.size, file) == text.size;
    if (file && fclose (file) != 0)
        good = false;
    buffer_free (&text);
    return good ? 0 : nexus_error_set (error, NEXUS_IO, "cannot write %s", name);
}

static int fail (const nexus_error_t *error)
{
    fprintf (stderr, "chaos_client: %s\n", error->text);
    return EX_USAGE;
}

int main (int argc, char **argv)
{
    nexus_error_t error = {0};
    chaos_t chaos = {.lock = PTHREAD_MUTEX_INITIALIZER, .history = history_new ()};
    chaos.options = options_parse (table, argc - 1, argv + 1, &error);
    if (!chaos.options || work (&chaos, &error) ||
        save (&chaos, options_text (chaos.options, "history"), &error))
        return fail (&error);
    printf ("%" PRIu64 " operations answered, %" PRIu64 " of unknown outcome, none answered for "
            "%.1f s at most\n",
            chaos.answered, chaos.unknown, (double)chaos.gap_ns / 1e9);
    history_destroy (&chaos.history);
    options_destroy (&chaos.options);
    return 0;
}
