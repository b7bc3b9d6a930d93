/*  cuda - loads the CUDA module

    Needs the NVIDIA driver on this machine, and libnexus-cuda.so beside libnexus or in the system's
    library path (docs/use/gpus.md). */
#pragma once

#include "actors/aggregator/cuda/module.h"

/*  Returns the module, or NULL with NEXUS_UNAVAILABLE and a text that says what is missing and how to get
    it. Tries once; then the answer stays the same. Thread-safe. */
const cuda_module_t *cuda_load (nexus_error_t *error);
/*  Returns -1 if the module cannot be loaded, or cannot work on the GPU with this number. For -1 it only
    loads the module. */
int cuda_check_gpu (int gpu, nexus_error_t *error);
