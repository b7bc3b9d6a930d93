/*  release_gap - says which releases of other nodes fit, and why one is refused */
#include "actors/protocol/rules/release_gap.h"

#include <stdio.h>

bool release_fits (uint64_t release)
{
    return release >= RELEASE_OLDEST && release <= RELEASE + 1;
}

release_text_t release_explain (const char *kind, const char *name, uint64_t release)
{
    release_text_t out = {""};
    const bool is_early = release <= RELEASE_UNSAID;
    if (!release_fits (release))
        (void)snprintf (out.text, sizeof (out.text),
                        "%.6s %.63s has Nexus 0.%u%s, which is too %s for 0.%d: " RELEASE_ADVICE,
                        kind, name, (unsigned)(uint16_t)(is_early ? RELEASE_UNSAID : release),
                        is_early ? " or earlier" : "", release < RELEASE ? "old" : "new", RELEASE);
    return out;
}
