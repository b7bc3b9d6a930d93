/*  hash_cache - remembers the chunk names of large files, so that they need not be read again

    The cache is the folder nexus/hashes in $XDG_CACHE_HOME or ~/.cache, and the Python client shares
    it. As in git's index, a file counts as unchanged while its device, inode, size, mtime and ctime
    are. No function fails: without the cache, files are read.

    A file has an entry with the name DEVICE-INODE, which is a row of blocks. A block is the names of
    HASH_CACHE_BLOCK chunks (the last one may have fewer), and then a seal: the chunk name of the text
    "1 DEVICE INODE SIZE MTIME_S MTIME_NS CTIME_S CTIME_NS FIRST_CHUNK " and these names. A block
    counts only if its seal fits. So an interrupted reader keeps what it has done, and writers need
    no lock.
*/
#pragma once

#include "actors/protocol/messages/bundle.h"

#include <sys/stat.h>

enum { HASH_CACHE_BLOCK = 64 };

typedef struct hash_cache hash_cache_t;

hash_cache_t *hash_cache_new (void);
/*  Also deletes the entries that were not used for longest, if the cache has grown too large. */
void hash_cache_destroy (hash_cache_t **self_p);

/*  Chooses the open file that get and put are about. status is what fstat has just said. */
void hash_cache_select (hash_cache_t *self, int fd, const struct stat *status);
/*  Gets the count names of the block that begins with chunk first. If it returns false, read the
    chunks after that, and put their names. */
bool hash_cache_get (hash_cache_t *self, size_t first, record_key_t *ret_names, size_t count);
void hash_cache_put (hash_cache_t *self, size_t first, const record_key_t *names, size_t count);

/*  Deletes the entry of a file. Thread-safe. */
void hash_cache_forget (const struct stat *status);
