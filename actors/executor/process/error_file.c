/*  error_file - the exception that has ended a program */
#include "actors/executor/process/error_file.h"

#include "actors/executor/logs/mask.h"
#include "actors/executor/shorten.h"
#include "actors/protocol/rules/job_processes.h"
#include "runtime/memory.h"
#include "runtime/record/record.h"

#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { FILE_MAX = 256 << 10 };
#define GPU_FAULT_PATH "%s.gpus"

static void make_path (char path[1300], const char *task_file, unsigned process)
{
    snprintf (path, 1300, process ? "%s" ERROR_FILE_ENDING ".%u" : "%s" ERROR_FILE_ENDING, task_file,
              process);
}

/*  Does not wait for a pipe, and does not follow a link. */
static json_t *load_path (const char *path)
{
    struct stat status;
    json_t *json = NULL;
    int fd = open (path, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0)
        return NULL;
    char *data = !fstat (fd, &status) && S_ISREG (status.st_mode) && status.st_size <= FILE_MAX
                     ? memory_new ((size_t)status.st_size + 1)
                     : NULL;
    ssize_t got = data ? read (fd, data, (size_t)status.st_size) : -1;
    if (got > 0)
        json = json_loadb (data, (size_t)got, 0, NULL);
    free (data);
    close (fd);
    return json;
}

static json_t *load (const char *task_file, unsigned process)
{
    char path[1300];
    make_path (path, task_file, process);
    return load_path (path);
}

static void read_message (const json_t *root, const record_bytes_t *secrets, char *text,
                          size_t size)
{
    json_t *message = json_object_get (root, "message");
    if (json_is_object (message))
        message = json_object_get (message, "message");
    /*  A secret is masked first, because a shortened one would not be found. */
    char *masked = mask_text (secrets, json_is_string (message) ? json_string_value (message) : "");
    shorten_to_line (masked, text, size);
    free (masked);
}

bool error_file_read_gpu_fault (const char *task_file, const record_bytes_t *secrets, char *text,
                                size_t size)
{
    char path[1300];
    (void)snprintf (path, sizeof (path), GPU_FAULT_PATH, task_file);
    json_t *root = load_path (path);
    read_message (root, secrets, text, size);
    const bool is_fatal = json_is_true (json_object_get (root, "fatal"));
    json_decref (root);
    return is_fatal;
}

int error_file_read (const char *task_file, const record_bytes_t *secrets, char *text, size_t size)
{
    json_t *root = load (task_file, 0);
    read_message (root, secrets, text, size);
    const json_t *named = json_object_get (root, "process");
    const json_int_t process = json_is_integer (named) ? json_integer_value (named) : -1;
    json_decref (root);
    return process >= 0 && process < JOB_PROCESSES_MAX ? (int)process : -1;
}

void error_file_name_process (const char *task_file, unsigned process)
{
    char path[1300];
    json_t *own = load (task_file, process);
    json_t *root = json_pack ("{s:i, s:O*}", "process", (int)process, "message",
                              json_object_get (own, "message"));
    make_path (path, task_file, 0);
    (void)json_dump_file (root, path, 0);
    json_decref (root);
    json_decref (own);
}

void error_file_remove (const char *task_file)
{
    char path[1300];
    (void)snprintf (path, sizeof (path), GPU_FAULT_PATH, task_file);
    unlink (path);
    for (unsigned process = 0; process < JOB_PROCESSES_MAX; process++) {
        make_path (path, task_file, process);
        unlink (path);
    }
}
