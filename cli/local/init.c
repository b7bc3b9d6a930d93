/*  init - the work of process 1 in a container

    Process 1 becomes the parent of orphaned processes. It must reap them, or they stay as
    zombies. It also receives the signals of the container runtime. If nexus is process 1, that
    process does only this work, and a child process runs the command. So orphans are never
    confused with the command's own children. */
#include "cli/common/command.h"

#include <signal.h>
#include <stdio.h>
#include <sys/wait.h>
#include <unistd.h>

/*  Passes on signals and reaps processes until the child ends. Returns its exit code. */
static int run_init (pid_t child, const sigset_t *all)
{
    for (;;) {
        int number, status;
        if (sigwait (all, &number))
            continue;
        if (number != SIGCHLD) {
            kill (child, number);
            continue;
        }
        for (pid_t pid; (pid = waitpid (-1, &status, WNOHANG)) > 0;)
            if (pid == child)
                return WIFEXITED (status) ? WEXITSTATUS (status) : 128 + WTERMSIG (status);
    }
}

void init_if_first (void)
{
    static const int numbers[] = {SIGCHLD, SIGTERM, SIGINT,  SIGHUP,
                                  SIGQUIT, SIGUSR1, SIGUSR2, SIGWINCH};
    sigset_t waited, before;
    if (getpid () != 1)
        return;
    sigemptyset (&waited);
    for (size_t i = 0; i < sizeof (numbers) / sizeof (numbers[0]); i++)
        sigaddset (&waited, numbers[i]);
    sigprocmask (SIG_BLOCK, &waited, &before);
    pid_t child = fork ();
    if (child > 0)
        _exit (run_init (child, &waited));
    if (child == 0)
        setpgid (0, 0); /* so that Ctrl-C reaches it only once, through process 1 */
    else
        perror ("nexus: cannot start a child process, so orphaned processes stay as zombies");
    sigprocmask (SIG_SETMASK, &before, NULL);
}
