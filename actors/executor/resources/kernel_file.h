/*  kernel_file - reads the small files of /proc and of cgroups, whose lines are "KEY VALUE" */
#pragma once

#include <stdbool.h>
#include <stdint.h>

enum { KERNEL_FILE_MAX = 8192 };

/*  Reads the beginning of a file as a text. Returns false, and an empty text, if it cannot. */
bool kernel_file_read (int dir, const char *path, char ret_text[KERNEL_FILE_MAX]);
/*  Returns what follows the key in the first line that begins with it, or NULL. */
const char *kernel_file_find (const char *text, const char *key);
/*  Returns the number that follows the key, or 0. */
uint64_t kernel_file_number (const char *text, const char *key);
