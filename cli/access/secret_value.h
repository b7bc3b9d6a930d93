/*  secret_value - the value of a secret, from a file as editors and shells save it */
#pragma once

#include "runtime/buffer.h"
#include "runtime/error.h"

/*  Appends the value and a zero byte to *out. A byte order mark is removed, and CR LF becomes LF. A
    value of one line loses its end and blank lines around it. One of several lines keeps them,
    because ssh rejects a key without the last one.

    Returns -1 if the value is empty, too large or not text. The error contains no part of it. */
int secret_value_from_file (const uint8_t *data, size_t size, buffer_t *out, nexus_error_t *error);

/*  Checks a value as it is, in the same way. */
int secret_value_check (const char *value, size_t size, nexus_error_t *error);
