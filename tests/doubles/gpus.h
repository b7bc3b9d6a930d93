/*  gpus - the GPUs that the test doubles of NVIDIA's libraries pretend to have

    The file that NEXUS_TEST_GPUS names has a word for each GPU, and is read again at each call. Without the
    variable there is one GPU that works.

        ok          it works
        busy        it works, and computes
        ecc         its memory is damaged
        lost        it does not answer
        gone        it is lost, and the driver does not count it any more
        forbidden   this process may not open it; NVML counts it, CUDA does not
        skipped     it works for NVML, and CUDA does not count it
        mig         it is divided into two MIG instances
        mig-empty   it is in MIG mode, without instances
        old         it has compute capability 7.0, no sensors, and the first version of the figures of memory
        virtual     it has no stream-ordered allocator
        hung        NVML never ends its start
        crashing    NVML kills its process at the start
*/
#pragma once

#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { DOUBLE_GPUS_MAX = 16 };

typedef struct {
    int count;
    struct {
        int id; /* its place in the file: the first byte of its UUID, whose other bytes are 0 */
        char state[16];
    } items[DOUBLE_GPUS_MAX];
} double_gpus_t;

/*  Returns the GPUs whose state is not among these: " gone lost ". */
static inline double_gpus_t double_read_gpus (const char *without)
{
    const char *path = getenv ("NEXUS_TEST_GPUS");
    if (!path)
        return (double_gpus_t){1, {{0, "ok"}}};
    double_gpus_t gpus = {0};
    char state[16], word[20];
    FILE *file = fopen (path, "r");
    for (int id = 0; file && id < DOUBLE_GPUS_MAX && fscanf (file, "%15s", state) == 1; id++) {
        snprintf (word, sizeof (word), " %s ", state);
        if (strstr (without, word))
            continue;
        gpus.items[gpus.count].id = id;
        memcpy (gpus.items[gpus.count++].state, state, sizeof (state));
    }
    if (file)
        fclose (file);
    return gpus;
}

/*  What CUDA does not count. */
#define DOUBLE_NOT_IN_CUDA " gone forbidden skipped mig-empty "

static inline bool double_gpu_is (const double_gpus_t *gpus, int number, const char *state)
{
    return number >= 0 && number < gpus->count && !strcmp (gpus->items[number].state, state);
}
