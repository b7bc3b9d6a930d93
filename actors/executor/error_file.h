/*  error_file - the exception that has ended a program

    PyTorch's @record (torch/distributed/elastic/multiprocessing/errors) writes it as JSON into the
    file that TORCHELASTIC_ERROR_FILE names. The file belongs to the task, so its content is not
    trusted.
*/
#pragma once

#include "runtime/record/record.h"

/*  The name of the file is that of the task file with this ending. */
#define ERROR_FILE_ENDING ".error"

/*  Reads the exception's message into text, in one line, with the secrets masked, and cut to size. text
    is "" if there is no (valid) file. */
void error_file_read (const char *task_file, const record_bytes_t *secrets, char *text, size_t size);
void error_file_remove (const char *task_file);
