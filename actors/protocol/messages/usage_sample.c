/*  usage_sample - what a worker's machine, its GPUs and its ranks use at one moment */
#include "actors/protocol/messages/usage_sample.h"

/* clang-format off */
#define RECORD_SELF usage_figures_t
RECORD_DEFINE (usage_figures, 0, 0, "What is in use of a machine or a GPU.", USAGE_FIGURES)
#undef RECORD_SELF
#define RECORD_SELF gpu_sample_t
RECORD_DEFINE (gpu_sample, 0, 0, "The use of a GPU.", GPU_SAMPLE)
#undef RECORD_SELF
#define RECORD_SELF gpu_samples_t
RECORD_DEFINE (gpu_samples, 1040, 0, "The use of the GPUs of this worker.", GPU_SAMPLES)
#undef RECORD_SELF
#define RECORD_SELF rank_sample_t
RECORD_DEFINE (rank_sample, 0, 0, "What a rank uses.", RANK_SAMPLE)
#undef RECORD_SELF
#define RECORD_SELF usage_sample_t
RECORD_DEFINE (usage_sample, 1041, 0, "What is in use on a worker now.", USAGE_SAMPLE)
#undef RECORD_SELF
/* clang-format on */

const usage_figures_t usage_unknown = {USAGE_UNKNOWN, USAGE_UNKNOWN, USAGE_UNKNOWN,
                                       USAGE_UNKNOWN, USAGE_UNKNOWN, USAGE_UNKNOWN};

const usage_figures_t *usage_sample_find_gpu (const usage_sample_t *self, int64_t index)
{
    for (size_t i = 0; self && i < self->gpus.count; i++)
        if ((int64_t)self->gpus.items[i].index == index)
            return &self->gpus.items[i].used;
    return NULL;
}
