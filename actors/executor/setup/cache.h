/*  cache - the environments that a worker keeps

        DIR/environments/OWNER/            a digest of the owner's name; only its tasks see it
            lock                           byte KEY is locked while that set-up is looked up or runs
            KEY.log                        its output, for ranks that wait (console.h)
            downloads/                     the caches of uv and pip
            home-RANDOM/                   the home of an isolated job; it goes when it is not in use
            user-cache/                    the ~/.cache of all these; it is deleted in parts
            KEY.tag                        a link: when a job was submitted, and the digest that its tag had
            image-DIGEST/                  an entry with rootfs/; its manifest has the image's variables
            KEY-RANDOM/                    an entry
                venv/                      the virtual environment
                work/                      the folder of the setup command, with what it has written
                home/                      its home, if it is isolated
                active                     link to the environment that this command has made
                ranks/                     which working directories have got the results
                manifest                   the files that were read (manifest.h)
        DIR/environments/OWNER-UID/        the same, if OWNER was made for another tasks.user

    An entry is complete if it has a manifest, which is written last. Its first name ends with the ID
    of this boot, so it does not count after a power failure. A minute later, when the kernel has
    written most of it, the worker flushes the disk and renames the manifest.

    A process holds a shared flock on each of these folders that it uses. The kernel releases it
    however a process ends. The folder's time of change is that of its last use.
*/
#pragma once

#include "actors/executor/sandbox/task_user.h"
#include "runtime/arena.h"
#include "runtime/error.h"

#include <stdint.h>

#define CACHE_FOLDER    "environments"
#define CACHE_DOWNLOADS "downloads"
#define CACHE_HOME      "home-"
#define CACHE_OF_HOMES  "user-cache"

/*  Returns the folder of an owner. dir: the worker's. */
const char *cache_owner_folder (const char *dir, const char *owner, const task_user_t *user,
                                arena_t *arena);
/*  Returns the entry of an image in that folder. digest: "sha256:..." */
const char *cache_image_folder (const char *owner, const char *digest, arena_t *arena);

/*  Opens a folder and marks it as in use until the descriptor is closed. Returns -1 with errno. */
int cache_use (const char *path, bool create);

/*  Opens the manifest of an open entry. Returns -1 if the entry is not complete. */
int cache_open_manifest (int entry);
/*  Completes an entry: the file with this name in it becomes its manifest. Returns -1 with errno. */
int cache_complete (int entry, const char *name);

enum { CACHE_FRESH_S = 60 };

typedef struct {
    uint64_t bytes;   /* that are left */
    unsigned evicted; /* complete entries, caches of downloads, and parts of a ~/.cache */
    char names[1000]; /* of the first of them, below CACHE_FOLDER */
    bool has_fresh;   /* an entry is too young to be flushed */
} cache_trimmed_t;

/*  Deletes what is incomplete, and then what was unused for longest, until all fits into bytes_max.
    What is larger than that by itself goes first. Deletes nothing that is in use. Flushes entries. It is slow, and follows no link. */
cache_trimmed_t cache_trim (const char *dir, uint64_t bytes_max);
