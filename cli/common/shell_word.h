/*  shell_word - quotes a text for a command that the user pastes into a shell */
#pragma once

#include "runtime/arena.h"

#include <string.h>

/*  Returns the text itself if no shell changes it, else a quoted copy in the arena. */
static inline const char *shell_word (arena_t *arena, const char *text)
{
    static const char plain[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
                                "0123456789-_.,:/@+";
    if (*text && !text[strspn (text, plain)])
        return text;
    const char *start = "";
    for (const char *quote; (quote = strchr (text, '\'')); text = quote + 1)
        start = arena_printf (arena, "%s%.*s'\\''", start, (int)(quote - text), text);
    return arena_printf (arena, "'%s%s'", start, text);
}
