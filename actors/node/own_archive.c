/*  own_archive - lets a master that is a portable build hand itself out */
#include "actors/node/own_archive.h"

#include "actors/node/program_dir.h"

#include <spawn.h>
#include <sys/wait.h>
#include <unistd.h>

void own_archive_make (const char *dir, log_t *log)
{
    arena_t arena = {.limit = 0};
    const char *program_dir = program_dir_find (&arena);
    char *words[] = {(char *)"sh",
                     arena_printf (&arena, "%s/pack.sh", program_dir ? program_dir : ""),
                     arena_printf (&arena, "%s/portable", dir), NULL};
    pid_t pid;
    int status = 0;
    if (program_dir && access (words[1], R_OK) == 0 &&
        (posix_spawn (&pid, "/bin/sh", NULL, NULL, words, environ) ||
         waitpid (pid, &status, 0) != pid || status))
        log_warning (log, "cannot make the archive for new workers; standard error says why",
                     LOG_TEXT ("folder", words[2]));
    arena_reset (&arena);
}
