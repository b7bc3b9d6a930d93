/*  shorten - cuts the text of a reason so that a reader sees that it is cut */
#include "actors/executor/shorten.h"

#include "runtime/record/record.h"

#include <stdio.h>
#include <string.h>

enum { WORD_MAX = 30 };

char *shorten_text (const char *text, char *out, size_t size)
{
    if (strnlen (text, size) < size) {
        snprintf (out, size, "%s", text);
        return out;
    }
    size_t end = size - sizeof ("...");
    while (end && ((unsigned char)text[end] & 0xc0) == 0x80)
        end--;
    size_t space = end;
    while (space && text[space] != ' ')
        space--;
    snprintf (out, size, "%.*s...", (int)(space && end - space <= WORD_MAX ? space : end), text);
    return out;
}

void shorten_to_line (const char *text, char *out, size_t size)
{
    for (char *c = shorten_text (text, out, size); *c; c++)
        if ((unsigned char)*c < ' ' || *c == 127)
            *c = ' ';
    if (!record_text_valid (out, strlen (out)))
        *out = 0;
}
