/*  utf8 - the encoding of all text, also of the files that users write */
#include "runtime/utf8.h"

#include <string.h>

size_t utf8_character_size (const void *text, size_t size)
{
    const unsigned char *at = text, lead = *at;
    if (lead < 0x80)
        return 1;
    size_t length = lead < 0xc2 ? 0 : lead < 0xe0 ? 2 : lead < 0xf0 ? 3 : lead < 0xf5 ? 4 : 0;
    if (length == 0 || length > size)
        return 0;
    for (size_t i = 1; i < length; i++)
        if ((at[i] & 0xc0) != 0x80)
            return 0;
    bool overlong = (lead == 0xe0 && at[1] < 0xa0) || (lead == 0xf0 && at[1] < 0x90);
    bool surrogate = lead == 0xed && at[1] > 0x9f, beyond = lead == 0xf4 && at[1] > 0x8f;
    return overlong || surrogate || beyond ? 0 : length;
}

size_t utf8_mark_size (const void *text, size_t size)
{
    return size >= 3 && memcmp (text, "\xef\xbb\xbf", 3) == 0 ? 3 : 0;
}

int utf8_find_bad_line (const void *text, size_t size)
{
    const char *bytes = text;
    int line = 1;
    for (size_t at = 0, length; at < size; at += length) {
        length = utf8_character_size (bytes + at, size - at);
        if (!length || !bytes[at])
            return line;
        line += bytes[at] == '\n';
    }
    return 0;
}

char *utf8_first_word (char *text, size_t size, nexus_error_t *error)
{
    if (utf8_find_bad_line (text, size)) {
        nexus_error_set (error, NEXUS_INVALID, UTF8_EXPECTED);
        return nullptr;
    }
    text[size] = 0;
    text += utf8_mark_size (text, size);
    text += strspn (text, " \t\r\n");
    text[strcspn (text, " \t\r\n")] = 0;
    return text;
}
