/*  last_processes - remembers the last active process of each master: see the header */
#include "transport/last_processes.h"

#include "runtime/memory.h"
#include "transport/record_file.h"

#include <stdlib.h>
#include <string.h>

enum {
    ENTRIES_MAX = 256,
    LOGS_MAX = 2 /* for each key, so that one master cannot replace the entries of others */
};

/* clang-format off */
#define PROCESS_ENTRY(F)                                                                           \
    F (KEY,  node,        _, .flags = RECORD_REQUIRED, .doc = "The master's public key.")          \
    F (UINT, log,         _, .doc = "Its Raft log's incarnation.")                                 \
    F (UINT, service,     _, .doc = "The service number of the process that took part last.")      \
    F (UINT, incarnation, _, .doc = "Drawn when that process started.")
RECORD_DECLARE (process_entry, PROCESS_ENTRY)
#define RECORD_SELF process_entry_t
RECORD_DEFINE (process_entry, 0, 0, "A process that took part.", PROCESS_ENTRY)
#undef RECORD_SELF

#define PROCESSES_FILE(F)                                                                          \
    F (UINT,    superseded, _, .doc = "The own Raft log's incarnation, if another process took this master's place.") \
    F (RECORDS, processes,  process_entry, .max = 256, .doc = "The last one for each key and log, the newest last.")
RECORD_DECLARE (processes_file, PROCESSES_FILE)
#define RECORD_SELF processes_file_t
RECORD_DEFINE (processes_file, 0, 0, "The processes that took part last.", PROCESSES_FILE)
#undef RECORD_SELF
/* clang-format on */

struct last_processes {
    char *path;
    record_key_t own;
    uint64_t log;
    uint64_t superseded;
    process_entry_t entries[ENTRIES_MAX];
    size_t count;
    bool unsaved; /* the last write to the file failed */
};

static int superseded (const last_processes_t *self, nexus_error_t *error)
{
    return nexus_error_set (
        error, NEXUS_DUPLICATE,
        "%.100s: another process with this key replaced this master while it was not connected, so "
        "this directory lacks entries that the other process acknowledged. Remove the master "
        "(nexus master remove), empty its directory except node.key, api-* and its configuration, "
        "start it with `join: true`, "
        "and add it again (docs/operate/masters.md, \"Copied machines\")",
        self->path);
}

static int load (last_processes_t *self, nexus_error_t *error)
{
    arena_t arena;
    processes_file_t file;
    nexus_error_t reason;
    arena_init (&arena, 0, NULL, 0);
    int rc = record_file_load (&processes_file_record, self->path, &arena, &file, &reason);
    if (rc == 0) {
        self->superseded = file.superseded;
        self->count = file.processes.count;
        if (self->count)
            memcpy (self->entries, file.processes.items, self->count * sizeof self->entries[0]);
    } else if (reason.code == NEXUS_NOT_FOUND)
        rc = 0;
    else
        *error = reason;
    arena_reset (&arena);
    return rc;
}

last_processes_t *last_processes_open (const char *path, const record_key_t *own, uint64_t log,
                                       nexus_error_t *error)
{
    last_processes_t *self = memory_new (sizeof *self);
    self->path = memory_copy_text (path);
    self->own = *own;
    self->log = log;
    if (load (self, error) || (self->superseded == log && log && superseded (self, error)))
        last_processes_close (&self);
    return self;
}

void last_processes_close (last_processes_t **self_p)
{
    if (*self_p)
        free ((*self_p)->path);
    free (*self_p);
    *self_p = NULL;
}

static bool is_of (const process_entry_t *entry, const record_key_t *node)
{
    return record_key_equal (&entry->node, node);
}

claim_mark_t last_processes_find (const last_processes_t *self, const record_key_t *node,
                                  uint64_t log)
{
    for (size_t i = 0; i < self->count; i++) {
        const process_entry_t *entry = &self->entries[i];
        if (entry->log == log && is_of (entry, node))
            return (claim_mark_t){log, entry->service, entry->incarnation};
    }
    return (claim_mark_t){.log = log};
}

claim_mark_t last_processes_own (const last_processes_t *self)
{
    return last_processes_find (self, &self->own, self->log);
}

uint64_t last_processes_highest (const last_processes_t *self, const record_key_t *node)
{
    uint64_t highest = 0;
    for (size_t i = 0; i < self->count; i++)
        if (is_of (&self->entries[i], node) && self->entries[i].service > highest)
            highest = self->entries[i].service;
    return highest;
}

static int save (last_processes_t *self, nexus_error_t *error)
{
    processes_file_t file = {.superseded = self->superseded,
                             .processes = {(process_entry_t *)self->entries, self->count}};
    int rc = record_file_save (&processes_file_record, self->path, &file, error);
    self->unsaved = rc != 0;
    return rc;
}

/*  Returns the entry to replace: the one of the same key and log; else the oldest of the key if
    it has too many; else the oldest of all if the table is full. Returns count if none must go. */
static size_t replaced_by (const last_processes_t *self, const record_key_t *node, uint64_t log)
{
    size_t logs = 0, oldest = self->count;
    for (size_t i = self->count; i-- > 0;)
        if (is_of (&self->entries[i], node)) {
            if (self->entries[i].log == log)
                return i;
            oldest = i;
            logs++;
        }
    return logs >= LOGS_MAX ? oldest : self->count == ENTRIES_MAX ? 0 : self->count;
}

int last_processes_note (last_processes_t *self, const record_key_t *node, const claim_mark_t *mark,
                         nexus_error_t *error)
{
    claim_mark_t last = last_processes_find (self, node, mark->log);
    if (!self->unsaved && last.service == mark->service && last.incarnation == mark->incarnation)
        return 0;
    size_t at = replaced_by (self, node, mark->log);
    if (at < self->count) {
        self->count--;
        memmove (&self->entries[at], &self->entries[at + 1],
                 (self->count - at) * sizeof self->entries[0]);
    }
    self->entries[self->count++] =
        (process_entry_t){*node, mark->log, mark->service, mark->incarnation};
    return save (self, error);
}

int last_processes_note_own (last_processes_t *self, const claim_mark_t *mark, nexus_error_t *error)
{
    return last_processes_note (self, &self->own, mark, error);
}

void last_processes_give_up (last_processes_t *self, nexus_error_t *error)
{
    self->superseded = self->log;
    if (save (self, error) == 0)
        superseded (self, error);
}
