/*  spill_file - finds the file of a spill (storage/spill.h), which has no name, in this process */
#pragma once

#include <assert.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

/*  /tmp may be in memory. */
static inline const char *spill_file_new_dir (char path[64])
{
    snprintf (path, 64, "/var/tmp/nexus-test-XXXXXX");
    char *made = mkdtemp (path);
    assert (made);
    return made;
}

/*  Returns the first descriptor of a file in dir, or -1. */
static inline int spill_file_find (const char *dir)
{
    for (int fd = 0; fd < 100; fd++) {
        char link[40], path[200] = "";
        snprintf (link, sizeof (link), "/proc/self/fd/%d", fd);
        if (readlink (link, path, sizeof (path) - 1) > 0 && strstr (path, dir))
            return fd;
    }
    return -1;
}

static inline uint64_t spill_file_length (const char *dir)
{
    struct stat status;
    return fstat (spill_file_find (dir), &status) ? 0 : (uint64_t)status.st_size;
}
