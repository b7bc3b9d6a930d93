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
        char path[40], target[200] = "";
        snprintf (path, sizeof (path), "/proc/self/fd/%d", fd);
        if (readlink (path, target, sizeof (target) - 1) > 0 && strstr (target, dir))
            return fd;
    }
    return -1;
}

static inline uint64_t spill_file_length (const char *dir)
{
    struct stat status;
    return fstat (spill_file_find (dir), &status) ? 0 : (uint64_t)status.st_size;
}
