/*  credentials - recognizes the files with passwords and keys, which stay behind when their folder travels */
#pragma once

#include <sys/stat.h>

/*  Returns true if a file or a folder has the name of credentials, or if it is a private key. path is relative to
    the open folder dir, or to AT_FDCWD. */
bool credentials_are_in (int dir, const char *path, const struct stat *status);
