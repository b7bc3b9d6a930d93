/*  exit_codes - what the exit codes of the nexus program mean, for the reference and the manual page */
#pragma once

#include <stddef.h>

typedef struct {
    int code;
    const char *meaning;
} exit_code_t;

extern const exit_code_t exit_codes[];
extern const size_t exit_codes_count;
