/*  How fast an event reaches many clients that follow the events of a cluster over HTTPS

    usage: events_bench [--subscribers N] [--rounds N]

    Three masters run on this machine, without workers. Each round submits a job. All clients are
    connected to the first master, and share the processors with the cluster. */
#include "tests/bench/events/readers.h"

#include "cli/common/options.h"

#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <unistd.h>

enum { PAUSE_MS = 100 };

static const option_t options_table[] = {
    {"subscribers", 0, "N", .def = "1000", .min = 1, .max = 3000, .doc = "Clients."},
    {"rounds", 0, "N", .def = "50", .min = 1, .max = 100000, .doc = "Submitted jobs."},
    {0},
};

/*  Runs the nexus command of this build. Returns its exit status. */
static int run_nexus (const char *arguments, const char *dir)
{
    char path[PATH_MAX] = "", command[2 * PATH_MAX + 100];
    if (readlink ("/proc/self/exe", path, sizeof (path) - 1) < 0)
        return -1;
    *strrchr (path, '/') = 0;
    snprintf (command, sizeof (command), "'%s/../nexus' %s --dir '%s' >/dev/null", path, arguments,
              dir);
    return system (command);
}

static void allow_many_files (void)
{
    struct rlimit files;
    if (getrlimit (RLIMIT_NOFILE, &files) == 0) {
        files.rlim_cur = files.rlim_max;
        (void)setrlimit (RLIMIT_NOFILE, &files);
    }
}

static int measure (const options_t *options, const cluster_access_t *access)
{
    static histogram_t latency_ns;
    unsigned count = (unsigned)options_number (options, "subscribers"), missing = 0;
    readers_t *readers = readers_new (access, count);
    if (!readers)
        return 1;
    usleep (500000); /* until all of them wait */
    for (uint64_t i = 0; i < options_number (options, "rounds"); i++) {
        missing += readers_measure (readers, &latency_ns);
        usleep (PAUSE_MS * 1000);
    }
    printf ("%u clients: half of the events after %.1f ms, 99 %% after %.1f ms; %u missing\n",
            count, (double)histogram_quantile (&latency_ns, 0.5) / 1e6,
            (double)histogram_quantile (&latency_ns, 0.99) / 1e6, missing);
    readers_destroy (&readers);
    return missing != 0;
}

int main (int argc, char **argv)
{
    char dir[] = "/tmp/events-bench-XXXXXX", command[64];
    nexus_error_t error = {0};
    cluster_access_t access;
    options_t *options = options_parse (options_table, argc - 1, argv + 1, &error);
    if (!options || options_help (options)) {
        fprintf (stderr, "%s\nusage: events_bench [--subscribers N] [--rounds N]\n", error.text);
        return 64;
    }
    allow_many_files ();
    int rc = mkdtemp (dir) ? run_nexus ("up --detach --port 0 --workers 0", dir) : 1;
    if (rc == 0 && cluster_access_read (dir, &access, &error) == 0)
        rc = measure (options, &access);
    run_nexus ("down", dir);
    snprintf (command, sizeof (command), "rm -rf '%s'", dir);
    (void)!system (command);
    options_destroy (&options);
    return rc != 0;
}
