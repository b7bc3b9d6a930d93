/*  simulate - the command nexus simulate: runs a simulation for each seed */
#include "cli/simulate/fault_kinds.h"
#include "cli/simulate/seeds.h"
#include "cli/simulate/shrink.h"
#include "cli/simulate/simulation.h"
#include "cli/common/command.h"
#include "runtime/planted.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static const option_t simulate_options[] = {
    {"seeds", 's', "A..B", .def = "1..20", .doc = "Run these seeds. A single number: one seed."},
    {"masters", 'm', "N", .min = 1, .max = SIMULATION_MASTERS_MAX,
     .doc = "Simulate N masters, 1 to 7. Without it: 5, or 3 with workers."},
    {"profile", 'p', "NAME", .def = "swarm",
     .doc = "Choose the faults: calm (none), lan, wan, or swarm (different for each seed)."},
    {"without", 0, "KINDS", .def = "", .doc = "Don't inject these kinds of faults: loss,crashes"},
    {"steps", 0, "N", .min = 1, .max = 1000000000,
     .doc = "Inject faults during N steps. A step is one turn of an actor. Without --steps and "
            "--seconds: 20000."},
    {"seconds", 0, "N", .min = 1, .max = 86400,
     .doc = "Inject faults for N seconds of virtual time. With workers, and without --steps: 60."},
    {"clients", 0, "N", .def = "0", .max = SIMULATION_CLIENTS_MAX,
     .doc = "Simulate N clients, up to 24. 0: the seed decides."},
    {"no-shrink", 0, .doc = "Don't search for a smaller simulation that fails in the same way."},
    {"processes", 0, "N", .def = "0", .max = 256,
     .doc = "Run N seeds at the same time. 0: one per CPU core."},
    {"plant", 0, "BUG", .environment = {"NEXUS_PLANT"},
     .doc = "Enable a planted bug. Needs a build with -DNEXUS_PLANTED_BUGS=ON."},
    {"trace", 't', "FILE", .doc = "Write every event of a single seed to FILE."},
    {"verbose", 'v', .doc = "Print a line for each seed."},
    {"workers", 'w', "N", .def = "0", .max = SIMULATION_WORKERS_MAX,
     .group = "Options to simulate jobs",
     .doc = "Simulate N workers that run jobs, up to 32. 0: only masters."},
    {"jobs", 'j', "N", .def = "8", .min = 1, .max = SIMULATION_JOBS_MAX,
     .group = "Options to simulate jobs", .doc = "Submit N jobs."},
    {"clocks", 0, .group = "Options to simulate jobs",
     .doc = "Let the wall clocks of the nodes differ and jump."},
    {0},
};

typedef struct {
    uint64_t first, last, processes;
    bool verbose;
    simulation_options_t options;
    uint64_t failed, steps, restarts, done, undecided;
    uint64_t failed_seed; /* the first reported one */
    char failure[500];
} simulate_t;

/*  Parses "7" or "1..20". */
static int parse_seeds (const char *text, uint64_t *ret_first, uint64_t *ret_last,
                        nexus_error_t *error)
{
    char *end;
    errno = 0;
    uint64_t first = strtoull (text, &end, 10), last = first;
    bool good = end != text && text[0] >= '0' && text[0] <= '9';
    if (good && strncmp (end, "..", 2) == 0) {
        const char *second = end + 2;
        last = strtoull (second, &end, 10);
        good = end != second && second[0] >= '0' && second[0] <= '9';
    }
    if (!good || *end || errno || last < first || last == UINT64_MAX)
        return nexus_error_set (error, NEXUS_INVALID,
                                "--seeds: expected a number, or two as in 1..20, found \"%s\"",
                                text);
    *ret_first = first;
    *ret_last = last;
    return 0;
}

static int open_trace (simulate_t *self, const char *path, nexus_error_t *error)
{
    if (!path)
        return 0;
    if (self->first != self->last)
        return nexus_error_set (error, NEXUS_INVALID,
                                "--trace: only for a single seed; choose it with --seeds N");
    self->options.trace = fopen (path, "we");
    if (!self->options.trace)
        return nexus_error_set (error, NEXUS_IO, "--trace: cannot write %s: %s", path,
                                strerror (errno));
    return 0;
}

/*  Rejects options that would have no effect. */
static int check_scenario (options_t *options, bool workers, nexus_error_t *error)
{
    static const char *const of_workers[] = {"jobs", "clocks"};
    for (size_t i = 0; i < 2 && !workers; i++)
        if (options_source (options, of_workers[i]) > OPTION_DEFAULT)
            return nexus_error_set (error, NEXUS_INVALID, "--%s: only with --workers N",
                                    of_workers[i]);
    if (workers && options_source (options, "clients") > OPTION_DEFAULT)
        return nexus_error_set (error, NEXUS_INVALID, "--clients: not with --workers");
    return 0;
}

static int parse (options_t *options, simulate_t *self, nexus_error_t *error)
{
    self->processes = options_number (options, "processes");
    self->verbose = options_flag (options, "verbose");
    self->options =
        (simulation_options_t){.masters = (unsigned)options_number (options, "masters"),
                               .workers = (unsigned)options_number (options, "workers"),
                               .jobs = (unsigned)options_number (options, "jobs"),
                               .profile = options_text (options, "profile"),
                               .wrong_clocks = options_flag (options, "clocks"),
                               .faults_ms = (int64_t)options_number (options, "seconds") * 1000,
                               .steps = options_number (options, "steps"),
                               .clients = (unsigned)options_number (options, "clients")};
    return parse_seeds (options_text (options, "seeds"), &self->first, &self->last, error) ||
                   fault_kinds_parse (options_text (options, "without"), &self->options.without,
                                      error) ||
                   check_scenario (options, self->options.workers > 0, error) ||
                   simulation_complete (&self->options, error) ||
                   open_trace (self, options_text (options, "trace"), error)
               ? -1
               : 0;
}

static int run_seed (void *context, uint64_t seed, void *report, nexus_error_t *error)
{
    simulation_options_t options = ((simulate_t *)context)->options;
    options.seed = seed;
    return simulation_run (&options, report, error);
}

static void print_report (const simulate_t *self, uint64_t seed, const simulation_report_t *report,
                          bool failed)
{
    printf ("seed %" PRIu64 ": %s, %" PRIu64 " steps, %" PRId64 " virtual ms, term %" PRIu64
            ", %" PRIu64 " log entries, %" PRIu64 " restarts, %" PRIu64 " configurations, %" PRIu64
            " snapshots fetched, %" PRIu64 " entries altered, %" PRIu64 " masters copied, ",
            seed, failed ? "failed" : "ok", report->steps, report->virtual_ms, report->terms,
            report->entries, report->restarts, report->changes, report->restored, report->rotten,
            report->copies);
    if (self->options.workers)
        printf ("%" PRIu64 " processes, %" PRIu64 " jobs succeeded, %" PRIu64 " cancelled",
                report->processes, report->jobs_succeeded, report->jobs_cancelled);
    else
        printf ("%" PRIu64 " requests done, %" PRIu64 " rejected, %" PRIu64 " unknown",
                report->done, report->refused, report->unknown);
    printf (", digest %016" PRIx64 "\n", report->digest);
}

static void ended (void *context, uint64_t seed, const void *ended_report, const char *error)
{
    simulate_t *self = context;
    const simulation_report_t *report = ended_report;
    self->failed += error != NULL;
    self->steps += report->steps;
    self->restarts += report->restarts;
    self->done += report->done + report->jobs_succeeded + report->jobs_cancelled;
    self->undecided += report->undecided;
    if (error) {
        simulation_options_t options = self->options;
        options.seed = seed;
        shrink_print_command (&options);
        printf (": %s\n", error);
        if (!*self->failure) {
            self->failed_seed = seed;
            snprintf (self->failure, sizeof self->failure, "%s", error);
        }
    }
    if (self->verbose)
        print_report (self, seed, report, error != NULL);
    fflush (stdout);
}

static void print_sum (const simulate_t *self)
{
    printf ("%" PRIu64 " seeds: %" PRIu64 " failed; %" PRIu64 " steps, %" PRIu64
            " restarts, %" PRIu64 " %s\n",
            self->last - self->first + 1, self->failed, self->steps, self->restarts, self->done,
            self->options.workers ? "jobs ended" : "requests done");
    if (self->undecided)
        printf ("%" PRIu64 " histories are too complex to decide whether they are linearizable\n",
                self->undecided);
}

static int run_simulate (options_t *options)
{
    nexus_error_t error = {0};
    simulate_t self = {0};
    if (planted_plant (options_text (options, "plant"), &error) || parse (options, &self, &error))
        return command_fail (&error);
    FILE *trace = self.options.trace;
    seeds_t seeds = {.first = self.first,
                     .last = self.last,
                     .processes = trace ? 1 : (unsigned)self.processes,
                     .report_size = sizeof (simulation_report_t),
                     .run = run_seed,
                     .ended = ended,
                     .context = &self};
    if (seeds_run (&seeds, &error))
        return command_fail (&error);
    print_sum (&self);
    if (*self.failure && !options_flag (options, "no-shrink") && !trace) {
        self.options.seed = self.failed_seed;
        self.options = shrink (&self.options, self.failure);
        shrink_print (&self.options);
    }
    if (trace && fclose (trace)) {
        nexus_error_set (&error, NEXUS_IO, "--trace: cannot write %s: %s",
                         options_text (options, "trace"), strerror (errno));
        return command_fail (&error);
    }
    return self.failed ? 1 : 0;
}

const command_t command_simulate = {
    .section = "Development",
    .name = "simulate",
    .summary = "Test simulated clusters with injected faults",
    .details =
        "Runs a cluster for each seed, with the same code as real nodes, in virtual time. The "
        "network, the disks and the nodes fail as the profile says. Without --workers, clients "
        "write and read keys. With --workers, clients submit and cancel jobs. Raft's invariants "
        "are checked after each step. After the last fault, all requests must be answered and all "
        "jobs must end.\n\n"
        "For a seed that fails, the command to run it again is printed, with the reason. For the "
        "first one, a smaller simulation that fails in the same way is searched. Exit code: 0 if "
        "no seed failed, else 1.",
    .example = "nexus simulate --seeds 1..100\n"
               "nexus simulate --seeds 7 --trace trace.txt",
    .options = simulate_options,
    .run = run_simulate,
};
