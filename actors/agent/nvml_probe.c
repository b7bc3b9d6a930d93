/*  nvml_probe - reads the state of NVIDIA GPUs in a short process */
#include "actors/agent/nvml_probe.h"

#include <stdio.h>

enum { WAIT_MS = 200 };

/* clang-format off */
#define LISTED_GPU(F) \
    F (UINT, index, _, .max = 1023, .doc = "As nvidia-smi shows it.") \
    F (UINT, ordinal, _, .max = 1023, .doc = "The same, among the GPUs that the worker may open.") \
    F (BOOL, is_forbidden, _, .doc = "The worker may not open it.") \
    F (BOOL, is_instance, _, .doc = "It is a MIG instance.") \
    F (STRING, uuid, _, .max = 95, .doc = "Empty: it does not answer.") \
    F (STRING, gpu_uuid, _, .max = 95, .doc = "Of the whole GPU.") \
    F (STRING, name, _, .max = 95, .doc = "Its model.") \
    F (UINT, memory, _, .unit = "bytes", .doc = "0: not known.") \
    F (STRING, fault, _, .max = 199, .doc = "Why ranks cannot use it; empty: they can.") \
    F (STRING, file, _, .since = 3, .max = 23, .doc = "The device file of the whole GPU; empty: not known.") \
    F (RECORD, used, usage_figures, .since = 3, .doc = "Now.")
RECORD_DECLARE (listed_gpu, LISTED_GPU)
#define RECORD_SELF listed_gpu_t
RECORD_DEFINE (listed_gpu, 0, 0, "A GPU or a MIG instance as NVML sees it.", LISTED_GPU)
#undef RECORD_SELF

/*  The installed program may be newer than the running worker, so fields are only appended. */
#define NVML_PROBE(F) \
    F (STRING, fault, _, .max = 300, .doc = "Why the driver does not work; empty: it does.") \
    F (RECORDS, gpus, listed_gpu, .max = 1024, .doc = "By index.")
RECORD_DECLARE (nvml_probe, NVML_PROBE)
#define RECORD_SELF nvml_probe_t
RECORD_DEFINE (nvml_probe, 0, 0, "What NVML finds on this machine.", NVML_PROBE)
#undef RECORD_SELF
/* clang-format on */

int nvml_probe_main (void)
{
    nexus_error_t error = {NEXUS_OK, ""};
    nvml_devices_t devices = {0};
    ARRAY (listed_gpu_t) listed = {0};
    nvml_list (&devices, &error);
    for (size_t i = 0; i < devices.count; i++) {
        const nvml_device_t *gpu = &devices.items[i];
        *array_add (&listed) = (listed_gpu_t){.index = gpu->index,
                                              .ordinal = gpu->ordinal,
                                              .is_forbidden = gpu->is_forbidden,
                                              .is_instance = gpu->is_instance,
                                              .uuid = gpu->uuid,
                                              .gpu_uuid = gpu->gpu_uuid,
                                              .name = gpu->name,
                                              .memory = gpu->memory,
                                              .fault = gpu->fault,
                                              .file = gpu->file,
                                              .used = gpu->used};
    }
    int status = self_query_answer (&nvml_probe_record,
                                    &(nvml_probe_t){error.text, {listed.items, listed.count}});
    array_free (&listed);
    array_free (&devices);
    return status;
}

self_query_t nvml_probe_query (const char *program)
{
    return (self_query_t){
        .program = program, .argument = NVML_PROBE_ARGUMENT, .kind = &nvml_probe_record};
}

static int take_devices (const nvml_probe_t *probe, nvml_devices_t *devices, nexus_error_t *error)
{
    if (*probe->fault)
        return nexus_error_set (error, NEXUS_IO, "%s", probe->fault);
    for (size_t i = 0; i < probe->gpus.count; i++) {
        const listed_gpu_t *listed = &probe->gpus.items[i];
        nvml_device_t gpu = {.index = (unsigned)listed->index,
                             .ordinal = (unsigned)listed->ordinal,
                             .is_forbidden = listed->is_forbidden,
                             .is_instance = listed->is_instance,
                             .memory = listed->memory,
                             .used = listed->used};
        snprintf (gpu.uuid, sizeof (gpu.uuid), "%s", listed->uuid);
        snprintf (gpu.gpu_uuid, sizeof (gpu.gpu_uuid), "%s", listed->gpu_uuid);
        snprintf (gpu.name, sizeof (gpu.name), "%s", listed->name);
        snprintf (gpu.fault, sizeof (gpu.fault), "%s", listed->fault);
        snprintf (gpu.file, sizeof (gpu.file), "%s", listed->file);
        *array_add (devices) = gpu;
    }
    return 1;
}

int nvml_probe_list (self_query_t *query, int limit_ms, nvml_devices_t *devices,
                     nexus_error_t *error)
{
    nexus_error_t failure = {NEXUS_NOT_FOUND, ""};
    nvml_probe_t probe;
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    /*  A machine without the driver needs no child. */
    int rc = query->program && (query->pid || nvml_is_installed ())
                 ? self_query_ask (query, WAIT_MS, limit_ms, &arena, &probe, &failure)
                 : -1;
    if (rc > 0)
        rc = take_devices (&probe, devices, error);
    else if (rc < 0 && failure.code == NEXUS_NOT_FOUND)
        rc = nvml_list (devices, error) ? -1 : 1;
    else if (rc < 0)
        nexus_error_set (error, failure.code, "%s", failure.text);
    arena_reset (&arena);
    return rc;
}
