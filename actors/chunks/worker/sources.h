/*  sources - finds a file that a rank needs in the other working directories of this worker

    Another rank of the job, or an earlier job with the same data, has the file at the same path. As
    with rsync's --copy-dest, it is read from there and not fetched, and needs no copy in a cache.
    Tasks may have changed it in any way, so the reader compares each chunk with its name.
*/
#pragma once

#include "actors/protocol/messages/bundle.h"

enum { SOURCES_MAX = 16 };

/*  All zero: there are none. */
typedef struct {
    int dirs[SOURCES_MAX]; /* open; the newest is the first */
    size_t count;
} sources_t;

/*  Opens the newest directories in the folder tasks. */
void sources_open (sources_t *self, const char *tasks);
void sources_close (sources_t *self);

/*  Opens a regular file with this path and size in the directory *next or a later one, and sets *next
    to the directory after it. The checkpoint of a training may have any size. Returns -1 if there is none. */
int sources_open_file (const sources_t *self, const bundle_file_t *file, size_t *next);
