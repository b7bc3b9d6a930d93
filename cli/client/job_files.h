/*  job_files - finds and reads the files that travel with a job

        job_files_t *files = job_files_new ();
        job_files_add (files, ".", "src", &error);
        job_files_name (files, &arena, &bundle, &error);

    Folders are searched for files, folders and links. What a .nexusignore describes stays behind
    (ignore.h), and so do .git, __pycache__, virtual environments and fetched outputs. What git
    ignores stays behind, too, unless a .nexusignore says otherwise, or unless it is all of a named
    folder. Credentials travel only if they are named. Things that cannot travel, such as links that lead out, are errors.
*/
#pragma once

#include "actors/protocol/messages/bundle.h"

typedef struct job_files job_files_t;

/*  A piece of a file: what its chunk must contain. */
typedef struct {
    record_key_t name;
    const char *path; /* of the file on this machine */
    uint64_t offset;
    size_t size;
    uint64_t file_size; /* when the chunk was named, */
    int64_t mtime_ns;   /* and when the file had been changed then */
} job_chunk_t;

/*  Gets a chunk as soon as it has its name. repeated: an earlier one has the same name. An error
    ends job_files_name. */
typedef int job_chunk_fn (void *owner, const job_chunk_t *chunk, bool repeated,
                          nexus_error_t *error);

job_files_t *job_files_new (void);
void job_files_destroy (job_files_t **self_p);

/*  Adds a file, or a folder with all files in it. name is relative to the folder base, and the
    files arrive under the same relative path; "." is the whole folder. If name is absolute, or
    contains "..", they arrive under its last part. */
int job_files_add (job_files_t *self, const char *base, const char *name, nexus_error_t *error);
/*  Says that this name will be added. If it is a link, the search of its folder leaves it to that call. */
void job_files_announce (job_files_t *self, const char *base, const char *name);

/*  Returns where a file that was added as name arrives, relative to the working directory of the
    ranks, or NULL with an error. Free it. */
char *job_files_place (const char *base, const char *name, nexus_error_t *error);

/*  Returns the size of all files. */
uint64_t job_files_bytes (const job_files_t *self);
/*  Sets an error that says that the files are too large, and names the largest ones. Returns -1. */
int job_files_too_large (job_files_t *self, uint64_t limit, nexus_error_t *error);

/*  Ends the search: sorts the files, and fails if two would arrive at the same place. */
int job_files_close (job_files_t *self, nexus_error_t *error);
/*  Sets the function that job_files_name calls for each chunk. */
void job_files_observe (job_files_t *self, job_chunk_fn *observer, void *owner);
/*  Ends the search, reads all files and names their chunks. Fails if a file changes while it is
    read. The memory of *ret_bundle is in the arena. */
int job_files_name (job_files_t *self, arena_t *arena, bundle_t *ret_bundle, nexus_error_t *error);
/*  Returns a line that names what stays behind, after the search; NULL if nothing does. */
const char *job_files_left_out (const job_files_t *self, arena_t *arena);
/*  Returns all chunks, each name once, after job_files_name. They belong to self. */
const job_chunk_t *job_files_chunks (const job_files_t *self, size_t *ret_count);

/*  Reads a chunk again. data has room for CHUNK_BYTES_MAX bytes. Fails if the chunk has changed since
    it was named, or if its file has changed without growing, as a log does. */
int job_chunk_read (const job_chunk_t *chunk, void *data, nexus_error_t *error);
/*  Does the same, but trusts a file whose size and time are unchanged: the receiver checks. */
int job_chunk_read_unchecked (const job_chunk_t *chunk, void *data, nexus_error_t *error);
