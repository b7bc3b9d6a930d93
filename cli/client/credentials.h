/*  credentials - recognizes the files with passwords and keys, which stay behind when their folder travels */
#pragma once

#include <sys/stat.h>

/*  Returns true if a file or a folder has the name of credentials, or if it is a private key. */
bool credentials_are_in (const char *path, const struct stat *status);
