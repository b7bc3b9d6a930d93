/*  snapshot_masters_test - complete masters with files and links, in one process

    One master is stopped while the others compact their logs, and returns with the help of a
    snapshot. In another test all masters lose power at once. */
#include "actors/node/master.h"
#include "actors/protocol/tables/ledger.h"
#include "runtime/host.h"
#include "tests/unit/temp_dir.h"
#include "transport/identity.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#include <arpa/inet.h>
#include <netinet/in.h>
#include <pthread.h>
#include <stdatomic.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

enum { MASTERS = 3, WRITERS = 16 };

typedef struct {
    char dir[64];
    arena_t arena;
    master_config_t config[MASTERS];
    log_t *log;
    FILE *log_file;
    master_node_t *masters[MASTERS];
    int reserved[MASTERS]; /* sockets */
} cluster_t;

/*  While *ret_fd is open, the kernel does not choose this port for other sockets. A master can
    still bind it. */
static int reserve_port (int *ret_fd)
{
    struct sockaddr_in address = {.sin_family = AF_INET,
                                  .sin_addr.s_addr = htonl (INADDR_LOOPBACK)};
    socklen_t size = sizeof address;
    int fd = *ret_fd = socket (AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    assert_int_equal (bind (fd, (struct sockaddr *)&address, size), 0);
    getsockname (fd, (struct sockaddr *)&address, &size);
    setsockopt (fd, SOL_SOCKET, SO_REUSEADDR, &(int){1}, sizeof (int));
    return ntohs (address.sin_port);
}

static void start (cluster_t *self, unsigned i)
{
    nexus_error_t error = {0};
    self->masters[i] = master_node_new (&self->config[i], self->log, &error);
    if (!self->masters[i])
        fail_msg ("m%u: %s", i + 1, error.text);
}

static cluster_t *cluster_new (unsigned entries)
{
    cluster_t *self = calloc (1, sizeof *self);
    char peers[2000] = "", text[4000], path[128], hex[65];
    int ports[MASTERS];
    cluster_root_t root;
    nexus_error_t error;
    arena_init (&self->arena, 0, NULL, 0);
    temp_dir_new (self->dir);
    snprintf (path, sizeof path, "%s/root", self->dir);
    cluster_root_generate (&root);
    assert_int_equal (cluster_root_save (&root, path, &error), 0);
    for (unsigned i = 0; i < MASTERS; i++) {
        keypair_t key;
        snprintf (path, sizeof path, "%s/m%u", self->dir, i + 1);
        mkdir (path, 0700);
        strcat (path, "/node.key");
        assert_int_equal (keypair_load_or_generate (&key, path, &error), 0);
        key_to_hex (&key.public_key, hex);
        ports[i] = reserve_port (&self->reserved[i]);
        snprintf (peers + strlen (peers), sizeof peers - strlen (peers),
                  "  - {name: m%u, key: \"%s\", endpoint: \"tcp://127.0.0.1:%d\"}\n", i + 1, hex,
                  ports[i]);
    }
    for (unsigned i = 0; i < MASTERS; i++) {
        snprintf (text, sizeof text,
                  "name: m%u\ndir: %s/m%u\nbind: \"tcp://127.0.0.1:%d\"\nroot: %s/root\n"
                  "api: {port: 0}\nsnapshot_entries: %u\nsnapshot_interval: 0s\nmasters:\n%s",
                  i + 1, self->dir, i + 1, ports[i], self->dir, entries, peers);
        if (node_config_load (&master_config_record, NULL, text, &self->arena, &self->config[i],
                              &error))
            fail_msg ("%s", error.text);
    }
    const char *log = getenv ("TEST_LOG");
    self->log_file = fopen (log ? log : "/dev/null", "ae");
    self->log = log_new (fileno (self->log_file), false, LOG_LEVEL_INFO, "test");
    for (unsigned i = 0; i < MASTERS; i++)
        start (self, i);
    return self;
}

static void stop (cluster_t *self, unsigned i)
{
    master_node_destroy (&self->masters[i]);
}

static void cluster_destroy (cluster_t **self_p)
{
    cluster_t *self = *self_p;
    for (unsigned i = 0; i < MASTERS; i++) {
        stop (self, i);
        close (self->reserved[i]);
    }
    log_destroy (&self->log);
    fclose (self->log_file);
    arena_reset (&self->arena);
    temp_dir_remove (self->dir);
    free (self);
    *self_p = NULL;
}

/*  ---- writing and reading ------------------------------------------------------------------ */

static bool put (cluster_t *self, unsigned master, unsigned key, unsigned value)
{
    /* The values are so large that the leader cannot keep all of them in memory. Otherwise the
       stopped master would need no snapshot. */
    char name[32], text[1000];
    snprintf (name, sizeof name, "key-%u", key);
    snprintf (text, sizeof text, "%-999u", value);
    kv_put_t command = {.key = name, .value = {(const uint8_t *)text, 999}};
    buffer_t bytes = {0};
    nexus_error_t error;
    command_encode (&kv_put_record, &command, &bytes);
    propose_t propose = {.command = {bytes.data, bytes.size}};
    address_t election = address_local ("election", 0);
    message_t *reply = runtime_call (master_node_runtime (self->masters[master]), &election,
                                     &propose_record, &propose, 10000, &error);
    bool done = reply != NULL;
    if (reply)
        message_release (&reply);
    buffer_free (&bytes);
    return done;
}

typedef struct {
    cluster_t *cluster;
    unsigned master, first, count;
    atomic_uint *failed;
} writer_t;

/*  Repeats the put if it fails, because the leader may change on a busy machine. */
static bool put_again (cluster_t *self, unsigned master, unsigned key, unsigned value)
{
    for (int i = 0; i < 100; i++) {
        if (put (self, master, key, value))
            return true;
        usleep (100000);
    }
    return false;
}

static void *write_on (void *arg)
{
    writer_t *self = arg;
    for (unsigned i = 0; i < self->count; i++)
        if (!put_again (self->cluster, self->master, (self->first + i) % 5000, self->first + i))
            atomic_fetch_add (self->failed, 1);
    return NULL;
}

/*  Writes from many threads at once, so that they share flushes. */
static void put_many (cluster_t *self, unsigned master, unsigned first, unsigned count)
{
    pthread_t threads[WRITERS];
    writer_t writers[WRITERS];
    atomic_uint failed = 0;
    for (unsigned i = 0; i < WRITERS; i++) {
        writers[i] =
            (writer_t){self, master, first + i * (count / WRITERS), count / WRITERS, &failed};
        assert_int_equal (pthread_create (&threads[i], NULL, write_on, &writers[i]), 0);
    }
    for (unsigned i = 0; i < WRITERS; i++)
        pthread_join (threads[i], NULL);
    assert_int_equal (atomic_load (&failed), 0);
}

/*  Returns the value that this master itself has, or -1. */
static long get (cluster_t *self, unsigned master, unsigned key)
{
    char name[32];
    nexus_error_t error;
    snprintf (name, sizeof name, "key-%u", key);
    address_t ledger = address_local ("ledger", 0);
    kv_get_t wanted = {.key = name, .stale = true};
    message_t *reply = runtime_call (master_node_runtime (self->masters[master]), &ledger,
                                     &kv_get_record, &wanted, 10000, &error);
    const kv_get_reply_t *got = reply ? message_body (reply, kv_get_reply) : NULL;
    char text[32] = "-1";
    if (got && got->found)
        snprintf (text, sizeof text, "%.*s", (int)got->value.size, (const char *)got->value.data);
    if (reply)
        message_release (&reply);
    return atol (text);
}

static void await (cluster_t *self, unsigned master, unsigned key, long value)
{
    for (int i = 0; i < 600; i++) {
        if (get (self, master, key) == value)
            return;
        usleep (50000);
    }
    fail_msg ("m%u never got key-%u = %ld, it has %ld", master + 1, key, value,
              get (self, master, key));
}

static void put_surely (cluster_t *self, unsigned master, unsigned key, unsigned value)
{
    if (!put_again (self, master, key, value))
        fail_msg ("no leader");
}

static double gauge (cluster_t *self, unsigned master, const char *name)
{
    return metric_value (metrics_gauge (
        runtime_metrics (master_node_runtime (self->masters[master])), name, "", NULL));
}

/*  Waits until the log of the master starts after this index. */
static void await_compaction (cluster_t *self, unsigned master, uint64_t index)
{
    address_t election = address_local ("election", 0);
    for (int i = 0; i < 1200; i++, usleep (50000)) {
        message_t *reply = runtime_call (master_node_runtime (self->masters[master]), &election,
                                         &raft_view_get_record, &(raft_view_get_t){0}, 30000, NULL);
        assert_non_null (reply);
        uint64_t first = message_body (reply, raft_view)->first;
        message_release (&reply);
        if (first > index)
            return;
    }
    fail_msg ("m%u never compacted its log", master + 1);
}

static bool dump_entry (void *dump, slice_t key, slice_t value)
{
    const size_t sizes[] = {key.size, value.size};
    buffer_append (dump, sizes, sizeof sizes);
    buffer_append (dump, key.data, key.size);
    buffer_append (dump, value.data, value.size);
    return true;
}

/*  All masters are stopped. Ledgers at the same index must be equal. Returns false if a master
    has stopped before an entry that the leader has added by itself, such as a measurement. */
static bool check_equal (cluster_t *self)
{
    buffer_t first = {0};
    uint64_t first_index = 0;
    bool equal = true;
    for (unsigned i = 0; i < MASTERS; i++) {
        char path[128];
        nexus_error_t error;
        tables_origin_t origin;
        snprintf (path, sizeof path, "%s/m%u/ledger", self->dir, i + 1);
        tables_t *tables = tables_open_cache (path, (size_t)1 << 30, ledger_table_names,
                                              LEDGER_TABLES, &origin, &error);
        assert_non_null (tables);
        assert_int_equal (origin, TABLES_KEPT);
        tables_txn_t *txn = tables_begin (tables, false, &error);
        uint64_t index = ledger_number (txn, LEDGER_APPLIED);
        buffer_t dump = {0};
        for (size_t table = 0; table < LEDGER_TABLES; table++) {
            size_t count = tables_each (txn, table, (slice_t){0}, (slice_t){0}, dump_entry, &dump);
            buffer_append (&dump, &count, sizeof count);
        }
        tables_abort (&txn);
        tables_close (&tables);
        if (i == 0) {
            first = dump;
            first_index = index;
            continue;
        }
        if (index == first_index) {
            assert_int_equal (dump.size, first.size);
            assert_memory_equal (dump.data, first.data, dump.size);
        }
        equal &= index == first_index;
        buffer_free (&dump);
    }
    buffer_free (&first);
    return equal;
}

static void stop_equal (cluster_t *self)
{
    for (unsigned round = 1; round <= 20; round++) {
        usleep (500000);
        for (unsigned i = 0; i < MASTERS; i++)
            stop (self, i);
        if (check_equal (self))
            return;
        for (unsigned i = 0; i < MASTERS; i++)
            start (self, i);
        put_surely (self, 0, 0, round);
        for (unsigned i = 0; i < MASTERS; i++)
            await (self, i, 0, round);
    }
    fail_msg ("the masters never stop at the same index");
}

/*  ---- tests ------------------------------------------------------------------------------------
 */

static void test_away (void **state)
{
    (void)state;
    cluster_t *cluster = cluster_new (2000);
    unsigned count = getenv ("WRITES") ? (unsigned)atol (getenv ("WRITES")) : 24000;
    put_surely (cluster, 0, 0, 1);
    await (cluster, 2, 0, 1);
    stop (cluster, 2);
    put_surely (cluster, 0, 0, 2); /* with any leader */
    put_many (cluster, 0, 100000, count);
    put_surely (cluster, 1, 4999, 7777777);
    /* Whichever master leads, its log must start after the last entry of the third one. */
    await_compaction (cluster, 0, count / 2);
    await_compaction (cluster, 1, count / 2);
    start (cluster, 2);
    await (cluster, 2, 4999, 7777777);
    assert_true (gauge (cluster, 2, "nexus_snapshot_index") >= count / 2);
    /* The master works normally: it accepts writes, also after another restart. */
    put_surely (cluster, 2, 4998, 8888888);
    await (cluster, 0, 4998, 8888888);
    stop (cluster, 2);
    start (cluster, 2);
    await (cluster, 2, 4998, 8888888);
    for (unsigned i = 0; i < MASTERS; i++) {
        put_surely (cluster, i, i, 9999999);
        for (unsigned k = 0; k < MASTERS; k++)
            await (cluster, k, i, 9999999);
    }
    stop_equal (cluster);
    cluster_destroy (&cluster);
}

/*  After a power failure, changes that were not flushed are missing in the ledger. They are
    restored from its snapshot and the log. */
static void test_loss_of_power (void **state)
{
    (void)state;
    cluster_t *cluster = cluster_new (500);
    put_surely (cluster, 0, 0, 1);
    put_many (cluster, 0, 100000, 4000);
    put_surely (cluster, 0, 1, 5);
    for (int round = 0; round < 2; round++) {
        for (unsigned i = 0; i < MASTERS; i++)
            stop (cluster, i);
        for (unsigned i = 0; i < MASTERS; i++) {
            char path[128];
            snprintf (path, sizeof path, "%s/m%u/ledger/valid", cluster->dir, i + 1);
            FILE *file = fopen (path, "we");
            fprintf (file, "a 00000000-another-boot\n");
            fclose (file);
        }
        for (unsigned i = 0; i < MASTERS; i++)
            start (cluster, i);
        put_surely (cluster, 1, 2, 6 + (unsigned)round);
        for (unsigned i = 0; i < MASTERS; i++) {
            await (cluster, i, 2, 6 + round);
            assert_int_equal (get (cluster, i, 1), 5);
            assert_int_equal (get (cluster, i, 3999 % 5000), 103999 % 5000 == 3999 ? 103999 : -1);
        }
    }
    cluster_destroy (&cluster);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test (test_away),
        cmocka_unit_test (test_loss_of_power),
    };
    return cmocka_run_group_tests (tests, NULL, NULL);
}
