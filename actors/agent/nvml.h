/*  nvml - reads the state of NVIDIA GPUs

    The NVIDIA Management Library belongs to the driver (libnvidia-ml.so.1). It is loaded when the
    worker runs, so machines without GPUs need nothing. It is open only during a call, because
    nvidia-smi cannot reset a GPU that any process uses. Calls can take seconds, or for ever if a GPU
    is broken, so a worker makes them in a short process (nvml_probe.h).
*/
#pragma once

#include "actors/protocol/gpu_names.h"
#include "actors/protocol/messages/usage_sample.h"
#include "runtime/array.h"
#include "runtime/error.h"

/*  A GPU, or a MIG instance: a part of a GPU that programs use like a whole one. */
typedef struct {
    unsigned index;    /* of the GPU, as nvidia-smi shows it */
    unsigned ordinal;  /* the same, among the GPUs that this process may open */
    bool is_forbidden; /* this process may not open it */
    bool is_instance;
    char uuid[GPU_UUID_SIZE];     /* empty: the GPU does not answer */
    char gpu_uuid[GPU_UUID_SIZE]; /* of the whole GPU */
    char name[96];
    uint64_t memory; /* bytes; 0: not known */
    char fault[200]; /* why ranks cannot use it; empty: they can */
    char file[GPU_DEVICE_SIZE]; /* "/dev/nvidia3", of the whole GPU; empty: not known */
    usage_figures_t used;       /* an instance has the temperature of its GPU */
} nvml_device_t;
typedef ARRAY (nvml_device_t) nvml_devices_t;

/*  Returns whether this machine has the library. It does not start the driver. */
bool nvml_is_installed (void);

/*  Appends all devices, by index. A GPU that has MIG instances appears only as these. Returns -1 with
    NEXUS_NOT_FOUND if this machine does not have the library, or with another error if the driver
    does not work. */
int nvml_list (nvml_devices_t *devices, nexus_error_t *error);
