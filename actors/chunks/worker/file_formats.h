/*  file_formats - what the content of a file tells about a checkpoint */
#pragma once

#include "actors/protocol/messages/bundle.h"

typedef enum {
    FILE_UNKNOWN,
    FILE_TEXT,
    FILE_CUT_OFF /* its format shows that its end is missing */
} file_format_t;

/*  Looks at the start and the end of an open file. Knows zip (torch.save, numpy.savez, Keras),
    safetensors and JSON. */
file_format_t file_format_find (int fd, const bundle_file_t *file);

/*  If the open file is the .metadata of torch.distributed.checkpoint, appends a note BUNDLE_NEEDED
    for each shard that it names. */
void file_format_list_needs (int fd, const bundle_file_t *file, arena_t *arena,
                             bundle_entries_t *entries);
