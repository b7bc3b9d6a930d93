/*  restore - nexus restore: creates the directories of masters from a backup

    It works only on files. It creates a Raft log that starts after the backup, and a ledger with
    the content of the backup. Only the list of masters comes from the configuration.

    Workers and clients remember what happened after the backup. So whatever they compare jumps
    ahead: log indexes, terms, the epochs of jobs, and job IDs (apply_jobs.c). Masters that are
    restored one by one must get equal ledgers, so a ledger depends only on the backup and the gap. */
#include "actors/ledger/apply.h"
#include "actors/node/node.h"
#include "actors/protocol/tables/ledger.h"
#include "actors/protocol/tables/secret.h"
#include "actors/roots/root_file.h"
#include "actors/snapshots/snapshot_files.h"
#include "cli/client/files.h"
#include "cli/common/command.h"
#include "cli/setup/master_setup.h"
#include "cli/common/same_file.h"
#include "cli/common/shell_word.h"
#include "storage/raft_log.h"
#include "transport/identity.h"
#include "transport/record_file.h"

#include <errno.h>
#include <ftw.h>
#include <glob.h>
#include <inttypes.h>
#include <libgen.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define MAP_SIZE ((size_t)16 << 30)

/*  The default of --gap. */
#define GAP UINT64_C (1000000000)

/*  DIR/restored: where the last restore of this master has continued. */
#define LAST_RESTORE(F) F (UINT, index, _, .doc = "The log index.")
RECORD_DECLARE (last_restore, LAST_RESTORE)
#define RECORD_SELF last_restore_t
RECORD_DEFINE (last_restore, 0, 0, "The last restore of a master.", LAST_RESTORE)
#undef RECORD_SELF

static const option_t restore_options[] = {
    {"config", 'c', "FILE", .doc = "Restore the master with this configuration."},
    {"dir",
     'd',
     "DIR",
     {"NEXUS_DIR"},
     .doc = "Restore all masters of a directory that nexus up created."},
    {"gap", 0, "N", .def = "1000000000", .min = 1, .max = UINT64_C (1) << 59,
     .doc = "Start N log indexes after the backup's last one."},
    {0},
};

typedef struct {
    const char *file;
    snapshot_info_t info;
    uint64_t gap;      /* between the log indexes of the backup and of the restored ledger */
    uint64_t safe_gap; /* at least that, and beyond the earlier restores of these masters */
    bool all_masters;  /* no master is restored by another command */
} restore_t;

static uint64_t restored_index (const restore_t *restore)
{
    return restore->info.index + restore->gap;
}

/*  Returns how far terms and epochs jump. A term must fit into 32 bits (assignment.version). */
static uint64_t term_gap (uint64_t gap)
{
    return (gap < GAP ? GAP : gap > 1000 * GAP ? 1000 * GAP : gap) / 1000;
}

static uint64_t restored_term (const restore_t *restore)
{
    return restore->info.term + term_gap (restore->gap);
}

static bool first_key (void *context, slice_t key, slice_t value)
{
    (void)value;
    buffer_append (context, key.data, key.size);
    return false;
}

/*  Adds an entry to the audit, the same on all masters. So workers learn why the audit has lost
    entries. */
static int record_restore (tables_txn_t *txn, const restore_t *restore, nexus_error_t *error)
{
    char text[200], value[LEDGER_VALUE_MAX];
    snprintf (text, sizeof (text),
              "the cluster continues from the backup of log index %" PRIu64
              "; what came after that is lost",
              restore->info.index);
    audit_entry_t entry = {.operation = "restore", .result = "done", .text = text, .count = 1};
    audit_tree_t tree = {.read = false};
    ledger_writer_t writer = {.txn = txn, .audit = &tree};
    buffer_t command = {0};
    command_encode (&add_audit_record, &(add_audit_t){{&entry, 1}}, &command);
    int rc = ledger_apply (&writer, restored_index (restore), (slice_t){command.data, command.size},
                           value, error);
    buffer_free (&command);
    return rc || audit_tree_flush (&tree, txn, error) ||
                   ledger_put_number (txn, LEDGER_META, ledger_key_text (LEDGER_AUDIT_RESTORED),
                                      restored_index (restore), error)
               ? -1
               : 0;
}

/*  Removes the masters from the ledger. At its first start, the cluster reads them from the
    configuration. */
static void remove_masters (tables_txn_t *txn)
{
    buffer_t key = {0};
    while (tables_each (txn, LEDGER_MASTERS, (slice_t){0}, (slice_t){0}, first_key, &key)) {
        tables_delete (txn, LEDGER_MASTERS, (slice_t){key.data, key.size});
        buffer_clear (&key);
    }
    buffer_free (&key);
    tables_delete (txn, LEDGER_META, SLICE (LEDGER_CONF));
}

static bool append_id (void *context, slice_t key, slice_t value)
{
    (void)value;
    buffer_append (context, key.data, key.size);
    buffer_append (context, "", 1);
    return true;
}

/*  Raises the epoch of each job that runs: its ranks ignore epochs below those that they know. A
    damaged job stays as it is. */
static int raise_epochs (tables_txn_t *txn, const restore_t *restore, nexus_error_t *error)
{
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    buffer_t ids = {0}, value = {0};
    tables_each (txn, LEDGER_ACTIVE, (slice_t){0}, (slice_t){0}, append_id, &ids);
    int rc = 0;
    for (size_t at = 0; rc == 0 && at < ids.size; at += strlen ((char *)ids.data + at) + 1) {
        ledger_key_t key = ledger_key_text ((char *)ids.data + at);
        job_t job;
        arena_reset (&arena);
        if (ledger_get (txn, LEDGER_JOBS, key, &arena, &job, error) != 1 || !job.epoch)
            continue;
        job.epoch += term_gap (restore->gap);
        buffer_clear (&value);
        record_encode (&job_record, &job, &value);
        rc = tables_put (txn, LEDGER_JOBS, ledger_slice (&key), (slice_t){value.data, value.size},
                         error);
    }
    buffer_free (&ids);
    buffer_free (&value);
    arena_reset (&arena);
    return rc;
}

static int put_meta (tables_txn_t *txn, const char *name, uint64_t number, nexus_error_t *error)
{
    return ledger_put_number (txn, LEDGER_META, ledger_key_text (name), number, error);
}

static int continue_ledger (tables_t *tables, const restore_t *restore, nexus_error_t *error)
{
    tables_txn_t *txn = tables_begin (tables, true, error);
    if (!txn)
        return -1;
    remove_masters (txn);
    if (raise_epochs (txn, restore, error) ||
        put_meta (txn, LEDGER_APPLIED, restored_index (restore), error) ||
        put_meta (txn, LEDGER_APPLIED_TERM, restored_term (restore), error) ||
        put_meta (txn, LEDGER_JOB_TAG, LEDGER_JOB_TAG_WANTED, error) ||
        record_restore (txn, restore, error)) {
        tables_abort (&txn);
        return -1;
    }
    return tables_commit (&txn, error);
}

static int make_ledger (const char *dir, const restore_t *restore, nexus_error_t *error)
{
    char ledger[1200], copy[1300];
    snprintf (ledger, sizeof (ledger), "%s/ledger", dir);
    snprintf (copy, sizeof (copy), "%s/snapshot", ledger);
    tables_t *tables =
        tables_open_cache (ledger, MAP_SIZE, ledger_table_names, LEDGER_TABLES, NULL, error);
    if (!tables)
        return -1;
    int rc = tables_replace (tables, restore->file, error);
    if (rc == 0)
        rc = continue_ledger (tables, restore, error);
    if (rc == 0)
        rc = tables_copy (tables, copy, error);
    tables_close (&tables);
    return rc;
}

static int make_log (const char *dir, const restore_t *restore, nexus_error_t *error)
{
    char path[1200];
    snprintf (path, sizeof (path), "%s/log", dir);
    raft_log_t *log = raft_log_open (path, MAP_SIZE, error);
    if (!log)
        return -1;
    /*  Workers ignore a leader with a lower term than they have seen. Unlike the index, the current
        term may differ between masters. */
    raft_log_hard_state_t hard = {.term = restore->info.term + term_gap (restore->safe_gap)};
    raft_log_write_t write = {.snapshot_index = restored_index (restore),
                              .snapshot_term = restored_term (restore),
                              .hard = &hard};
    int rc = raft_log_write (log, &write, 1, error);
    raft_log_close (&log);
    return rc;
}

/*  Fails if the directory already has a log or a ledger, because restore never overwrites
    anything. */
static int check_free (const char *dir, nexus_error_t *error)
{
    static const char *const names[] = {"log", "ledger"};
    char path[1200];
    for (size_t i = 0; i < 2; i++) {
        snprintf (path, sizeof (path), "%s/%s", dir, names[i]);
        if (access (path, F_OK) == 0)
            return nexus_error_set (error, NEXUS_EXISTS,
                                    "%s exists already; move it away if you don't need it", path);
    }
    return 0;
}

static int check_config (const master_config_t *config, keypair_t *key, nexus_error_t *error)
{
    char path[1200], hex[65];
    if (config->join)
        return nexus_error_set (
            error, NEXUS_INVALID,
            "join: a master that joins a cluster copies the state from it and needs no backup; "
            "restore the first master, and invite this one again. To restore this one instead, "
            "remove `join: true` and the other masters from its configuration");
    snprintf (path, sizeof (path), "%s/node.key", config->dir);
    if (keypair_load_or_generate (key, path, error))
        return -1;
    key_to_hex (&key->public_key, hex);
    for (size_t i = 0; i < config->masters.count; i++)
        if (strcmp (config->masters.items[i].name, config->name) == 0 &&
            record_key_equal (&config->masters.items[i].key, &key->public_key))
            return 0;
    return nexus_error_set (error, NEXUS_INVALID,
                            "masters: \"%s\" is not listed with the key of %s; add this key to the "
                            "configuration: %s",
                            config->name, path, hex);
}

/*  Removes the saved list of the cluster's initial masters. The next start saves a new one. */
static void forget_initial_members (const char *dir)
{
    char path[1200];
    snprintf (path, sizeof (path), "%s/founders", dir);
    unlink (path);
}

static int remove_one (const char *path, const struct stat *status, int kind, struct FTW *at)
{
    (void)status, (void)kind, (void)at;
    return remove (path);
}

/*  Removes the files that a failed restore has created. */
static void remove_created (const char *dir)
{
    static const char *const names[] = {"log", "ledger"};
    char path[1200];
    for (size_t i = 0; i < 2; i++) {
        snprintf (path, sizeof (path), "%s/%s", dir, names[i]);
        (void)nftw (path, remove_one, 8, FTW_DEPTH | FTW_PHYS);
    }
}

/*  Raises safe_gap beyond the last restore of this directory. */
static void read_last_restore (const char *dir, restore_t *restore, arena_t *arena)
{
    last_restore_t last;
    nexus_error_t error;
    if (record_file_load (&last_restore_record, arena_printf (arena, "%s/restored", dir), arena,
                          &last, &error) ||
        last.index <= restore->info.index)
        return;
    uint64_t gap = ((last.index - restore->info.index - 1) / GAP + 2) * GAP;
    if (gap > restore->safe_gap)
        restore->safe_gap = gap;
}

static int save_last_restore (const char *dir, const restore_t *restore, arena_t *arena,
                              nexus_error_t *error)
{
    return record_file_save (&last_restore_record, arena_printf (arena, "%s/restored", dir),
                             &(last_restore_t){restore->info.index + restore->safe_gap}, error);
}

/*  Returns the roots that the master will have, or NULL with a warning. */
static roots_t *load_roots (const master_config_t *config, arena_t *arena)
{
    root_files_t files = {config->root, arena_printf (arena, "%s/" ROOT_FILE_NAME, config->dir)};
    const root_store_t store = root_files_store (&files);
    cluster_root_t root;
    root_vault_t vault;
    nexus_error_t error;
    roots_t *roots = cluster_root_load (&root, config->root, &error) ? NULL : roots_new (&root);
    cluster_root_wipe (&root);
    if (roots && root_vault_open (&vault, roots, &store, &error) == 0)
        root_vault_close (&vault);
    else {
        fprintf (stderr, "nexus restore: warning: the master cannot start yet: %s\n", error.text);
        roots_destroy (&roots);
    }
    return roots;
}

/*  Warns if the master lacks root keys of the backup. All else works without them. */
static void check_roots (const master_config_t *config, const char *file, arena_t *arena)
{
    tables_t *tables = tables_open_copy (file, ledger_table_names, LEDGER_TABLES, NULL);
    tables_txn_t *txn = tables ? tables_begin (tables, false, NULL) : NULL;
    roots_t *roots = load_roots (config, arena);
    root_state_t state = {0};
    void *rows = NULL;
    size_t count = 0, foreign = 0;
    if (txn) {
        (void)ledger_list (txn, LEDGER_SECRETS, NULL, NULL, 0, arena, &rows, &count, NULL);
        (void)root_state_read (txn, arena, &state, NULL);
        tables_abort (&txn);
    }
    for (size_t i = 0; i < count; i++)
        foreign += !roots || !roots_find (roots, &((const secret_t *)rows)[i].root);
    if (foreign)
        fprintf (stderr,
                 "nexus restore: warning: %s is not the root key that encrypts %zu of the backup's "
                 "%zu secrets. Put the cluster's root key there, or users must set them again\n",
                 config->root, foreign, count);
    const record_key_t *current = root_chain_current (&state.chain);
    if (roots && current && !roots_find (roots, current))
        fprintf (stderr,
                 "nexus restore: warning: the root key was replaced before this backup, and %s "
                 "lacks the new one. Copy a master's " ROOT_FILE_NAME " to %s/. If all copies are "
                 "lost, run nexus cluster rotate-root --force as soon as the masters run\n",
                 config->name, config->dir);
    roots_destroy (&roots);
    tables_close (&tables);
}

/*  Returns whether the master is one that nexus master --dir starts, and not one of nexus up. */
static bool is_self_contained (const char *file, const master_config_t *config, arena_t *arena)
{
    return is_same_file (file, arena_printf (arena, "%s/master.yaml", config->dir)) &&
           access (arena_printf (arena, "%s/../cluster.yaml", config->dir), F_OK);
}

/*  Restores one master completely or not at all. If really is false, only checks whether it is
    possible, and learns what the directory knows about earlier restores. */
static int restore_master (const char *file, restore_t *restore, bool really, nexus_error_t *error)
{
    arena_t arena;
    master_config_t config;
    keypair_t key;
    arena_init (&arena, 0, NULL, 0);
    int rc = node_config_load (&master_config_record, file, NULL, &arena, &config, error);
    if (rc == 0)
        rc = master_setup_check_dir (dirname (arena_strdup (&arena, file)), &config, error);
    bool logs_in = rc == 0 && is_self_contained (file, &config, &arena);
    int lock = rc ? -1 : node_lock_dir (config.dir, error);
    rc = lock < 0 ? -1 : check_config (&config, &key, error);
    if (rc == 0)
        rc = check_free (config.dir, error);
    if (rc == 0 && !really) {
        read_last_restore (config.dir, restore, &arena);
        check_roots (&config, restore->file, &arena);
        restore->all_masters |= config.masters.count == 1;
    }
    if (rc == 0 && really) {
        forget_initial_members (config.dir);
        /*  Create the log last, because a master rejects a ledger without a log. */
        rc = make_ledger (config.dir, restore, error);
        if (rc == 0)
            rc = make_log (config.dir, restore, error);
        if (rc == 0)
            rc = save_last_restore (config.dir, restore, &arena, error);
        if (rc == 0 && logs_in)
            rc = file_write (arena_printf (&arena, "%s/" MASTER_LOGIN_PENDING, config.dir), "", 0,
                             error);
        if (rc)
            remove_created (config.dir);
    }
    if (rc == 0 && really)
        printf ("%s: %s is restored and continues at log index %" PRIu64 "\n", config.dir,
                config.name, restored_index (restore) + 1);
    if (rc == 0 && really && logs_in)
        printf ("This starts it, and logs you in: nexus master --dir %s\n",
                shell_word (&arena, config.dir));
    if (lock >= 0)
        close (lock);
    arena_reset (&arena);
    return rc;
}

/*  Restores the masters with these configuration files, if all of them can be restored. */
static int restore_masters (const char *const *files, size_t count, restore_t *restore,
                            bool gap_given, nexus_error_t *error)
{
    for (size_t i = 0; i < count; i++)
        if (restore_master (files[i], restore, false, error))
            return -1;
    if (restore->all_masters && !gap_given)
        restore->gap = restore->safe_gap;
    for (size_t i = 0; i < count; i++)
        if (restore_master (files[i], restore, true, error))
            return -1;
    return 0;
}

static int restore_dir (const char *dir, restore_t *restore, bool gap_given, nexus_error_t *error)
{
    char pattern[1200];
    glob_t found = {0};
    snprintf (pattern, sizeof (pattern), "%s/m*/master.yaml", dir);
    if (glob (pattern, 0, NULL, &found) != 0)
        return nexus_error_set (error, NEXUS_NOT_FOUND,
                                "%s is not a directory of nexus up: it has no m1/master.yaml", dir);
    restore->all_masters = true;
    int rc = restore_masters ((const char *const *)found.gl_pathv, found.gl_pathc, restore,
                              gap_given, error);
    globfree (&found);
    return rc;
}

static void print_warnings (const restore_t *restore)
{
    fflush (stdout);
    fputs (
        "nexus restore: warning: tokens that were revoked or rotated since the backup are valid "
        "again. So are removed workers and plugins, and used join tokens that have not expired. "
        "Secrets have the values that they had then.\n"
        "As soon as the masters run, check these lists and repeat each removal:\n"
        "  nexus token list     nexus token revoke NAME, nexus token rotate NAME\n"
        "  nexus plugin list    nexus plugin remove NAME\n"
        "  nexus worker list    nexus worker remove NAME; check again until the join tokens have "
        "expired\n"
        "A worker whose key was replaced since the backup stays lost, and its former key is valid "
        "again. Its log shows its key: run nexus worker rotate NAME --key HEX.\n",
        stderr);
    if (restore->gap < restore->safe_gap)
        fprintf (stderr,
                 "nexus restore: warning: this master was restored before, so versions of keys and "
                 "log indexes of that time may be used again. To avoid that, restore all masters "
                 "with --gap %" PRIu64 "\n",
                 restore->safe_gap + GAP);
}

static int run_restore (options_t *options)
{
    nexus_error_t error = {NEXUS_OK, ""};
    const char *config = options_text (options, "config"), *dir = options_text (options, "dir");
    restore_t restore = {.file = options_argument (options, 0)};
    if ((!config && !dir) || (config && options_source (options, "dir") == OPTION_COMMAND_LINE))
        return command_fail_usage (
            "use either --config FILE, for one master, or --dir DIR, for all "
            "masters of a directory that nexus up created");
    if (snapshot_files_describe (restore.file, true, &restore.info, &error))
        return command_fail_input (&error);
    if (snapshot_files_check_ledger (restore.file, &error))
        fprintf (stderr, "nexus restore: warning: %s; it is restored as it is\n", error.text);
    restore.gap = restore.safe_gap = options_number (options, "gap");
    bool gap_given = options_source (options, "gap") == OPTION_COMMAND_LINE;
    if (config ? restore_masters (&config, 1, &restore, gap_given, &error)
               : restore_dir (dir, &restore, gap_given, &error))
        return command_fail (&error);
    print_warnings (&restore);
    return 0;
}

const command_t command_restore = {
    .name = "restore",
    .arguments = "FILE",
    .summary = "Create masters from a backup",
    .details = "For a cluster that has lost its masters. Stop all masters first, and never start "
               "an old one again. Restore either all masters from the same backup, or only one "
               "that its configuration lists alone, and add others later (nexus master invite).\n\n"
               "A master's directory must not have a log or a ledger. Keep its old node.key and "
               "the root keys (also roots.key, if it exists): workers recognize masters by their "
               "keys, and the root keys decrypt secrets. Workers, jobs, tokens, secrets "
               "and the key-value store return to the state of the backup. So tokens that were "
               "revoked since then are valid again. Log indexes jump ahead, "
               "and the IDs of new jobs get a tag (train-k7f2q-18), so that neither is used twice.",
    .example = "nexus restore cluster.backup --config m1/master.yaml",
    .options = restore_options,
    .run = run_restore,
};
