/*  The lines of /proc and of cgroups. A task chooses its own name, which is in them. */
#include "actors/executor/resources/kernel_file.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size);

/*  The first line of the input is the key, and the rest is the file. */
int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size)
{
    char *copy = strndup (size ? (const char *)data : "", size), *text = copy;
    const char *key = strsep (&text, "\n");
    const char *value = text ? kernel_file_find (text, key) : NULL;
    if (value) {
        const char *line = value - strlen (key);
        assert (strncmp (line, key, strlen (key)) == 0 && (line == text || line[-1] == '\n'));
    }
    assert (!text || kernel_file_number (text, key) == 0 || value);
    free (copy);
    return 0;
}
