/*  master_tunnel_test - three masters that talk only through their doors, while a tunnel through
    the leader is full */
#include "actors/node/master.h"
#include "actors/protocol/tables/ledger.h"
#include "tests/unit/temp_dir.h"
#include "tests/unit/transport/full_tunnel.h"
#include "transport/listener.h"

#include <glob.h>
#include <setjmp.h>
#include <stdarg.h>
#include <string.h>
#include <sys/stat.h>

#include <cmocka.h>

enum { MASTERS = 3, WRITES = 100, FLOOD_BYTES = 256 << 20 };

typedef struct {
    char dir[64], host[20];
    uint16_t ports[MASTERS];
    arena_t arena;
    master_config_t configs[MASTERS];
    log_t *log;
    master_node_t *masters[MASTERS];
} cluster_t;

/*  Chooses keys and ports, and returns the list of masters for their configurations. */
static const char *plan_masters (cluster_t *self)
{
    const char *list = "";
    nexus_error_t error;
    int listeners[MASTERS];
    for (int i = 0; i < MASTERS; i++) {
        keypair_t key;
        char hex[65];
        const char *dir = arena_printf (&self->arena, "%s/m%d", self->dir, i);
        assert_int_equal (mkdir (dir, 0700), 0);
        assert_int_equal (keypair_load_or_generate (
                              &key, arena_printf (&self->arena, "%s/node.key", dir), &error),
                          0);
        key_to_hex (&key.public_key, hex);
        listeners[i] =
            listener_open (&(listener_config_t){.bind = self->host}, &self->ports[i], &error);
        list =
            arena_printf (&self->arena, "%s  - {name: m%d, key: '%s', endpoint: 'tcp://%s:%u'}\n",
                          list, i, hex, self->host, self->ports[i]);
    }
    for (int i = 0; i < MASTERS; i++)
        close (listeners[i]);
    return list;
}

static int start (void **state)
{
    static cluster_t cluster;
    cluster_t *self = *state = &cluster;
    cluster_root_t root;
    nexus_error_t error;
    arena_init (&self->arena, 0, NULL, 0);
    temp_dir_new (self->dir);
    /*  No other test takes the ports of this address. */
    snprintf (self->host, sizeof self->host, "127.9.%d.%d", getpid () / 250 % 250,
              1 + getpid () % 250);
    self->log = log_new (2, false, LOG_LEVEL_ERROR, "test");
    cluster_root_generate (&root);
    assert_int_equal (
        cluster_root_save (&root, arena_printf (&self->arena, "%s/root", self->dir), &error), 0);
    const char *list = plan_masters (self);
    for (int i = 0; i < MASTERS; i++) {
        const char *text = arena_printf (
            &self->arena,
            "name: m%d\ndir: %s/m%d\nroot: %s/root\nbind: 'tcp://127.0.0.1:0'\n"
            "api: {bind: %s, port: %u, grpc_port: %u}\ntunnel: {bandwidth: 0}\n"
            "election_timeout_min: 2s\nmasters:\n%s",
            i, self->dir, i, self->dir, self->host, self->ports[i], self->ports[i], list);
        if (node_config_load (&master_config_record, NULL, text, &self->arena, &self->configs[i],
                              &error) ||
            !(self->masters[i] = master_node_new (&self->configs[i], self->log, &error)))
            fail_msg ("m%d: %s", i, error.text);
    }
    return 0;
}

static int stop (void **state)
{
    cluster_t *self = *state;
    for (int i = 0; i < MASTERS; i++)
        master_node_destroy (&self->masters[i]);
    log_destroy (&self->log);
    arena_reset (&self->arena);
    temp_dir_remove (self->dir);
    return 0;
}

static double gauge (master_node_t *master, const char *name)
{
    return metric_value (
        metrics_gauge (runtime_metrics (master_node_runtime (master)), name, "", NULL));
}

static bool write_key (master_node_t *master)
{
    buffer_t bytes = {0};
    nexus_error_t error;
    address_t election = address_local ("election", 0);
    command_encode (&kv_put_record, &(kv_put_t){.key = "key"}, &bytes);
    message_t *reply =
        runtime_call (master_node_runtime (master), &election, &propose_record,
                      &(propose_t){.command = {bytes.data, bytes.size}}, 10000, &error);
    bool done = reply != NULL;
    if (done)
        message_release (&reply);
    buffer_free (&bytes);
    return done;
}

static int await_leader (cluster_t *self)
{
    for (int i = 0; i < 6000; i++, usleep (10000))
        if (gauge (self->masters[i % MASTERS], "nexus_raft_leader") > 0 &&
            write_key (self->masters[i % MASTERS]))
            return i % MASTERS;
    fail_msg ("no master leads");
    return 0;
}

static size_t count_threads (const char *name)
{
    glob_t files;
    size_t count = 0;
    assert_int_equal (glob ("/proc/self/task/*/comm", 0, NULL, &files), 0);
    for (size_t i = 0; i < files.gl_pathc; i++) {
        char found[16] = "";
        FILE *file = fopen (files.gl_pathv[i], "re");
        count += file && fscanf (file, "%15s", found) == 1 && strcmp (found, name) == 0;
        if (file)
            fclose (file);
    }
    globfree (&files);
    return count;
}

static void test_a_full_tunnel_does_not_disturb_raft (void **state)
{
    cluster_t *self = *state;
    int leader = await_leader (self);
    master_node_t *follower = self->masters[(leader + 1) % MASTERS];
    double term = gauge (self->masters[leader], "nexus_raft_term");
    static flood_t flood;
    open_both_ends (master_node_runtime (self->masters[leader]), self->host, self->ports[leader],
                    flood.fds);
    flood_start (&flood);
    bool written = true;
    for (int i = 0; written && i < 1000 * WRITES && (i < WRITES || flood.received < FLOOD_BYTES);
         i++)
        written = write_key (follower);
    flood_stop (&flood);
    assert_true (written && flood.received >= FLOOD_BYTES);
    for (int i = 0; i < MASTERS; i++)
        assert_true (gauge (self->masters[i], "nexus_raft_term") <= term);
    /*  Raft passes the thread of the door. Tunnels have another one. */
    assert_int_equal (count_threads ("door"), MASTERS);
    assert_int_equal (count_threads ("tunnels"), MASTERS);
}

int main (void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown (test_a_full_tunnel_does_not_disturb_raft, start, stop)};
    return cmocka_run_group_tests (tests, NULL, NULL);
}
