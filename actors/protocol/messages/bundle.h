/*  bundle - the files that travel with a job

    Files are cut into chunks of 256 KiB. The name of a chunk is its BLAKE2b-256
    (storage/chunk_name.h). A bundle is a list of files with the names of their chunks. The masters
    store the chunks outside the Raft log; the ledger contains only the names of bundles.

    The encoded bundle consists of chunks itself. The bundle's name is the name of its first chunk:

    - Up to 256 KiB, the chunk is the complete list.
    - A longer list is cut into chunks like a file. The first chunk is then a bundle without files,
      whose parts are the names of these chunks.

    To send files: read them in pieces of CHUNK_BYTES_MAX, name the pieces, fill a bundle_t, and
    call bundle_encode, which returns the chunks of the list. To read a bundle: get the chunk with
    its name, call bundle_decode, and if the result has parts, join them and call bundle_decode
    again.

    Ids of messages: 150-160.
*/
#pragma once

#include "actors/protocol/messages/job.h"
#include "actors/protocol/messages/model.h"
#include "runtime/array.h"
#include "runtime/message.h"
#include "storage/chunk_name.h"

/* clang-format off */

enum {
    BUNDLE_FILES_MAX = 1000000,
    BUNDLE_LIST_BYTES_MAX = 128 << 20, /* encoded */
    BUNDLE_CHUNKS_MAX = 2097152, /* of BUNDLE_BYTES_MAX */
    BUNDLE_PATH_MAX = 1024,
    FIND_NAMES_MAX = 8192 /* that one file_chunks_find should name: the master looks at each */
};
/*  The size of all files of a bundle. The names of their chunks fill half of the longest list. */
#define BUNDLE_BYTES_MAX ((uint64_t)BUNDLE_CHUNKS_MAX * CHUNK_BYTES_MAX)

/*  What an entry of a bundle is. All but the first three are notes about a path. */
#define BUNDLE_KINDS(E) \
    E (BUNDLE_REGULAR, "file") \
    E (BUNDLE_FOLDER, "folder") \
    E (BUNDLE_LINK, "link") \
    E (BUNDLE_LEFT_OUT, "left_out")     /* it exists, but does not travel */ \
    E (BUNDLE_INCOMPLETE, "incomplete") /* a checkpoint that the rank has begun to write */ \
    E (BUNDLE_NEEDED, "needed")         /* its checkpoint is not whole without it */ \
    E (BUNDLE_DELETED, "deleted")       /* the rank has written this file, and deleted it by mtime_ms */ \
    E (BUNDLE_REMOVED, "removed")       /* the same for a folder, or a file of another rank */ \
    E (BUNDLE_REPLACED, "replaced")     /* the rank has overwritten this checkpoint, which was of mtime_ms */
RECORD_ENUM (bundle_kind, BUNDLE_KINDS)

#define BUNDLE_FILE(F) \
    F (STRING, path, _, .min = 1, .max = 1024, .flags = RECORD_COLUMN, .doc = "Relative path, with / between names; never . or .. as a name.") \
    F (UINT, mode, _, .def = "420", .max = 511, .doc = "Permissions, as chmod takes them (420 is 0644).") \
    F (UINT, size, _, .flags = RECORD_COLUMN, .unit = "bytes", .doc = "Size of the file.") \
    F (INT, mtime_ms, _, .unit = "ms since 1970", .doc = "When its content was last changed; 0: unknown.") \
    F (BYTES, chunks, _, .max = 67108864, .doc = "The names of its chunks in order, 32 bytes each.") \
    F (ENUM, kind, bundle_kind, .since = 2, .doc = "What it is. Only a file has a size and chunks.") \
    F (STRING, text, _, .since = 2, .max = 1024, .doc = "Of a link: its target, which is inside the bundle's folder. Of what is left out: why.") \
    F (UINT, age, _, .since = 3, .doc = "Of an output that its run has only found: how many attempts earlier it was written. The files of the job precede attempt 0.")
RECORD_DECLARE (bundle_file, BUNDLE_FILE)

#define BUNDLE(F) \
    F (RECORDS, files, bundle_file, .max = 1000000, .doc = "The files, in the order of their paths (by bytes).") \
    F (BYTES, parts, _, .max = 16384, .doc = "Instead of files, if the list is longer than a chunk: the names of the list's chunks.") \
    F (RECORDS, others, bundle_file, .since = 2, .max = 1000000, .doc = "Folders and links, in the order of their paths. A folder that is not listed exists because of its content.") \
    F (RECORDS, notes, bundle_file, .since = 2, .max = 1000000, .doc = "What was left out or deleted.") \
    F (UINT, ended, _, .since = 2, .max = 1, .doc = "Of checkpoints, 1: the rank had ended, so it has written nothing else. A number, because older Python clients read no booleans.")
RECORD_DECLARE (bundle, BUNDLE)

/* clang-format on */

/*  Entries of any kind in one list. */
typedef ARRAY (bundle_file_t) bundle_entries_t;

/*  Returns true for a file, a folder and a link; false for a note. */
static inline bool bundle_is_content (const bundle_file_t *entry)
{
    return entry->kind <= BUNDLE_LINK;
}

/*  Appends all entries of a bundle. */
void bundle_list (const bundle_t *bundle, bundle_entries_t *entries);
/*  Sorts entries by path, and those of one path by kind. */
void bundle_entries_sort (bundle_entries_t *entries);
/*  Returns the first of sorted entries whose path is the first size bytes of path, or NULL. */
const bundle_file_t *bundle_find (const bundle_file_t *entries, size_t count, const char *path,
                                  size_t size);
/*  Returns true if the sorted entries have a file or link in place of a folder of this path. */
bool bundle_is_below_file (const bundle_entries_t *entries, const char *path);
/*  Sorts the entries, and returns their bundle. Its lists are in the arena. */
bundle_t bundle_of_entries (bundle_entries_t *entries, arena_t *arena);

/*  Returns true if a link at this path cannot lead out of the bundle's folder, also through other
    such links: the target is relative, and has ".." only at its start, once for each folder of the
    path at most. */
bool bundle_link_is_inside (const char *path, const char *target);
/*  Reads the link `name` in the open folder dir, which has this path in a bundle. root is the real
    path of the bundle's folder: an absolute target below it becomes relative. Returns the target, or
    NULL if it can't be read or is not inside. */
const char *bundle_read_link (int dir, const char *name, const char *path, const char *root,
                              arena_t *arena);

/*  Checks a path of a bundle: relative, at most BUNDLE_PATH_MAX bytes of text, without empty names,
    "." and "..". Returns -1 with an error that contains the path. */
int bundle_path_check (const char *path, nexus_error_t *error);

/*  Checks a list of files: paths, order, no path twice, no file or link that is also a folder, no link
    that leads out, and as many chunks as each size needs. *ret_bytes gets the size of all files; it may be NULL. */
int bundle_check (const bundle_t *bundle, uint64_t *ret_bytes, nexus_error_t *error);

/*  Returns how many chunks a file has, the name of one of them, and its size. */
size_t bundle_file_chunks (const bundle_file_t *file);
const record_key_t *bundle_file_chunk (const bundle_file_t *file, size_t index);
size_t bundle_file_chunk_size (const bundle_file_t *file, size_t index);

/*  Gets a chunk that must be stored. Returns -1 with an error. */
typedef int bundle_chunk_fn (void *self, const record_key_t *name, const void *data, size_t size,
                             nexus_error_t *error);

/*  Encodes a sorted bundle, and passes each chunk of the encoding to put, the first one last.
    *ret_name gets the bundle's name. The bundle is checked first. */
int bundle_encode (const bundle_t *bundle, bundle_chunk_fn *put, void *self, record_key_t *ret_name,
                   nexus_error_t *error);

/*  Decodes and checks untrusted bytes: a bundle's first chunk, or all of its parts joined (then
    with joined = true, and the result has no parts). The result belongs to the arena. */
int bundle_decode (const void *data, size_t size, bool joined, arena_t *arena, bundle_t *ret_bundle,
                   nexus_error_t *error);
/*  Does the same, but the names of chunks point into data, which must outlive them. */
int bundle_decode_in_place (const void *data, size_t size, bool joined, arena_t *arena,
                            bundle_t *ret_bundle, nexus_error_t *error);

/*  ---- messages to "chunks" and "checkpoints" on a master ------------------------------------ */

/* clang-format off */

/*  Reads a chunk. The reply is a file_chunk, delayed so that files do not exceed their bandwidth,
    or a failure. NEXUS_NOT_FOUND: no master that was reached has the chunk. */
#define FILE_CHUNK_GET(F) \
    F (KEY, name, _, .doc = "The chunk's name.") \
    F (BOOL, local, _, .doc = "Don't ask the other masters: a master asks.") \
    F (BOOL, unchecked, _, .since = 2, .doc = "The master need not compare the bytes with the name: the sender does, and asks again if they differ.")
RECORD_DECLARE (file_chunk_get, FILE_CHUNK_GET)

#define FILE_CHUNK(F) \
    F (BYTES, data, _, .max = 262144, .doc = "The chunk.")
RECORD_DECLARE (file_chunk, FILE_CHUNK)

/*  Stores a chunk. The reply is done when a majority of the masters has it on disk. */
#define FILE_CHUNK_PUT(F) \
    F (BYTES, data, _, .min = 1, .max = 262144, .doc = "The chunk.") \
    F (BOOL, local, _, .doc = "Only on this master: a master asks, which counts the copies.") \
    F (KEY, worker, _, .doc = "With local: the worker that has sent the chunk. Zero: a user.") \
    F (KEY, name, _, .since = 2, .doc = "The chunk's name, if an actor of the same master has checked it. Ignored from other nodes.") \
    F (UINT, total, _, .since = 4, .unit = "bytes", .doc = "Size of the files that the worker sends with it; 0: unknown. No model gives way to what can never fit.") \
    F (UINT, left, _, .since = 4, .unit = "bytes", .doc = "About how much of that is still to come.") \
    F (BOOL, is_padded, _, .since = 6, .doc = "The chunk has 256 KiB: zeros follow the data.")
RECORD_DECLARE (file_chunk_put, FILE_CHUNK_PUT)

/*  Asks which of these chunks must be sent. The reply is a file_chunks with their names. The other
    ones are kept for a day from now, so that a job can be submitted. */
#define FILE_CHUNKS_FIND(F) \
    F (BYTES, names, _, .max = 1048576, .doc = "Names of chunks, 32 bytes each.") \
    F (BOOL, local, _, .doc = "Only on this master: a master asks.") \
    F (KEY, bundle, _, .since = 2, .doc = "With local: the bundle of these chunks, which the ledger is about to list; zero: none.") \
    F (BOOL, refused, _, .since = 2, .doc = "With local: an upload was refused for lack of space, so what it has stored may be deleted.")
RECORD_DECLARE (file_chunks_find, FILE_CHUNKS_FIND)

#define FILE_CHUNKS(F) \
    F (BYTES, names, _, .max = 1048576, .doc = "Names of the chunks that are missing, 32 bytes each, in the order of the question.") \
    F (UINT, job_bytes, _, .unit = "bytes", .doc = "Limit for the files that travel with one job.") \
    F (INT, room, _, .since = 2, .def = "-1", .unit = "bytes", .doc = "What this master can hold of the files of one run at most, including chunks that it has already. A put may still be refused. -1: it does not tell.") \
    F (UINT, ahead, _, .since = 2, .doc = "Unused.") \
    F (BOOL, pads, _, .since = 6, .doc = "This master knows is_padded of a file_chunk_put.")
RECORD_DECLARE (file_chunks, FILE_CHUNKS)

/*  Checks that the masters have all files of a bundle, and that a job may have as many. A request
    to "chunks" on the same master. The reply is done or a failure. */
#define BUNDLE_CHECK(F) \
    F (KEY, bundle, _, .doc = "The bundle's name.") \
    F (STRING, part, _, .since = 4, .max = 63, .doc = "To \"checkpoints\": only this part of a copy (model.h).")
RECORD_DECLARE (bundle_check, BUNDLE_CHECK)

/*  Records in the ledger which bundle has the outputs of a run. A request of the run's worker to
    "chunks" on any master. The reply is done or a failure. */
#define RUN_FILES(F) \
    F (STRING, job_id, _, .max = 63, .doc = "The run's job.") \
    F (UINT, rank, _, .max = 4095, .doc = "The run's rank.") \
    F (UINT, attempt, _, .doc = "The run's attempt.") \
    F (KEY, bundle, _, .doc = "The bundle's name.") \
    F (BOOL, checkpoint, _, .since = 1, .doc = "It has the newest checkpoint of the rank, not outputs. To \"checkpoints\".") \
    F (UINT, bytes, _, .since = 1, .unit = "bytes", .doc = "With checkpoint: size of the files.") \
    F (INT, saved_ms, _, .since = 1, .unit = "ms since 1970", .doc = "With checkpoint: when the newest file was written.") \
    F (STRING, left_out, _, .since = 2, .max = 200, .doc = "With checkpoint: what is not copied, and why.") \
    F (RECORD, kept, kept_outputs, .since = 2, .doc = "The outputs that stay on the worker. With them, bundle may be zero.") \
    F (RECORD, model, saved_model, .since = 4, .doc = "With checkpoint: the new checkpoint of the training in the bundle, if it has a path. Without a kind, that has no index.") \
    F (UINT, answers, _, .since = 4, .doc = "The model was saved after the request with this number; 0: after none.") \
    F (UINT, unused_age, _, .since = 4, .doc = "With checkpoint: the job no longer needs its former copies of this age or older; 0: unknown.")
RECORD_DECLARE (run_files, RUN_FILES)

/*  ---- messages to "task_files" on the same worker -------------------------------------------- */

/*  The checkpoints that one rank has written, as the masters have them. */
#define RANK_COPY(F) \
    F (UINT, rank, _, .max = 4095, .doc = "The rank.") \
    F (KEY, bundle, _, .doc = "The bundle's name.") \
    F (UINT, age, _, .since = 4, .doc = "As of a former_copy; 0: it is of this job.") \
    F (STRING, part, _, .since = 4, .max = 63, .doc = "Only this part of it counts (model.h); empty: all.")
RECORD_DECLARE (rank_copy, RANK_COPY)

/*  Asks for the checkpoints of all ranks of a job. A request of the worker of a rank to "checkpoints"
    on any master. The reply is a rank_copies with all that was recorded before, or a failure. */
#define RANK_COPIES_GET(F) \
    F (STRING, job_id, _, .min = 1, .max = 63, .doc = "The job.") \
    F (UINT, rank, _, .max = 4095, .doc = "A rank that this worker runs.")
RECORD_DECLARE (rank_copies_get, RANK_COPIES_GET)

#define RANK_COPIES(F) F (RECORDS, copies, rank_copy, .max = 8192, .doc = "Of the ranks that have saved any.")
RECORD_DECLARE (rank_copies, RANK_COPIES)

/*  Prepares the working directory of a rank. A new one gets the files of the job; one that an earlier
    run has left keeps its own. Then the checkpoints of all ranks are merged into it. The reply is a
    bundle_unpacked, or a failure that says why not. */
#define BUNDLE_UNPACK(F) \
    F (KEY, bundle, _, .doc = "The bundle's name; zero: the job has no files.") \
    F (STRING, job_id, _, .min = 1, .max = 63, .doc = "The job.") \
    F (UINT, rank, _, .max = 4095, .doc = "The rank.") \
    F (KEY, checkpoint, _, .since = 1, .doc = "Not used.") \
    F (BOOL, replaces, _, .since = 1, .doc = "The checkpoint is newer than the directory, if that exists.") \
    F (RECORDS, copies, rank_copy, .since = 2, .max = 8192, .doc = "The checkpoints of the job's ranks.") \
    F (STRINGS, paths, _, .since = 2, .max = 64, .doc = "Where checkpoints are: see checkpoint.copy.") \
    F (BOOL, no_snapshots, _, .since = 2, .doc = "The files of nexus_checkpoint_save are no part of them.") \
    F (BOOL, together, _, .since = 2, .doc = "Other ranks start now, too, and must find the same checkpoints.") \
    F (UINT, attempt, _, .since = 2, .doc = "The attempt that starts.") \
    F (INT, submitted_ms, _, .since = 2, .unit = "ms since 1970", .doc = "Tells jobs with the same ID apart; 0: unknown.") \
    F (STRINGS, outputs, _, .since = 3, .max = 256, .doc = "The job's outputs: the worker notes which of them the attempt finds.") \
    F (UINT, keep, _, .since = 4, .doc = "checkpoint.keep, if former copies that are not needed may be dropped; else 0.") \
    F (STRING, script, _, .since = 6, .max = 4096, .doc = "The file that may name the job's packages; or empty.")
RECORD_DECLARE (bundle_unpack, BUNDLE_UNPACK)

#define BUNDLE_UNPACKED(F) \
    F (STRING, left_out, _, .max = 200, .doc = "The checkpoints that the rank does not get, and why.") \
    F (BOOL, script_has_block, _, .since = 6, .doc = "The script may name its packages.")
RECORD_DECLARE (bundle_unpacked, BUNDLE_UNPACKED)

/*  Sends files of a rank's own working directory to the masters as a bundle, and records the
    bundle's name in the ledger as the outputs of a run (task_run). The reply is a bundle_packed
    when both are durable. Files may grow meanwhile: as many bytes travel as there were at the
    start.

    With checkpoints, the files are the checkpoints that the rank has finished (choose_saves.h). If
    they are as the last time, nothing is sent. */
#define BUNDLE_PACK(F) \
    F (STRINGS, paths, _, .max = 256, .doc = "Files, folders or shell patterns (* ? []), relative to the directory. None: everything.") \
    F (STRING, job_id, _, .max = 63, .doc = "The run's job.") \
    F (UINT, rank, _, .max = 4095, .doc = "The run's rank.") \
    F (UINT, attempt, _, .doc = "The run's attempt.") \
    F (UINT, checkpoints, _, .since = 1, .doc = "How many checkpoints to send; 0: these are outputs.") \
    F (UINT, state, _, .since = 1, .doc = "Not used.") \
    F (BOOL, ended, _, .since = 1, .doc = "With checkpoints: the rank has ended, and writes no more.") \
    F (KEY, known, _, .since = 1, .doc = "With checkpoints: the bundle that the ledger had when the rank started. It is not recorded again.") \
    F (BOOL, no_snapshots, _, .since = 2, .doc = "With checkpoints: the files of nexus_checkpoint_save are no part of them.") \
    F (BOOL, announce, _, .since = 2, .doc = "With checkpoints: record a bundle even if it is empty. A drain waits only for ranks that have one.") \
    F (BOOL, resumes, _, .since = 2, .doc = "With outputs: this worker began to send them before its restart. NEXUS_CORRUPT: the files may be incomplete.") \
    F (BOOL, final, _, .since = 4, .doc = "With ended: the rank will not start again, so its newest model is copied however long that takes.") \
    F (BOOL, only_model, _, .since = 4, .doc = "With ended: nothing is copied unless there is a new model.") \
    F (UINT, model_wanted, _, .since = 4, .doc = "With checkpoints: the last request for a fresh model that the rank has got ...") \
    F (INT, wanted_ms, _, .since = 4, .unit = "ms since 1970", .doc = "... and when.") \
    F (BOOL, has_failed, _, .since = 5, .doc = "With ended: the rank starts again, unless its job is stopped first. So the newest model is copied if that is quick.") \
    F (BOOL, written, _, .since = 7, .doc = "The job names no outputs: send all that its program has written. paths are its checkpoints, which travel too.")
RECORD_DECLARE (bundle_pack, BUNDLE_PACK)

#define BUNDLE_PACKED(F) \
    F (KEY, bundle, _, .doc = "The bundle's name; zero: no file was found.") \
    F (UINT, files, _, .doc = "Number of files.") \
    F (UINT, bytes, _, .unit = "bytes", .doc = "Size of all files.") \
    F (STRINGS, unmatched, _, .max = 256, .doc = "The paths that no file matched.") \
    F (UINT, state, _, .since = 1, .doc = "Not used.") \
    F (STRING, left_out, _, .since = 2, .max = 200, .doc = "What does not travel, and why.") \
    F (RECORD, kept, kept_outputs, .since = 2, .doc = "The outputs that stay on this worker.")
RECORD_DECLARE (bundle_packed, BUNDLE_PACKED)

/* clang-format on */
