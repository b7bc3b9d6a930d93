/*  man_pages - writes the manual pages from the table of commands */
#pragma once

#include "runtime/error.h"

/*  Writes nexus.1, and a page such as nexus-job-submit.1 for each command. Creates the directory if it
    does not exist. */
int man_pages_write (const char *dir, nexus_error_t *error);
