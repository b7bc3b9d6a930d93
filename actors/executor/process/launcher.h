/*  launcher - starts the command of a rank several times, as torchrun --standalone does

    The launcher is the program nexus with the argument below. In a job with the field processes, it is the
    first process of each task. So it runs below the shim, in the rank's sandbox and cgroup.

    It gives each process its number and their common port (task_variables.h), and passes on their output in
    whole lines. If a process fails, the launcher kills the others, writes the number of the process into the
    error file (error_file.h), and exits with its code. If the rank is asked to stop, the shim signals all
    processes, and the launcher kills none: each has the grace period.
*/
#pragma once

/*  nexus LAUNCHER_ARGUMENT PROGRAM NAME [ARGUMENT...] */
#define LAUNCHER_ARGUMENT "--launch-processes"
enum { LAUNCHER_WORDS = 3 }; /* before NAME */

/*  The launcher inherits this descriptor. It gets the errno if a process cannot start. */
enum { LAUNCHER_STATUS_FD = 3 };

/*  Is the launcher, and returns its exit status. The arguments are those of main. All signals must be
    blocked. */
int launcher_main (int argc, char **argv);
