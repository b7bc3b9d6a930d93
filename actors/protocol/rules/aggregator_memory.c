/*  aggregator_memory - what an aggregator of merges needs of its worker */
#include "actors/protocol/rules/aggregator_memory.h"

/*  Momentum, two residuals, the last changes, and three sums. */
enum { SPILLED_ARRAYS = 7 };
/*  The records of a chunk, and the gaps in shared memory, are a small share of the parameters. */
enum { OVERHEAD_SHARE = 32 };
/*  What a rank may have on its way; the steps and answers that follow from it are not larger. */
#define WINDOW_BYTES   (UINT64_C (256) << 20)
#define PARAMETERS_MAX (UINT64_C (1) << 56) /* no sum below overflows */

static uint64_t lower (uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

aggregator_memory_t aggregator_memory (uint64_t parameters)
{
    uint64_t part = lower (parameters, PARAMETERS_MAX) * sizeof (float);
    uint64_t disk = SPILLED_ARRAYS * part;
    uint64_t second = part + part / OVERHEAD_SHARE + lower (disk, AGGREGATOR_RESIDENT_BYTES);
    return (aggregator_memory_t){
        .in_use = second + lower (part, WINDOW_BYTES), .second = second, .disk = disk};
}
