/*  worker_rotate - nexus worker rotate: asks for new keys, and reports each worker */
#include "actors/protocol/messages/rotation.h"
#include "cli/client/printable.h"
#include "cli/common/client_options.h"
#include "cli/common/command.h"
#include "runtime/behaviour.h"
#include "runtime/clock.h"
#include "transport/identity.h"

#include <assert.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sysexits.h>

enum {
    POLL_MS = 2000,
    SETTLE_MS = 3000 /* the leader needs a moment to see that a reason for waiting has gone */
};

static const option_t rotate_options[] = {
    {"all", 'a', .doc = "Replace the keys of all workers."},
    {"key", 'k', "HEX",
     .doc = "First accept this key of a worker that the masters refuse. Its log shows the key."},
    {"timeout", 't', "TIME", .def = "2m", .max = 31536000, .is_time = true,
     .doc = "Wait at most this long; 0: only ask."},
    JSON_OPTION,
    CLUSTER_OPTIONS,
    {0},
};

typedef struct {
    client_t *client;
    arena_t arena;
    rotation_list_t asked; /* as the masters answered the request */
    arena_t latest_arena;
    worker_list_t latest;
    bool *reported; /* for each of asked */
    bool is_json;
    bool awaits_silent; /* --key: the worker is silent until the masters accept the key */
} rotation_t;

static int compare_name (const void *name, const void *status)
{
    return strcmp (name, ((const worker_status_t *)status)->worker.name);
}

/*  Returns what the masters said last about a worker; NULL if it was removed. */
static const worker_t *find_latest (const rotation_t *self, const worker_t *asked)
{
    if (!self->latest.index)
        return asked;
    const worker_status_t *status =
        self->latest.workers.count
            ? bsearch (asked->name, self->latest.workers.items, self->latest.workers.count,
                       sizeof (worker_status_t), compare_name)
            : NULL;
    return status && record_key_equal (&status->worker.key, &asked->key) ? &status->worker : NULL;
}

static bool is_done (const worker_t *asked, const worker_t *now)
{
    return !now || now->rotations >= asked->rotations_wanted;
}

static void print_result (const worker_t *asked, const worker_t *now)
{
    char key[65];
    assert (asked);
    if (!now)
        printf ("%s was removed\n", asked->name);
    else if (is_done (asked, now)) {
        key_to_hex (rotation_credential (now), key);
        printf ("%s has a new key: %s\n", now->name, key);
    } else if (worker_is_silent (now))
        printf ("%s is %s: it gets a new key when it returns\n", now->name,
                record_choice_name (&worker_state_choices, now->state));
    else if (*now->rotation_waits)
        printable_print (stdout, "%s waits: %s\n", now->name, now->rotation_waits);
    else
        printf ("%s has not finished yet\n", now->name);
    (void)fflush (stdout);
}

/*  Reports the workers that have finished. Returns true if another one can finish soon. */
static bool report_progress (rotation_t *self, int64_t waited_ms)
{
    bool continues = false;
    for (size_t i = 0; i < self->asked.workers.count; i++) {
        const worker_t *asked = &self->asked.workers.items[i], *now = find_latest (self, asked);
        if (!is_done (asked, now))
            continues |= worker_is_silent (now) ? self->awaits_silent
                                                : !*now->rotation_waits || waited_ms < SETTLE_MS;
        else if (!self->reported[i]) {
            self->reported[i] = true;
            if (!self->is_json)
                print_result (asked, now);
        }
    }
    return continues;
}

static int await_workers (rotation_t *self, int64_t timeout_ms, nexus_error_t *error)
{
    int64_t start_ns = clock_now_ns ();
    for (;;) {
        char path[100];
        int64_t waited_ms = NS_TO_MS (clock_now_ns () - start_ns), left_ms = timeout_ms - waited_ms;
        if (!report_progress (self, waited_ms) || left_ms <= 0)
            return 0;
        int64_t wait_ms = !self->latest.index ? 0 : left_ms < POLL_MS ? left_ms : POLL_MS;
        (void)snprintf (path, sizeof (path), "/api/v1/workers?index=%" PRIu64 "&wait=%" PRId64 "ms",
                        self->latest.index, wait_ms);
        client_set_wait (self->client, wait_ms);
        arena_reset (&self->latest_arena);
        if (client_fetch (self->client, path, NULL, &worker_list_record, &self->latest_arena,
                          &self->latest, error))
            return nexus_error_prefix (error, "the rotation continues, but cannot be followed: ");
    }
}

static void print_json (rotation_t *self)
{
    rotation_list_t list = {{self->asked.workers.items, 0}};
    for (size_t i = 0; i < self->asked.workers.count; i++) {
        const worker_t *now = find_latest (self, &self->asked.workers.items[i]);
        if (now)
            list.workers.items[list.workers.count++] = *now;
    }
    json_t *json = record_to_json (&rotation_list_record, &list, 0);
    if (json && json_dumpf (json, stdout, JSON_INDENT (2)) == 0)
        putchar ('\n');
    json_decref (json);
}

/*  Reports the workers that have not finished. Returns the exit code. */
static int conclude (rotation_t *self)
{
    size_t count = self->asked.workers.count, pending = 0;
    for (size_t i = 0; i < count; i++) {
        const worker_t *asked = &self->asked.workers.items[i];
        pending += !self->reported[i];
        if (!self->reported[i] && !self->is_json)
            print_result (asked, find_latest (self, asked));
    }
    if (self->is_json)
        print_json (self);
    if (!count)
        (void)fprintf (stderr, "the cluster has no workers\n");
    if (pending)
        (void)fprintf (stderr,
                       "nexus: %zu of %zu old keys %s still valid. The masters continue by "
                       "themselves; nexus worker remove revokes a key at once\n",
                       pending, count, pending == 1 ? "is" : "are");
    return pending ? EX_TEMPFAIL : 0;
}

static int ask (rotation_t *self, const char *name, const char *key, nexus_error_t *error)
{
    if (!name)
        return client_fetch (self->client, "/api/v1/workers/rotate", "{}", &rotation_list_record,
                             &self->arena, &self->asked, error);
    self->asked = (rotation_list_t){{arena_alloc (&self->arena, sizeof (worker_t)), 1}};
    return client_fetch (self->client,
                         client_path (self->client, "/api/v1/workers/{}/rotate", name),
                         key ? arena_printf (&self->arena, "{\"key\": \"%s\"}", key) : "{}",
                         &worker_record, &self->arena, self->asked.workers.items, error);
}

static int run_rotate (options_t *options)
{
    const char *name = options_argument (options, 0), *key = options_text (options, "key");
    record_key_t parsed;
    nexus_error_t error;
    if (options_flag (options, "all") == (name != NULL))
        return command_fail_usage ("name one worker, or use --all");
    if (key && !name)
        return command_fail_usage ("--key is the key of one worker: name it, and leave out --all");
    if (key && (key_from_hex (&parsed, key) || record_key_is_zero (&parsed)))
        return command_fail_usage ("--key: expected 64 hex digits, as printed by nexus key "
                                   "DIR/node.key on the worker's machine");
    rotation_t self = {.client = client_new (options, &error),
                       .is_json = options_flag (options, "json"),
                       .awaits_silent = key != NULL};
    if (!self.client)
        return command_fail (&error);
    arena_init (&self.arena, 0, NULL, 0);
    arena_init (&self.latest_arena, 0, NULL, 0);
    int rc = ask (&self, name, key, &error);
    if (rc == 0) {
        self.reported = arena_alloc (&self.arena, self.asked.workers.count + 1);
        rc = await_workers (&self, options_time_ms (options, "timeout"), &error);
    }
    rc = rc ? command_fail (&error) : conclude (&self);
    arena_reset (&self.latest_arena);
    arena_reset (&self.arena);
    client_destroy (&self.client);
    return rc;
}

const command_t command_worker_rotate = {
    .name = "worker rotate",
    .arguments = "[NAME]",
    .summary = "Replace the key of a worker, or of all",
    .details = "The worker makes a new key, and then the old one is refused. Its ranks run on. The "
               "command waits for each worker that is up. One that is down gets its new key when "
               "it returns; until then its old key is valid, and the exit code is 75. The masters "
               "also replace each key after 30 days (worker_key_lifetime).",
    .example = "nexus worker rotate w3\nnexus worker rotate --all",
    .options = rotate_options,
    .run = run_rotate,
};
