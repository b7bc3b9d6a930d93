/*  same_file - compares two paths */
#pragma once

#include <stdbool.h>
#include <sys/stat.h>

/*  Returns whether both paths exist, and lead to one file or directory. */
static inline bool is_same_file (const char *one, const char *other)
{
    struct stat a, b;
    return !stat (one, &a) && !stat (other, &b) && a.st_dev == b.st_dev && a.st_ino == b.st_ino;
}
