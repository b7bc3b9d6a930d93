/*  kept_changes - which changes of a merged chunk an aggregator keeps, and how fast a group may make them */
#include "actors/protocol/rules/kept_changes.h"

#include "runtime/planted.h"

enum {
    LONG_LAP_CYCLES = 4,
    /*  After such a lap, the base is so new that no push is rejected. */
    SHORT_LAP_CYCLES = 2,
};
/*  Besides both laps: a round that was open at the beginning, and the cycle that the rank requests. */
_Static_assert(LONG_LAP_CYCLES + SHORT_LAP_CYCLES + 2 <= KEPT_CHANGES_MAX, "the changes are kept");

size_t kept_changes_retain (size_t count, bool is_same_codec, size_t parameter_bytes,
                            size_t change_bytes)
{
    size_t room = (parameter_bytes - 1) / change_bytes;
    if (room > KEPT_CHANGES_MAX || PLANTED (CHANGES_PILE_UP))
        room = KEPT_CHANGES_MAX;
    if (!is_same_codec || !room)
        return 0;
    return count < room ? count : room - 1;
}

size_t kept_changes_select (size_t count, uint64_t rank_version, uint64_t version)
{
    return rank_version <= version && version - rank_version <= count
               ? (size_t)(version - rank_version)
               : KEPT_CHANGES_LACKING;
}

uint64_t kept_changes_allow_rounds (uint64_t behind, uint64_t fragments)
{
    const uint64_t kept = KEPT_CHANGES_MAX * fragments, most = SHORT_LAP_CYCLES * fragments;
    if (behind > kept)
        return LONG_LAP_CYCLES * fragments;
    const uint64_t room = kept - behind;
    return room < fragments ? fragments : room < most ? room : most;
}
