/*  error_file - the exception that has ended a program

    PyTorch's @record (torch/distributed/elastic/multiprocessing/errors) writes it as JSON into the
    file that TORCHELASTIC_ERROR_FILE names. The launcher (launcher.h) writes which process has failed.
    The file belongs to the task, so its content is not trusted.
*/
#pragma once

#include "runtime/record/record.h"

/*  The name of the file is that of the task file with this ending. A process other than 0 adds ".NUMBER". */
#define ERROR_FILE_ENDING ".error"

/*  Reads the exception's message into text, in one line, with the secrets masked, and cut to size. text
    is "" if there is no (valid) file. Returns the process that has failed, or -1. */
int error_file_read (const char *task_file, const record_bytes_t *secrets, char *text, size_t size);
/*  Writes the file, with the message of this process. If that fails, the reason of the rank only lacks these. */
void error_file_name_process (const char *task_file, unsigned process);
/*  Reads why the task's PyTorch cannot use its GPUs, as error_file_read does. nexus/_torch_gpus.py writes that while
    the task runs. Returns true if a process has ended for this reason, and would do so again on this worker. */
bool error_file_read_gpu_fault (const char *task_file, const record_bytes_t *secrets, char *text,
                                size_t size);
void error_file_remove (const char *task_file);
