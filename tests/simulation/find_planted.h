/*  find_planted - checks that a simulation fails with each planted bug of its list

        return run_all () || find_planted (PLANTED_FLOWS, run_all);
*/
#pragma once

#include "runtime/planted.h"

#include <stdio.h>
#include <sys/wait.h>
#include <unistd.h>

/*  The tests run in a child process, because they can also crash. */
static bool fails_with (planted_t bug, int (*run) (void))
{
    int status = 0;
    fflush (NULL);
    pid_t child = fork ();
    if (!child) {
        bool ready = freopen ("/dev/null", "w", stdout) && freopen ("/dev/null", "w", stderr) &&
                     !planted_plant (planted_bug (bug)->name, NULL);
        _exit (ready && run () ? 1 : 0);
    }
    return child > 0 && waitpid (child, &status, 0) == child && status != 0;
}

/*  Returns how many bugs were not found. In a build without planted bugs, there is nothing to find. */
static int find_planted (planted_t list, int (*run) (void))
{
    int missed = 0;
    if (planted_plant (planted_bug (list + 1)->name, NULL))
        return 0;
    planted_plant (NULL, NULL);
    if (fails_with (PLANTED_NONE, run)) {
        puts ("the tests fail without a planted bug");
        return 1;
    }
    for (planted_t bug = list + 1; planted_bug (bug)->name; bug++) {
        bool found = fails_with (bug, run);
        printf ("%s: %s\n", planted_bug (bug)->name, found ? "found" : "NOT FOUND");
        missed += !found;
    }
    return missed;
}
