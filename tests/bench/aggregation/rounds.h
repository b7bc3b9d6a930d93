/*  rounds - gives the ranks of each system the same data, and measures them with the same clock

        float *data = malloc (rounds_bytes (rounds));
        while (rounds_begin (rounds, data)) {
            ...                                         // sums data over all ranks
            rounds_end (rounds, data, 1);
        }

    All ranks are processes of one machine, also if they run in different network namespaces. They
    meet in a file that they map. A round takes from the moment when the first rank begins to the
    moment when the last one has its result. Each result is checked; a wrong one ends the process.

    Every rank program begins with the same arguments:

        PROGRAM FILE BYTES ROUNDS REPEATS TOLERANCE

    FILE        empty, in a directory of its own; FILE.out gets a line for each round:
                seconds, bytes that the link received. If the pipes FILE.ask and FILE.go exist,
                observer.py reads processor times before and after each round.
    BYTES       of the tensor
    ROUNDS      how many
    REPEATS     sums in a round, for small tensors
    TOLERANCE   the error that is permitted, as a share of the result; 0: none
*/
#pragma once

#include <stdbool.h>
#include <stddef.h>

#ifdef __cplusplus
extern "C" {
#endif

enum { ROUNDS_ARGUMENTS = 6, ROUNDS_RANKS_MAX = 64 };

typedef struct rounds rounds_t;

/*  Maps the file. Ends the process if an argument is wrong. */
rounds_t *rounds_new (int argc, char **argv, unsigned rank, unsigned ranks);
size_t rounds_bytes (const rounds_t *self);

/*  Fills data for the next sum. Returns false after the last one. */
bool rounds_begin (rounds_t *self, float *data);
/*  Takes the time, and checks that result is factor times the sum. result NULL: nothing to
    check. */
void rounds_end (rounds_t *self, const float *result, float factor);

/*  Waits until all ranks have called it. */
void rounds_meet (rounds_t *self);

/*  Prints what has failed, and ends the process. */
void rounds_fail (const char *what, const char *why) __attribute__ ((noreturn));

#ifdef __cplusplus
}
#endif
