/*  download - writes files of bundles into a directory

    A file gets its name when it is complete. Until then it is a part in DIR/.nexus-fetch, named by
    a hash of its path. A later download checks each chunk of a part, and gets only the others.
    Downloads into one directory take turns. Nothing is written outside of the directory.
*/
#pragma once

#include "actors/protocol/messages/bundle.h"
#include "cli/client/client.h"

/*  A worker that has kept outputs (actors/protocol/messages/kept.h). NULL stands for the masters. */
typedef struct {
    const char *query;   /* of the requests for its chunks: "?job=..." */
    nexus_error_t error; /* why it is not asked any more; NEXUS_OK: it is */
} download_source_t;

/*  A file, link or folder that the directory must have. */
typedef struct {
    const char *path; /* relative to the directory */
    bundle_file_t file;
    download_source_t *source;
    bool unchanged;       /* result: it was there already */
    nexus_error_t *error; /* result: why it has not arrived, or NULL. Free it. */
} download_entry_t;

/*  Gets a list of files. Its memory is in the arena. */
int download_bundle (client_t *client, const download_source_t *source, const record_key_t *name,
                     arena_t *arena, bundle_t *ret_bundle, nexus_error_t *error);

/*  Creates a directory and the folders above it, as far as it can. */
void download_make_dir (const char *dir);

/*  Writes the entries, those of the masters first. Fails before it writes anything if the disk is
    too full, or if, without force, a file has another content. If the cluster cannot deliver some
    files, they get an error, and the result is still 0. */
int download_files (const client_t *client, const char *dir, bool force, download_entry_t *entries,
                    size_t count, nexus_error_t *error);
