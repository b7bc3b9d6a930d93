/*  join_file - whether the command of a job with diloco has trained with the other ranks */
#include "actors/executor/process/join_file.h"

#include "actors/protocol/rules/gang.h"

#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { PATH_BYTES = 1300, EVENTS_MAX = 1024 };

int join_file_judge (const char *task_file, int exit_code, char *text, size_t size)
{
    char path[PATH_BYTES], events[EVENTS_MAX + 1] = "";
    (void)snprintf (path, sizeof (path), "%s" JOIN_FILE_ENDING, task_file);
    const int fd = open (path, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0)
        return exit_code;
    (void)!read (fd, events, EVENTS_MAX);
    close (fd);
    const char *join = strrchr (events, 'J');
    if (strchr (events, 'R'))
        return GANG_EXIT_REFUSED;
    if (exit_code || (join && strchr (join, 'E')))
        return exit_code;
    if (!*text)
        (void)snprintf (text, size, "%s",
                        join ? "the process that trained has failed or was killed, although the "
                               "command has reported success"
                             : "--diloco has joined no trainer: the command must train with the Trainer "
                               "of Hugging Face or Lightning, and must not replace PYTHONPATH");
    return join ? EXIT_FAILURE : GANG_EXIT_REFUSED;
}

void join_file_remove (const char *task_file)
{
    char path[PATH_BYTES];
    (void)snprintf (path, sizeof (path), "%s" JOIN_FILE_ENDING, task_file);
    unlink (path);
}
