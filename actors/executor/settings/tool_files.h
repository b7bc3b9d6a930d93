/*  tool_files - reads the files of pip, uv, conda and NCCL as variables

    Each of these tools also takes an option from a variable with a like name. The options that matter are only
    words and lists of words. libyaml reads the files of conda. The others are INI and TOML, and share a reader of
    lines: Debian has no library for TOML in C, and a worker that only runs images may have no Python.
*/
#pragma once

#include "actors/executor/settings/settings.h"

typedef ARRAY (setting_t) setting_list_t;

/*  Adds the options in the files of this process's user, unless the list has their variables. with_system: also
    those in /etc. The texts are in the arena, which must have no limit. */
void tool_files_read (bool with_system, arena_t *arena, setting_list_t *list);

/*  Returns true if a word of this value is a URL with a user, a password or a token. */
bool tool_files_is_private (const char *value);
