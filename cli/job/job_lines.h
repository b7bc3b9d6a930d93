/*  job_lines - prints the output of a job's ranks as lines

        rank 0 | epoch 1, loss 0.41
        rank 3 | epoch 1, loss 0.43
*/
#pragma once

#include "cli/client/client.h"

typedef struct {
    const char *id;
    int64_t rank;     /* -1: all */
    int64_t attempt;  /* -1: the newest run of each rank, and those after it */
    int64_t tail;     /* begin this many lines before the end; -1: no limit */
    int64_t since_ms; /* begin with the lines from this time on; 0: no limit */
    size_t ranks;     /* number of the job's ranks */
    bool follow;      /* until the job ends */
    bool timestamps;
    bool is_member;     /* of an array: messages name the job */
    const char *indent; /* before each line; NULL: none */
} printed_lines_t;

/*  Prints the lines, each with its rank unless only one rank is read. Returns the exit code, or -1
    with an error. */
int job_lines_print (client_t *client, const printed_lines_t *wanted, nexus_error_t *error);

/*  The steps of job_lines_print, for a caller that reads several jobs in turn. wanted must stay. */
typedef struct line_reader line_reader_t;
line_reader_t *job_lines_new (client_t *client, const printed_lines_t *wanted);
/*  Prints the lines since the last call. Returns 1 if more can come later, 0 after the last one, or -1
    with an error. */
int job_lines_read (line_reader_t *self, nexus_error_t *error);
/*  Frees it, and returns the exit code. */
int job_lines_close (line_reader_t **self_p);

/*  Tells a user at a terminal that the command has printed nothing because there is no output. */
void job_lines_explain_empty (void);
