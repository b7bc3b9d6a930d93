/*  release_gap - finds the release of another node, and says why it is refused

    Pure. messages/release.h has the rule. Nodes name their release since 0.5.0, and what earlier ones
    send shows theirs.
*/
#pragma once

#include "actors/protocol/messages/api.h"
#include "actors/protocol/messages/release.h"

enum {
    RELEASE_UNSAID = 4, /* in a record of a node that does not name its release */
    RELEASE_EARLY = 0   /* 0.4.0 or an earlier one */
};

/*  Fits into the reason of a worker. */
typedef struct {
    char text[201];
} release_text_t;

/*  Returns true if a node of this release works with this one. */
bool release_fits (uint64_t release);

uint64_t release_of_worker (const worker_report_t *report);
uint64_t release_of_master (const gateway_state_t *state);
/*  Returns RELEASE_EARLY unless this field of a record has a release that the sender has named. */
uint64_t release_or_early (uint64_t release);

/*  Returns "worker w1 has Nexus 0.3, which is too old for 0.5: " and the remedies. kind is "worker" or
    "master". The text is empty if the release fits. */
release_text_t release_explain (const char *kind, const char *name, uint64_t release);
