/*  release_gap - says which releases of other nodes fit, and why one is refused

    Pure. messages/release.h has the rule.
*/
#pragma once

#include "actors/protocol/messages/api.h"
#include "actors/protocol/messages/release.h"

/*  In the records of a node of 0.4.0 or an earlier release, which does not name its own. */
enum { RELEASE_UNSAID = 4 };

/*  Fits into the reason of a worker. */
typedef struct {
    char text[201];
} release_text_t;

/*  Returns true if a node of this release works with this one. */
bool release_fits (uint64_t release);

/*  Returns "worker w1 has Nexus 0.5, which is too old for 0.7: " and the remedies. kind is "worker" or
    "master". The text is empty if the release fits. */
release_text_t release_explain (const char *kind, const char *name, uint64_t release);
