/*  kept_changes - which changes of a merged chunk an aggregator keeps, and how fast a group may make them

    A rank that is behind gets the kept changes instead of the parameters. While it fetches either, the group
    makes further changes. So a rank catches up in *laps*: in each one it fetches all of the model once, and the
    group opens only so many rounds that their changes are still kept in the next lap.

        read the model     the group makes up to 4 cycles; the rank may then request 1 more
        get the changes    the group makes up to 2 cycles, which the rank gets in its ordinary merges

    Pure functions.
*/
#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/*  A result and the state of a chunk have room for no more. */
enum { KEPT_CHANGES_MAX = 8 };
#define KEPT_CHANGES_LACKING SIZE_MAX

/*  Returns how many of count changes stay when another one is added. All have one codec, and together they are
    smaller than the parameters. */
size_t kept_changes_retain (size_t count, bool is_same_codec, size_t parameter_bytes,
                            size_t change_bytes);
/*  Returns how many of the last count changes lead from a rank's version to the newest one; or
    KEPT_CHANGES_LACKING: the rank needs the parameters. */
size_t kept_changes_select (size_t count, uint64_t rank_version, uint64_t version);
/*  Returns how many rounds the group may open during a lap: at least a cycle. behind: the rounds that the rank
    lacks at its beginning; UINT64_MAX: it has no model. */
uint64_t kept_changes_allow_rounds (uint64_t behind, uint64_t fragments);
