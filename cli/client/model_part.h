/*  model_part - a file of a model while it is downloaded, and its way to its name

    The target is treated as cp treats it. A symbolic link stays, and the file behind it is written. An
    existing file keeps its mode, its owner and its other names. A file without write permission is
    refused. The bytes collect in TARGET.part, beside the real file.
*/
#pragma once

#include "actors/protocol/messages/model_download.h"

typedef struct {
    const char *target; /* without a symbolic link at its end */
    const char *path;
    int fd;
    uint64_t size;
    char id[MODEL_ID_MAX + 1]; /* of the model that it began with when it was opened; "": none */
    bool recent;               /* it was written a short time ago */
} model_part_file_t;

/*  Opens or creates the part of a target, and locks it. The paths are in the arena. */
int model_part_open (model_part_file_t *self, const char *target, arena_t *arena,
                     nexus_error_t *error);
/*  Deletes an empty part, and releases the lock. */
void model_part_close (model_part_file_t *self);

int model_part_clear (model_part_file_t *self, nexus_error_t *error);
/*  Writes at an offset of at most the size. */
int model_part_write (model_part_file_t *self, uint64_t offset, const void *data, size_t size,
                      nexus_error_t *error);
/*  Returns whether a range has this BLAKE2b-256. A range that cannot be read has not. */
bool model_part_matches (const model_part_file_t *self, uint64_t offset, uint64_t length,
                         const record_key_t *checksum);

/*  Gives the target the content of the part, and flushes it. */
int model_part_finish (model_part_file_t *self, nexus_error_t *error);

/*  Returns whether a file is the whole download of the model with this ID and so many bytes of tensors. */
bool model_part_is_whole (const char *path, const char *id, uint64_t bytes);
