/*  checkpoint - saves and loads the state of a rank, completely or not at all

    A job's checkpoint directory holds one file for each rank and step:

        DIR/RANK-STEP.checkpoint        (STEP with 20 digits)

    A file is a header of 192 bytes, then the content: bytes that only the program interprets,
    usually float32. A file is written under a temporary name, flushed, and then renamed, so a
    file with the final name is complete. The header contains a BLAKE2b hash of the content,
    which is verified when the file is opened. docs/internals/disk-format.md describes the layout and the
    reasons.

    Data is written and read in pieces, so a checkpoint can be larger than the memory. An object
    belongs to one thread at a time. Several ranks can share a directory; each rank has one
    writer at a time.
*/
#pragma once

#include "runtime/arena.h"
#include "runtime/error.h"

#include <stdbool.h>
#include <stdint.h>

enum { CHECKPOINT_HEADER = 192 };

typedef struct {
    char job[64];
    uint64_t rank;
    uint64_t step;
    uint64_t size;    /* of the content, in bytes */
    uint8_t hash[32]; /* BLAKE2b of the content */
} checkpoint_t;

/*  Returns true if a file name is that of a checkpoint of any rank; with partial: of one that is being
    written. */
bool checkpoint_is_name (const char *name, bool partial);

/*  ---- saving ------------------------------------------------------------ */

typedef struct checkpoint_writer checkpoint_writer_t;

/*  Starts a checkpoint. Creates dir and the folder above it. job: 1 to 63 bytes. Returns NULL on
    error. */
checkpoint_writer_t *checkpoint_create (const char *dir, const char *job, uint64_t rank,
                                        uint64_t step, nexus_error_t *error);
int checkpoint_write (checkpoint_writer_t *self, const void *data, size_t size,
                      nexus_error_t *error);
/*  Finishes the checkpoint and frees the writer. Returns 0 when the checkpoint is on disk; it
    replaces an older one of the same step. Returns -1 if it may not be on disk. */
int checkpoint_commit (checkpoint_writer_t **self_p, nexus_error_t *error);
/*  Discards the checkpoint and frees the writer. Accepts NULL. */
void checkpoint_cancel (checkpoint_writer_t **self_p);

/*  Creates, writes and commits a checkpoint. */
int checkpoint_save (const char *dir, const char *job, uint64_t rank, uint64_t step,
                     const void *data, size_t size, nexus_error_t *error);

/*  ---- loading ----------------------------------------------------------- */

typedef struct checkpoint_reader checkpoint_reader_t;

/*  Opens a checkpoint and reads all of it once to verify it. Returns NULL on error:
    NEXUS_NOT_FOUND, or NEXUS_CORRUPT if the file differs from what was saved. */
checkpoint_reader_t *checkpoint_open (const char *dir, const char *job, uint64_t rank,
                                      uint64_t step, nexus_error_t *error);
/*  Opens the newest intact checkpoint of a rank. Skips damaged ones. */
checkpoint_reader_t *checkpoint_open_newest (const char *dir, const char *job, uint64_t rank,
                                             nexus_error_t *error);
const checkpoint_t *checkpoint_info (const checkpoint_reader_t *self);
/*  Reads the next bytes, at most max. Returns their number, 0 at the end, -1 on error. */
int64_t checkpoint_read (checkpoint_reader_t *self, void *out, size_t max, nexus_error_t *error);
void checkpoint_close (checkpoint_reader_t **self_p);

/*  ---- listing and deleting ----------------------------------------------- */

/*  Lists the steps of a rank's checkpoints, ascending, including damaged ones. Returns their
    number (0 if the directory does not exist), or -1. *ret_steps is allocated in the arena. */
int64_t checkpoint_list (const char *dir, uint64_t rank, arena_t *arena, uint64_t **ret_steps,
                         nexus_error_t *error);

/*  Deletes all checkpoints of a rank except the newest `keep` (at least one), and the partial
    files of writers that crashed. Call it only while no writer of that rank is active. Returns
    the number of deleted checkpoints, or -1. */
int64_t checkpoint_prune (const char *dir, uint64_t rank, size_t keep, nexus_error_t *error);

/*  Deletes all checkpoints of a rank, as checkpoint_prune does. */
int checkpoint_delete (const char *dir, uint64_t rank, nexus_error_t *error);

/*  ---- the header -------------------------------------------------------- */

void checkpoint_header_encode (const checkpoint_t *info, uint8_t out[CHECKPOINT_HEADER]);
/*  Returns -1 with NEXUS_CORRUPT if bytes is not a valid checkpoint header. */
int checkpoint_header_decode (const uint8_t bytes[CHECKPOINT_HEADER], checkpoint_t *ret_info,
                              nexus_error_t *error);
