/*  gpus - the I/O actor that finds the GPUs of this worker and watches them

    It asks the NVIDIA driver every 10 seconds (nvml_probe.h). A GPU that does not answer, or whose
    memory is damaged, gets no more ranks. If the driver hangs, that holds for all GPUs. If the
    variable CUDA_VISIBLE_DEVICES of the worker is set, only these GPUs are offered. On a machine
    without the driver, the configured number is offered as it is: such GPUs are not checked.

    At the start, and when the GPUs change, it also tries CUDA (cuda_probe.h). That shows whether ranks
    can exchange tensors on each GPU, and by which names they find it (gpu_names.h).

    It also warns if Triton cannot compile (compiler_probe.h), and looks again at each check until it can.

    Sends: gpu_states to "agent", after each change; gpu_samples to "memory_watch", after each check.
*/
#pragma once

#include "actors/protocol/messages/cluster.h"
#include "actors/protocol/gpu_names.h"
#include "runtime/behaviour.h"

typedef struct {
    uint64_t configured; /* resources.gpus of the worker's configuration; 0: all that exist */
    const char *program; /* nexus, for the probes; NULL: CUDA is not tried */
    gpu_names_t *names;  /* gets them; or NULL */
    int limit_ms;        /* for an answer of NVML; 0: SELF_QUERY_MS */
    uint64_t part, parts; /* gpu_part and gpu_parts of the configuration; parts 0: all GPUs */
    const char *package;        /* these two are for compiler_probe_run; NULL: it does not run */
    record_strings_t variables;
} gpus_args_t;

extern const behaviour_t gpus_behaviour; /* "gpus" */
