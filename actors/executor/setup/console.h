/*  console - runs the commands of a set-up, and shows their phase and output

    The output goes to standard output, which is the rank's log. It also goes to a shared file, from
    which ranks that wait for the same set-up copy it to their logs. No command has a time limit, but
    the phase says for how long it has been silent.
*/
#pragma once

#include "actors/executor/logs/mask.h"
#include "actors/executor/setup/inputs.h"

enum { CONSOLE_TAIL_MAX = 1 << 17 };

/*  The start of the shared file. */
typedef struct {
    char job[96];      /* whose set-up has failed; empty: none has */
    char failure[200]; /* why */
    int status;        /* of its preparer */
} console_header_t;

/*  Set shared to -1, and all else to zero. */
typedef struct {
    char phase[160];
    int64_t output_s; /* when the phase began or the last output came */
    int64_t silent_s; /* the silence that the worker knows of */
    int shared;       /* the file that this process writes or follows; or -1 */
    bool follows;
    inputs_t *inputs; /* gets its events; or NULL */
    mask_t *mask;     /* keeps secrets out of the tail and the shared file; or NULL */
    size_t tail_size;
    char tail[CONSOLE_TAIL_MAX + 1]; /* the end of the last command's output */
} console_t;

void console_set_phase (console_t *self, const char *format, ...)
    __attribute__ ((format (printf, 2, 3)));
/*  Writes a line "[nexus: ...]". */
void console_say (console_t *self, const char *format, ...) __attribute__ ((format (printf, 2, 3)));

typedef struct {
    char *const *words; /* ends with NULL; the first one is searched in PATH */
    const char *dir;    /* NULL: the current directory */
    const char *input;  /* its standard input; or NULL */
    bool quiet;         /* its output is shown only if it fails */
    void (*tick) (void *argument); /* is called every few seconds while it runs; or NULL */
    void *argument;
} console_command_t;

/*  Runs a command. Returns its exit code, 128 + n for signal n, or -1 with errno. */
int console_run (console_t *self, const console_command_t *command);
/*  Returns as many of the last lines of that command as fit, in one line. Changes the tail. */
const char *console_last_lines (console_t *self, char *out, size_t size);

/*  Creates the shared file; without it, waiting ranks only lack the output. */
void console_share (console_t *self, const char *path);
/*  Deletes it. The ranks that follow it get the header. */
void console_unshare (console_t *self, const char *path, const console_header_t *header);
/*  Waits until no other rank works on this key of an owner's cache, and shows what that one adds to the shared
    file. Returns the descriptor that holds the lock, or -1 with errno. Also returns -1 if the other rank fails
    for the same job: then *ret_failure is its header. */
int console_await_turn (console_t *self, const char *cache, uint64_t key, const char *path,
                        const char *job, console_header_t *ret_failure);
