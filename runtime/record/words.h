/*  words - reads a command that is written as one text

    A command line with only words, quotes and backslashes is split as a shell splits it, and the
    program runs without a shell. Any other line, for example with &&, | or $NAME, is given to bash.
    bash stops at the first command that fails, also inside a pipe: otherwise "train | tee log"
    would succeed although the training has failed.
*/
#pragma once

#include "runtime/record/record.h"

/*  Sets *ret_words to the program and its arguments; none for an empty line. Their memory is in the
    arena. Returns -1 if a quote is not closed, or if the arena is at its limit. */
int words_split (const char *line, arena_t *arena, record_strings_t *ret_words,
                 nexus_error_t *error);

/*  Returns the line if words_split has given it to bash, else NULL. */
const char *words_find_script (const record_strings_t *words);
