#include "transport/connect/response_head.h"

#include <ctype.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

/*  Copies the rest of a line. The text goes into logs and to terminals. */
static void copy_printable (const char *line, char *out, size_t size)
{
    line += strspn (line, " \t");
    size_t length = strcspn (line, "\r\n");
    while (length && (line[length - 1] == ' ' || line[length - 1] == '\t'))
        length--;
    length = length < size ? length : size - 1;
    for (size_t i = 0; i < length; i++)
        out[i] = (char)(line[i] >= ' ' && line[i] <= '~' ? line[i] : '?');
    out[length] = 0;
}

response_state_t response_head_add (response_head_t *self, char byte)
{
    static const char start[] = "HTTP/1.0 000"; /* 0: any digit */
    enum { STATUS_AT = 9, REASON_AT = sizeof start - 1 };
    size_t at = self->size;
    if (!byte || at + 1 >= sizeof self->text)
        return RESPONSE_MALFORMED;
    if (at < REASON_AT && !(start[at] == '0' ? isdigit ((unsigned char)byte) : byte == start[at]))
        return RESPONSE_MALFORMED;
    if (at == REASON_AT && !strchr (" \r\n", byte))
        return RESPONSE_MALFORMED;
    self->text[self->size++] = byte;
    if (byte != '\n' || self->text[at - 1 - (self->text[at - 1] == '\r')] != '\n')
        return RESPONSE_INCOMPLETE;
    self->status = (unsigned)strtoul (self->text + STATUS_AT, NULL, 10);
    copy_printable (self->text + REASON_AT, self->reason, sizeof self->reason);
    return RESPONSE_COMPLETE;
}

const char *response_head_header (const response_head_t *self, const char *name, char *value,
                                  size_t size)
{
    size_t length = strlen (name);
    *value = 0;
    for (const char *line = strchr (self->text, '\n'); line; line = strchr (line, '\n'))
        if (strncasecmp (++line, name, length) == 0 && line[length] == ':') {
            copy_printable (line + length + 1, value, size);
            break;
        }
    return value;
}
