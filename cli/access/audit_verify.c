/*  audit_verify - nexus audit verify: finds out whether the audit was changed

    It reads the entries of each master, computes their hash tree again, and compares it with what
    masters and workers know of the audit. */
#include "actors/protocol/messages/audit.h"
#include "actors/protocol/tables/audit_tree.h"
#include "cli/common/client_options.h"
#include "cli/common/command.h"
#include "cli/common/table.h"
#include "runtime/array.h"
#include "transport/identity.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sysexits.h>

enum { PAGE = 1000, BLOCK = 1 << AUDIT_LEVEL };

static const option_t verify_options[] = {
    {"file", 'f', "FILE", .doc = "Check this export, instead of what the masters have."},
    {"checkpoint", 0, "SIZE:ROOT",
     .doc = "Compare with this checkpoint too, which an earlier nexus audit verify has printed."},
    CLUSTER_OPTIONS,
    {0},
};

/*  The entries that one master, or a file, has. */
typedef struct {
    merkle_t tree;
    uint64_t first; /* number of the first leaf */
    ARRAY (record_key_t) leaves;
    bool *agrees; /* with each checkpoint */
    bool begun;
    uint64_t missing; /* the first entry that is missing between others; 0: none */
} copy_t;

typedef struct {
    client_t *client;
    arena_t arena;
    audit_checkpoint_t *checkpoints;
    size_t count;
} verification_t;

/*  ---- computing the tree ---------------------------------------------------------------- */

static int fetch_proof (verification_t *self, uint64_t from, uint64_t to, audit_proof_t *ret_proof,
                        nexus_error_t *error)
{
    char path[120];
    snprintf (path, sizeof (path), "/api/v1/audit/proof?known=%" PRIu64 "&size=%" PRIu64, from, to);
    return client_fetch (self->client, path, NULL, &audit_proof_record, &self->arena, ret_proof,
                         error);
}

static void compare (const verification_t *self, copy_t *copy)
{
    record_key_t root = {{0}};
    for (size_t i = 0; i < self->count; i++) {
        if (self->checkpoints[i].size != copy->tree.size)
            continue;
        if (record_key_is_zero (&root))
            root = merkle_root (&copy->tree);
        copy->agrees[i] = record_key_equal (&root, &self->checkpoints[i].root);
    }
}

/*  Begins with the first complete block of entries. Of those before it, only the hashes are
    known. */
static int begin_copy (verification_t *self, copy_t *copy, uint64_t number, nexus_error_t *error)
{
    audit_proof_t proof;
    uint64_t before = (number - 1 + BLOCK - 1) / BLOCK * BLOCK;
    copy->begun = true;
    copy->first = before + 1;
    if (before && fetch_proof (self, 0, before, &proof, error))
        return -1;
    if (before && !audit_follow (&copy->tree, &proof))
        return nexus_error_set (error, NEXUS_CORRUPT,
                                "the master has sent a wrong proof for the entries up to %" PRIu64,
                                before);
    compare (self, copy);
    return 0;
}

static int add_entry (verification_t *self, copy_t *copy, const audit_entry_t *entry,
                      nexus_error_t *error)
{
    if (!copy->begun && begin_copy (self, copy, entry->number, error))
        return -1;
    if (copy->missing || entry->number <= copy->tree.size)
        return 0;
    if (entry->number != copy->tree.size + 1) {
        copy->missing = copy->tree.size + 1;
        return 0;
    }
    record_key_t leaf = audit_hash (entry);
    *array_add (&copy->leaves) = leaf;
    merkle_add (&copy->tree, 0, &leaf, NULL, NULL);
    compare (self, copy);
    return 0;
}

static int read_master (verification_t *self, const char *master, copy_t *copy,
                        nexus_error_t *error)
{
    int rc = 0;
    uint64_t after = 0;
    for (bool more = true; more && !rc;) {
        char path[200];
        arena_t arena;
        audit_list_t list;
        snprintf (path, sizeof (path), "/api/v1/audit?after=%" PRIu64 "&limit=%d&master=%s", after,
                  PAGE, master);
        arena_init (&arena, 64 << 20, NULL, 0);
        rc = client_fetch (self->client, path, NULL, &audit_list_record, &arena, &list, error);
        more = !rc && list.next > after;
        after = more ? list.next : after;
        for (size_t i = 0; more && !rc && i < list.entries.count; i++)
            rc = add_entry (self, copy, &list.entries.items[i], error);
        arena_reset (&arena);
    }
    return rc;
}

static int read_export (verification_t *self, const char *path, copy_t *copy, nexus_error_t *error)
{
    FILE *file = fopen (path, "r");
    char *line = NULL;
    size_t room = 0, number = 0;
    int rc = file ? 0 : nexus_error_set (error, NEXUS_IO, "%s: %s", path, strerror (errno));
    while (!rc && getline (&line, &room, file) > 0) {
        arena_t arena;
        audit_entry_t entry;
        record_faults_t faults = {.count = 0};
        json_t *json = json_loads (line, 0, NULL);
        number++;
        arena_init (&arena, 1 << 20, NULL, 0);
        if (!json || record_from_json (&audit_entry_record, json, 0, &arena, &entry, &faults))
            rc = nexus_error_set (error, NEXUS_INVALID, "%s:%zu: this is not an entry of the audit",
                                  path, number);
        else
            rc = add_entry (self, copy, &entry, error);
        json_decref (json);
        arena_reset (&arena);
    }
    free (line);
    if (file)
        fclose (file);
    return rc;
}

static void free_copy (copy_t *copy)
{
    array_free (&copy->leaves);
    free (copy->agrees);
}

/*  ---- checkpoints ------------------------------------------------------------------------ */

static int add_noted (verification_t *self, const char *text, nexus_error_t *error)
{
    char *end;
    audit_checkpoint_t *noted = &self->checkpoints[self->count];
    *noted = (audit_checkpoint_t){.node = "checkpoint", .name = "", .answers = true, .fault = ""};
    noted->restored = self->checkpoints[0].restored; /* a restore does not exempt this checkpoint */
    noted->size = strtoull (text, &end, 10);
    if (!noted->size || *end != ':' || key_from_hex (&noted->root, end + 1))
        return nexus_error_set (
            error, NEXUS_INVALID,
            "--checkpoint: expected SIZE:ROOT, as nexus audit verify prints it");
    self->count++;
    return 0;
}

static int read_checkpoints (verification_t *self, const char *noted, nexus_error_t *error)
{
    audit_checkpoints_t list;
    if (client_fetch (self->client, "/api/v1/audit/checkpoints", NULL, &audit_checkpoints_record,
                      &self->arena, &list, error))
        return -1;
    self->checkpoints =
        arena_alloc (&self->arena, (list.checkpoints.count + 1) * sizeof (audit_checkpoint_t));
    if (!self->checkpoints)
        return nexus_error_set (error, NEXUS_EXHAUSTED, "out of memory");
    memcpy (self->checkpoints, list.checkpoints.items,
            list.checkpoints.count * sizeof (audit_checkpoint_t));
    self->count = list.checkpoints.count;
    return noted ? add_noted (self, noted, error) : 0;
}

static size_t count_agreeing (const verification_t *self, const copy_t *copy)
{
    size_t count = 0;
    for (size_t i = 0; i < self->count; i++)
        count += copy->agrees && copy->agrees[i];
    return count;
}

/*  Returns whether a node has said what it knows of today's audit. For some seconds after the
    masters were restored from a backup, a worker still knows the audit from before. */
static bool is_current (const verification_t *self, const audit_checkpoint_t *checkpoint)
{
    return checkpoint->answers && checkpoint->restored >= self->checkpoints[0].restored;
}

/*  Returns what is wrong with a checkpoint; NULL: nothing. */
static const char *judge_checkpoint (verification_t *self, size_t i, const copy_t *copy)
{
    const audit_checkpoint_t *checkpoint = &self->checkpoints[i];
    bool master = strcmp (checkpoint->node, "master") == 0;
    if (!is_current (self, checkpoint) || !checkpoint->size || checkpoint->size < copy->first - 1)
        return NULL;
    if (*checkpoint->fault)
        return checkpoint->fault;
    if (copy->agrees[i])
        return NULL;
    if (master)
        return "its hashes do not belong to the entries";
    return arena_printf (&self->arena,
                         "knows other entries: some of the first %" PRIu64
                         " were changed or removed on the masters",
                         checkpoint->size);
}

/*  Returns the first entry that two masters have differently; 0: none. */
static uint64_t find_difference (const copy_t *a, const copy_t *b)
{
    uint64_t first = a->first > b->first ? a->first : b->first;
    uint64_t end = a->tree.size < b->tree.size ? a->tree.size : b->tree.size;
    for (uint64_t number = first; number <= end; number++)
        if (!record_key_equal (&a->leaves.items[number - a->first],
                               &b->leaves.items[number - b->first]))
            return number;
    return a->missing && a->missing <= b->tree.size ? a->missing : 0;
}

/*  ---- the whole --------------------------------------------------------------------------- */

static const char *judge (verification_t *self, size_t i, const copy_t *copies,
                          const copy_t *reference)
{
    const copy_t *copy = &copies[i];
    uint64_t changed = copy->agrees ? find_difference (copy, reference) : 0;
    if (changed)
        return arena_printf (&self->arena, "entry %" PRIu64 " was changed or removed", changed);
    return judge_checkpoint (self, i, reference);
}

static int show_results (verification_t *self, const copy_t *copies)
{
    const copy_t *reference = &copies[0];
    size_t wrong = 0;
    for (size_t i = 1; i < self->count; i++)
        if (count_agreeing (self, &copies[i]) > count_agreeing (self, reference))
            reference = &copies[i];
    table_t *table = table_new ("");
    table_headers (table, "node,>entries,result");
    for (size_t i = 0; i < self->count; i++) {
        const audit_checkpoint_t *checkpoint = &self->checkpoints[i];
        const char *problem = judge (self, i, copies, reference);
        wrong += problem != NULL;
        table_cell (table, "%s %s", checkpoint->node, checkpoint->name);
        table_cell (table, "%" PRIu64, checkpoint->size);
        table_cell (table, "%s",
                    problem                ? problem
                    : !checkpoint->answers ? "does not answer"
                    : !checkpoint->size    ? "knows no entries yet"
                    : reference->agrees[i] ? "agrees"
                                           : "too old to compare");
    }
    table_show (&table, 0);
    char root[65];
    record_key_t hash = merkle_root (&reference->tree);
    key_to_hex (&hash, root);
    if (wrong) {
        fflush (stdout);
        fprintf (stderr, "nexus: the audit was changed\n");
        return EX_DATAERR;
    }
    printf ("The audit is unchanged. Checkpoint: %" PRIu64 ":%s\n", reference->tree.size, root);
    return 0;
}

static int verify_masters (verification_t *self, nexus_error_t *error)
{
    int rc = 0;
    copy_t *copies = memory_new ((self->count + 1) * sizeof (*copies));
    for (size_t i = 0; i < self->count && !rc; i++) {
        const audit_checkpoint_t *checkpoint = &self->checkpoints[i];
        if (strcmp (checkpoint->node, "master") != 0 || !checkpoint->answers)
            continue;
        copies[i].agrees = memory_new (self->count * sizeof (bool));
        copies[i].first = 1;
        rc = read_master (self, checkpoint->name, &copies[i], error);
    }
    int code = rc ? command_fail (error) : show_results (self, copies);
    for (size_t i = 0; i < self->count; i++)
        free_copy (&copies[i]);
    free (copies);
    return code;
}

/*  Returns whether a checkpoint continues the file. *checked becomes the last entry of the file
    that this proves: the masters may have deleted entries that a proof for the last ones needs. */
static bool continues (verification_t *self, const copy_t *copy, const audit_checkpoint_t *later,
                       uint64_t *checked)
{
    audit_proof_t proof;
    merkle_t tree = copy->tree;
    if (fetch_proof (self, tree.size, later->size, &proof, NULL) || !audit_follow (&tree, &proof) ||
        !record_key_equal (&proof.root, &later->root))
        return false;
    if (proof.known < *checked)
        *checked = proof.known;
    return true;
}

static int verify_file (verification_t *self, const char *path, nexus_error_t *error)
{
    copy_t copy = {.first = 1, .agrees = memory_new (self->count * sizeof (bool))};
    size_t agreeing = 0, differing = 0;
    int rc = read_export (self, path, &copy, error);
    uint64_t checked = copy.tree.size;
    for (size_t i = 0; i < self->count && !rc; i++) {
        const audit_checkpoint_t *checkpoint = &self->checkpoints[i];
        if (!is_current (self, checkpoint) || checkpoint->size < copy.first)
            continue;
        bool agrees = checkpoint->size > copy.tree.size
                          ? continues (self, &copy, checkpoint, &checked)
                          : copy.agrees[i];
        agreeing += agrees;
        differing += !agrees;
    }
    if (!rc && copy.missing)
        rc = nexus_error_set (error, NEXUS_CORRUPT, "%s: entry %" PRIu64 " is missing", path,
                              copy.missing);
    else if (!rc && (differing || !agreeing))
        rc =
            nexus_error_set (error, NEXUS_CORRUPT,
                             "%s does not agree with the audit that %zu of %zu nodes know: entries "
                             "were changed",
                             path, differing, agreeing + differing);
    if (!rc)
        printf ("The entries %" PRIu64 " to %" PRIu64
                " agree with the audit that %zu nodes know.\n",
                copy.first, checked, agreeing);
    if (!rc && checked < copy.tree.size)
        printf ("The last %" PRIu64
                " entries cannot be checked: the masters do not keep those after them "
                "any more.\n",
                copy.tree.size - checked);
    free_copy (&copy);
    return rc ? command_fail_input (error) : 0;
}

static int run_verify (options_t *options)
{
    nexus_error_t error;
    const char *file = options_text (options, "file");
    verification_t self = {.client = client_new (options, &error)};
    arena_init (&self.arena, 64 << 20, NULL, 0);
    int code;
    if (!self.client || read_checkpoints (&self, options_text (options, "checkpoint"), &error))
        code = command_fail (&error);
    else
        code = file ? verify_file (&self, file, &error) : verify_masters (&self, &error);
    client_destroy (&self.client);
    arena_reset (&self.arena);
    return code;
}

const command_t command_audit_verify = {
    .name = "audit verify",
    .summary = "Check that the audit was not changed",
    .details =
        "Reads the entries of each master, and compares them with each other and with what the\n"
        "workers remember of them. Names the first entry that was changed. The exit code is then\n"
        "65. Prints a checkpoint: if you keep it, a later check with --checkpoint proves that no\n"
        "entry before it was changed, even if all machines are under the control of an attacker.",
    .example = "nexus audit verify\n"
               "nexus audit verify --file audit.jsonl",
    .options = verify_options,
    .run = run_verify,
};
