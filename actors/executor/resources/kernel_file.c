/*  kernel_file - reads the small files of /proc and of cgroups, whose lines are "KEY VALUE" */
#include "actors/executor/resources/kernel_file.h"

#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

bool kernel_file_read (int dir, const char *path, char ret_text[KERNEL_FILE_MAX])
{
    int fd = openat (dir, path, O_RDONLY | O_CLOEXEC);
    ssize_t size = fd < 0 ? -1 : read (fd, ret_text, KERNEL_FILE_MAX - 1);
    if (fd >= 0)
        close (fd);
    ret_text[size > 0 ? size : 0] = 0;
    return size > 0;
}

const char *kernel_file_find (const char *text, const char *key)
{
    size_t size = strlen (key);
    while (*text && strncmp (text, key, size) != 0) {
        text += strcspn (text, "\n");
        text += *text == '\n';
    }
    return *text ? text + size : NULL;
}

uint64_t kernel_file_number (const char *text, const char *key)
{
    const char *value = kernel_file_find (text, key);
    return value ? strtoull (value, NULL, 10) : 0;
}
