/*  cuda_probe - tries CUDA in a short process */
#include "actors/agent/cuda_probe.h"

#include "actors/protocol/messages/job.h"

#include <dlfcn.h>
#include <stdlib.h>

enum { UUID_BYTES = 16 };

/* clang-format off */
#define RECORD_SELF probed_gpu_t
RECORD_DEFINE (probed_gpu, 0, 0, "A GPU as CUDA sees it.", PROBED_GPU)
#undef RECORD_SELF
#define RECORD_SELF cuda_probe_t
RECORD_DEFINE (cuda_probe, 0, 0, "What CUDA finds on this machine.", CUDA_PROBE)
#undef RECORD_SELF
/* clang-format on */

/*  ---- the probe ------------------------------------------------------------------------------ */

/*  The functions of the driver's library that we use, as cuda.h describes them. They return 0 or an error
    code. They work without the module for GPUs, and take no memory on a GPU. */
typedef struct {
    int (*init) (unsigned flags);
    int (*get_count) (int *count);
    int (*get_device) (int *device, int number);
    int (*get_uuid) (uint8_t uuid[UUID_BYTES], int device);
} driver_t;

/*  Returns the number of GPUs. */
static int start_driver (driver_t *self)
{
    int count = 0;
    void *library = dlopen ("libcuda.so.1", RTLD_NOW | RTLD_LOCAL);
    if (!library)
        return 0;
    *(void **)&self->init = dlsym (library, "cuInit");
    *(void **)&self->get_count = dlsym (library, "cuDeviceGetCount");
    *(void **)&self->get_device = dlsym (library, "cuDeviceGet");
    *(void **)&self->get_uuid = dlsym (library, "cuDeviceGetUuid");
    if (!self->init || !self->get_count || !self->get_device || !self->get_uuid || self->init (0) ||
        self->get_count (&count))
        return 0;
    return count < GPUS_MAX ? count : GPUS_MAX;
}

static const char *read_uuid (const driver_t *driver, int number, arena_t *arena)
{
    int device;
    uint8_t bytes[UUID_BYTES];
    if (driver->get_device (&device, number) || driver->get_uuid (bytes, device))
        return "";
    const char *text = "GPU-";
    for (int i = 0; i < UUID_BYTES; i++) {
        bool begins_group = i == 4 || i == 6 || i == 8 || i == 10;
        text = arena_printf (arena, "%s%s%02x", text, begins_group ? "-" : "", bytes[i]);
    }
    return text;
}

static const char *find_lack (int (*check) (int gpu, nexus_error_t *error), int gpu, arena_t *arena)
{
    nexus_error_t error;
    return check (gpu, &error) < 0 ? arena_printf (arena, "%.300s", error.text) : "";
}

int cuda_probe_main (int (*check) (int gpu, nexus_error_t *error))
{
    driver_t driver = {0};
    arena_t arena;
    arena_init (&arena, 0, NULL, 0);
    unsetenv ("CUDA_VISIBLE_DEVICES");
    setenv ("CUDA_DEVICE_ORDER", "PCI_BUS_ID", 1); /* as for ranks */
    int count = start_driver (&driver);
    cuda_probe_t probe = {.lacks = find_lack (check, -1, &arena)};
    probe.gpus.items = arena_alloc (&arena, ((size_t)count + 1) * sizeof (probed_gpu_t));
    for (int i = 0; probe.gpus.items && i < count; i++)
        probe.gpus.items[probe.gpus.count++] =
            (probed_gpu_t){read_uuid (&driver, i, &arena), find_lack (check, i, &arena)};
    int status = self_query_answer (&cuda_probe_record, &probe);
    arena_reset (&arena);
    return status;
}

/*  ---- the worker ----------------------------------------------------------------------------- */

self_query_t cuda_probe_query (const char *program)
{
    return (self_query_t){
        .program = program, .argument = CUDA_PROBE_ARGUMENT, .kind = &cuda_probe_record};
}
