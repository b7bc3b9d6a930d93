/*  lean_file - names the chunks of a training's checkpoint without its optional region (group_plan.h) */
#pragma once

#include "actors/protocol/messages/bundle.h"

/*  Describes the lean copy of a file. last_chunk: its bytes, which are not trusted. The names of the
    result's chunks are in the arena. Returns false if there is no such copy: the file has no optional
    region, or its index is damaged or longer than the last chunk. */
bool lean_file_make (const bundle_file_t *file, record_bytes_t last_chunk, arena_t *arena,
                     bundle_file_t *ret_lean);
