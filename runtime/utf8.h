/*  utf8 - the encoding of all text, also of the files that users write

    A file may begin with a byte order mark, which has no meaning (RFC 3629, section 6). A file in
    another encoding is rejected. nexus/_client/text_file.py has the same rules.
*/
#pragma once

#include "runtime/error.h"

#define UTF8_EXPECTED "this is not UTF-8 text: save the file as UTF-8"

/*  Returns the bytes of the first character, or 0 if it is not valid. size is at least 1. */
size_t utf8_character_size (const void *text, size_t size);

/*  Returns the bytes of the byte order mark at the start of a file: 3 or 0. */
size_t utf8_mark_size (const void *text, size_t size);

/*  Returns the number of the first line that is not UTF-8 or has a zero byte, or 0 if there is none. */
int utf8_find_bad_line (const void *text, size_t size);

/*  Returns the first word of a file, such as a token, or NULL if the file is not UTF-8. Changes the
    text, which must have room for one more byte. */
char *utf8_first_word (char *text, size_t size, nexus_error_t *error);
