/*  release_gap - finds the release of another node, and says why it is refused */
#include "actors/protocol/rules/release_gap.h"

#include "actors/protocol/messages/cluster_version.h"

#include <stdio.h>

bool release_fits (uint64_t release)
{
    return release >= RELEASE_OLDEST && release <= RELEASE + 1;
}

uint64_t release_of_worker (const worker_report_t *report)
{
    if (report->release != RELEASE_UNSAID || report->features & WORKER_FEATURE_MODELS)
        return report->release;
    if (report->features & WORKER_FEATURE_SIZING)
        return 3;
    return report->features & WORKER_FEATURE_MERGE ? 2 : 1;
}

uint64_t release_of_master (const gateway_state_t *state)
{
    if (state->release != RELEASE_UNSAID || state->version >= CLUSTER_VERSION_0_4)
        return state->release;
    if (state->version == CLUSTER_VERSION_0_3)
        return 3;
    return state->version ? 2 : 1;
}

uint64_t release_or_early (uint64_t release)
{
    return release > RELEASE_UNSAID ? release : RELEASE_EARLY;
}

release_text_t release_explain (const char *kind, const char *name, uint64_t release)
{
    release_text_t out = {""};
    const bool is_early = release == RELEASE_EARLY;
    if (!release_fits (release))
        (void)snprintf (out.text, sizeof (out.text),
                        "%.6s %.63s has Nexus 0.%u%s, which is too %s for 0.%d: " RELEASE_ADVICE,
                        kind, name, (unsigned)(uint16_t)(is_early ? RELEASE_UNSAID : release),
                        is_early ? " or earlier" : "", release < RELEASE ? "old" : "new", RELEASE);
    return out;
}
