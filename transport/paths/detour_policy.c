#include "transport/paths/detour_policy.h"

static bool is_better (const detour_option_t *a, const detour_option_t *b)
{
    if (a->kind != b->kind)
        return a->kind < b->kind;
    if (a->avoided != b->avoided)
        return b->avoided;
    if (a->leader != b->leader)
        return b->leader;
    return a->round_trip_us < b->round_trip_us;
}

int detour_choose (const detour_option_t *options, size_t count, int64_t now_ms)
{
    const detour_option_t *best = NULL;
    int64_t first_ms = now_ms;
    for (const detour_option_t *option = options; option < options + count; option++) {
        if (option->outcome != DETOUR_WORKS)
            continue;
        if (!best || is_better (option, best))
            best = option;
        if (option->works_ms < first_ms)
            first_ms = option->works_ms;
    }
    if (!best)
        return -1;
    /*  A host that is a last resort waits longer: the others may be far away. */
    int64_t grace_ms = best->avoided || best->leader ? 4 * DETOUR_GRACE_MS : DETOUR_GRACE_MS;
    for (size_t i = 0; i < count && now_ms - first_ms < grace_ms; i++)
        if (options[i].outcome == DETOUR_PENDING && options[i].kind == best->kind &&
            best->kind != PATH_BACK && !options[i].avoided)
            return -1;
    return (int)(best - options);
}
