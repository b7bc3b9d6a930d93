/*  shorten - cuts the text of a reason so that a reader sees that it is cut */
#pragma once

#include <stddef.h>

/*  Copies UTF-8 text into out, which has room for size bytes, at least 4. A text that is too long
    ends with "..." after a word, or after a character if that word is very long. Returns out. */
char *shorten_text (const char *text, char *out, size_t size);
/*  The same for text of a task. Control characters become spaces; text that is not UTF-8 becomes "". */
void shorten_to_line (const char *text, char *out, size_t size);
