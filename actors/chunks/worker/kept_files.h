/*  kept_files - remembers the outputs that the masters don't have, and serves their chunks

        DIR/kept/JOB.RANK     the outputs that stay on this worker (actors/protocol/messages/kept.h)
        DIR/sending/JOB.RANK  exists while the outputs are being sent

    The files themselves stay in the working directory. Only chunks that the list names are served,
    no link is followed, and each chunk is compared with its name first.

    The second entry is a symbolic link, because that needs no space on a full disk. Its text is the
    attempt, and the ID of this boot until the outputs are on disk. So a worker that restarts knows
    whether a power failure may have damaged them.
*/
#pragma once

#include "actors/protocol/messages/kept.h"
#include "storage/boot_id.h"

/* clang-format off */
#define KEPT_LIST(F) \
    F (INT, until_ms, _, .unit = "ms since 1970", .doc = "The directory is not deleted before.") \
    F (RECORDS, entries, bundle_file, .max = 4194304, .doc = "The entries of the bundle.") \
    F (RECORDS, list, kept_chunk, .max = 4096, .doc = "The chunks of the bundle's encoding.")
RECORD_DECLARE (kept_list, KEPT_LIST)
/* clang-format on */

typedef struct kept_run kept_run_t;

typedef struct {
    int kept, sending; /* the two folders */
    const char *tasks; /* path of the working directories; borrowed */
    ARRAY (kept_run_t *)
    runs; /* lists that were read lately, or can't be written yet; oldest first */
    char boot_id[BOOT_ID_MAX];
} kept_files_t;

/*  In all functions, name is JOB.RANK. */

int kept_files_open (kept_files_t *self, const char *dir, const char *tasks, nexus_error_t *error);
void kept_files_close (kept_files_t *self);

/*  Remembers these entries in place of earlier ones, and returns the name of their bundle. If the
    disk is full, they stay in memory until kept_files_tidy can write them. */
int kept_files_store (kept_files_t *self, const char *name, bundle_entries_t *entries,
                      int64_t until_ms, record_key_t *ret_bundle, nexus_error_t *error);
void kept_files_forget (kept_files_t *self, const char *name);
/*  Reads a chunk into room, which has CHUNK_BYTES_MAX bytes. Returns its size, or -1 with
    NEXUS_NOT_FOUND. */
int64_t kept_files_read (kept_files_t *self, const char *name, const record_key_t *chunk,
                         uint8_t *room, nexus_error_t *error);

/*  Notes that the outputs of this attempt are being sent, and whether they are on disk. */
void kept_files_begin_sending (const kept_files_t *self, const char *name, uint64_t attempt,
                               bool flushed);
void kept_files_end_sending (const kept_files_t *self, const char *name);
/*  Returns true if the outputs of this attempt were being sent, and no power failure can have
    damaged them since. */
bool kept_files_can_resume (const kept_files_t *self, const char *name, uint64_t attempt);

/*  Returns true if the working directory has outputs that must stay at this time. Those that were
    being sent stay for keep_ms. */
bool kept_files_need (kept_files_t *self, const char *name, int64_t now_ms, int64_t keep_ms);
/*  Forgets the directories that are gone, and writes the lists that are only in memory. */
void kept_files_tidy (kept_files_t *self);
