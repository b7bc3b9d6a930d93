/*  key_file - a worker's key, and its ID, in DIR/node.key

    Until its first rotation, the file is that of any node (transport/identity.h), and the ID is the
    public key. Afterwards it is a secret file of the kind nexus-rotated-key, which holds the secret key
    and the ID. A new file replaces the old one by a rename, so a crash leaves one of the two, and no
    former secret stays.
*/
#pragma once

#include "transport/identity.h"

/*  Reads either kind of file. Errors are those of keypair_load. */
int key_file_load (const char *path, keypair_t *ret_key, record_key_t *ret_id,
                   nexus_error_t *error);
/*  Does the same for a worker that starts, and creates a missing file. It also finishes what a crash
    has left of key_file_replace, so the caller must have locked the directory. */
int key_file_open (const char *path, keypair_t *ret_key, record_key_t *ret_id,
                   nexus_error_t *error);
/*  Replaces the file, and flushes it. After an error, it has the old key or the new one. */
int key_file_replace (const char *path, const keypair_t *key, const record_key_t *id,
                      nexus_error_t *error);
