/*  planted_test - checks that the simulator finds bugs that were added on purpose

    In a build with -DNEXUS_PLANTED_BUGS=ON (preset "planted"), it turns on the bugs of
    runtime/planted.h one by one, and runs seeds until one fails. It prints the table of
    docs/internals/simulation.md. The test fails if no seed finds a bug, or if a seed fails without a bug. In
    other builds it only checks that these bugs cannot be turned on.

        planted_test [NAME ...]     test only these bugs, and search from the first seed
*/
#include "cli/simulate/simulation.h"
#include "cli/simulate/seeds.h"
#include "runtime/planted.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

enum { SOUND_SEEDS = 12, SEEDS_MAX = 2500 };

/*  Few seeds find these bugs, so the one that did is tried first. After a change of the simulation
    it may find nothing. The search then begins at the first seed, and prints the new one. */
static const uint64_t known_seeds[PLANTED_AGGREGATION] = {
    [PLANTED_TRUNCATE_KEEPS_WRITES] = 1101,
    [PLANTED_LEASE_FORGOTTEN] = 905,
};

/*  Odd seeds have five masters, and even ones have three. */
static unsigned masters_of (uint64_t seed)
{
    return seed % 2 ? 5 : 3;
}

typedef struct {
    uint64_t seeds, seed; /* number of seeds that ran; the first one that failed, or 0 */
    uint64_t steps;       /* steps of all seeds together */
    char text[200];
} hunt_t;

static int run (void *context, uint64_t seed, void *report, nexus_error_t *error)
{
    (void)context;
    simulation_options_t options = {.seed = seed, .masters = masters_of (seed)};
    return simulation_run (&options, report, error);
}

static void ended (void *context, uint64_t seed, const void *report, const char *error)
{
    hunt_t *hunt = context;
    hunt->seeds++;
    hunt->steps += ((const simulation_report_t *)report)->steps;
    if (!error || (hunt->seed && hunt->seed < seed))
        return;
    hunt->seed = seed;
    snprintf (hunt->text, sizeof hunt->text, "%s", error);
}

static void hunt (uint64_t first, uint64_t last, hunt_t *ret_hunt)
{
    nexus_error_t error;
    *ret_hunt = (hunt_t){0};
    seeds_t seeds = {.first = first,
                     .last = last,
                     .report_size = sizeof (simulation_report_t),
                     .until_failed = true,
                     .run = run,
                     .ended = ended,
                     .context = ret_hunt};
    if (seeds_run (&seeds, &error)) {
        fprintf (stderr, "%s\n", error.text);
        exit (1);
    }
}

/*  Returns the description of a failure without its time and place ("step 12, 3.4 s: m1 ..."). */
static const char *what (const char *text)
{
    const char *colon = strstr (text, " s: ");
    return colon ? colon + 4 : text;
}

/*  Returns 1 if no seed finds the bug. */
static int find (planted_t id, uint64_t known_seed)
{
    const planted_bug_t *bug = planted_bug (id);
    struct timespec begin, end;
    hunt_t found = {0};
    clock_gettime (CLOCK_MONOTONIC, &begin);
    planted_plant (bug->name, NULL);
    if (known_seed)
        hunt (known_seed, known_seed, &found);
    if (!found.seed)
        hunt (1, SEEDS_MAX, &found);
    planted_plant (NULL, NULL);
    clock_gettime (CLOCK_MONOTONIC, &end);
    printf ("| `%s` | %s | ", bug->name, bug->doc);
    if (found.seed)
        printf ("%" PRIu64 ", of %u masters", found.seed, masters_of (found.seed));
    else
        printf ("not found in %d", SEEDS_MAX);
    printf (" | %" PRIu64 " | %.1f s | %s |\n", found.steps,
            (double)(end.tv_sec - begin.tv_sec) + (double)(end.tv_nsec - begin.tv_nsec) / 1e9,
            what (found.text));
    fflush (stdout);
    return found.seed == 0;
}

static bool is_wanted (const char *name, int argc, char **argv)
{
    bool wanted = argc < 2;
    for (int i = 1; i < argc; i++)
        wanted |= strcmp (argv[i], name) == 0;
    return wanted;
}

static int try_all (int argc, char **argv)
{
    hunt_t sound;
    int missed = 0;
    hunt (1, SOUND_SEEDS, &sound);
    if (sound.seed) {
        printf ("seed %" PRIu64 " fails without any planted bug: %s\n", sound.seed, sound.text);
        return 1;
    }
    printf ("| bug | what it does | found by seed | steps | time | what broke |\n"
            "| --- | --- | --- | --- | --- | --- |\n");
    for (planted_t id = PLANTED_NONE + 1; id < PLANTED_AGGREGATION; id++)
        if (is_wanted (planted_bug (id)->name, argc, argv))
            missed += find (id, argc < 2 ? known_seeds[id] : 0);
    if (missed)
        printf ("%d planted bugs were not found\n", missed);
    return missed ? 1 : 0;
}

int main (int argc, char **argv)
{
    nexus_error_t error;
    if (planted_plant (planted_bug (PLANTED_NONE + 1)->name, &error)) {
        printf ("nothing to find: %s\n", error.text);
        return error.code == NEXUS_INVALID && !strstr (error.text, "configure") ? 1 : 0;
    }
    planted_plant (NULL, NULL);
    return try_all (argc, argv);
}
