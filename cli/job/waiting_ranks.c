/*  waiting_ranks - prints which ranks wait in calls of communicators, and for whom */
#include "cli/job/waiting_ranks.h"

#include "cli/client/printable.h"
#include "runtime/record/units.h"

#include <inttypes.h>
#include <stdio.h>

void waiting_ranks_print (const job_profile_t *profile, size_t most)
{
    size_t count = 0;
    for (size_t i = 0; i < profile->ranks.count; i++) {
        const rank_profile_t *rank = &profile->ranks.items[i];
        if (rank->waits_for && *rank->waits_for && count++ < most)
            printable_print (stdout, "%-11srank %" PRIu64 ", %s: for %s\n",
                             count == 1 ? "Waiting" : "", rank->rank,
                             figure_duration ((int64_t)rank->stalled_ms).text, rank->waits_for);
    }
    if (count > most)
        printf ("%-11sand %zu more: nexus job top %s --once\n", "", count - most, profile->job_id);
}
