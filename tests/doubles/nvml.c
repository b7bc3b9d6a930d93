/*  nvml - stands for the NVIDIA driver's library in tests, on machines without a GPU

    This is a test double: it knows no hardware. It has the GPUs of gpus.h, and answers as NVIDIA's nvml.h
    says for a process without privileges. */
#include "gpus.h"

#include <signal.h>
#include <unistd.h>

#define EXPORT __attribute__ ((visibility ("default")))
enum { NOT_SUPPORTED = 3, NO_PERMISSION = 4, NOT_FOUND = 6, LOST = 15 };
enum { INSTANCES_MAX = 7, RESERVED = 16 << 20 };

typedef struct {
    unsigned long long total, free, used;
} memory_info_t;

typedef struct {
    unsigned version;
    unsigned long long total, reserved, free, used;
} memory_info_v2_t;

typedef struct {
    int gpu;      /* its index */
    int instance; /* from 1; 0: the whole GPU */
} device_t;

static double_gpus_t gpus;
static device_t devices[DOUBLE_GPUS_MAX][INSTANCES_MAX + 1];

/*  How often the library is open. While it is, nvidia-smi could not reset a GPU. */
EXPORT int nvml_double_users;

EXPORT int nvmlInit_v2 (void);
EXPORT int nvmlShutdown (void);
EXPORT const char *nvmlErrorString (int code);
EXPORT int nvmlSystemGetDriverVersion (char *text, unsigned size);
EXPORT int nvmlDeviceGetCount_v2 (unsigned *count);
EXPORT int nvmlDeviceGetHandleByIndex_v2 (unsigned index, device_t **device);
EXPORT int nvmlDeviceGetName (const device_t *device, char *text, unsigned size);
EXPORT int nvmlDeviceGetUUID (const device_t *device, char *text, unsigned size);
EXPORT int nvmlDeviceGetMinorNumber (const device_t *device, unsigned *minor);
EXPORT int nvmlDeviceGetCudaComputeCapability (const device_t *device, int *major, int *minor);
EXPORT int nvmlDeviceGetMemoryInfo (const device_t *device, memory_info_t *info);
EXPORT int nvmlDeviceGetMemoryInfo_v2 (const device_t *device, memory_info_v2_t *info);
EXPORT int nvmlDeviceGetUtilizationRates (const device_t *device, unsigned percent[2]);
EXPORT int nvmlDeviceGetTemperature (const device_t *device, int sensor, unsigned *celsius);
EXPORT int nvmlDeviceGetTotalEccErrors (const device_t *device, int type, int period,
                                        unsigned long long *count);
EXPORT int nvmlDeviceGetMigMode (const device_t *device, unsigned *current, unsigned *pending);
EXPORT int nvmlDeviceGetMaxMigDeviceCount (const device_t *device, unsigned *count);
EXPORT int nvmlDeviceGetMigDeviceHandleByIndex (const device_t *device, unsigned index,
                                                device_t **instance);

static bool is_divided (const device_t *device)
{
    return double_gpu_is (&gpus, device->gpu, "mig") ||
           double_gpu_is (&gpus, device->gpu, "mig-empty");
}

int nvmlInit_v2 (void)
{
    gpus = double_read_gpus (" gone ");
    for (int i = 0; i < gpus.count; i++) {
        while (double_gpu_is (&gpus, i, "hung"))
            pause ();
        if (double_gpu_is (&gpus, i, "crashing"))
            raise (SIGKILL);
    }
    nvml_double_users++;
    return 0;
}

int nvmlShutdown (void)
{
    nvml_double_users--;
    return 0;
}

int nvmlSystemGetDriverVersion (char *text, unsigned size)
{
    snprintf (text, size, "test double");
    return 0;
}

const char *nvmlErrorString (int code)
{
    return code == LOST            ? "GPU is lost"
           : code == NO_PERMISSION ? "Insufficient Permissions"
                                   : "Unknown Error";
}

int nvmlDeviceGetCount_v2 (unsigned *count)
{
    *count = (unsigned)gpus.count;
    return 0;
}

int nvmlDeviceGetHandleByIndex_v2 (unsigned index, device_t **device)
{
    *device = &devices[index][0];
    **device = (device_t){(int)index, 0};
    return double_gpu_is (&gpus, (int)index, "lost")        ? LOST
           : double_gpu_is (&gpus, (int)index, "forbidden") ? NO_PERMISSION
                                                            : 0;
}

int nvmlDeviceGetName (const device_t *device, char *text, unsigned size)
{
    snprintf (text, size, "Test double%s", device->instance ? " MIG" : "");
    return 0;
}

int nvmlDeviceGetUUID (const device_t *device, char *text, unsigned size)
{
    snprintf (text, size, "%s-%02x%02x0000-0000-0000-0000-000000000000",
              device->instance ? "MIG" : "GPU", gpus.items[device->gpu].id, device->instance);
    return 0;
}

/*  As on many machines, the device files have another order than the indices. */
int nvmlDeviceGetMinorNumber (const device_t *device, unsigned *minor)
{
    *minor = (unsigned)gpus.items[device->gpu].id ^ 1U;
    return device->instance || double_gpu_is (&gpus, device->gpu, "old") ? NOT_SUPPORTED : 0;
}

int nvmlDeviceGetCudaComputeCapability (const device_t *device, int *major, int *minor)
{
    *major = 7;
    *minor = double_gpu_is (&gpus, device->gpu, "old") ? 0 : 5;
    return 0;
}

int nvmlDeviceGetMemoryInfo (const device_t *device, memory_info_t *info)
{
    if (is_divided (device) && !device->instance)
        return NO_PERMISSION;
    info->total = device->instance ? 1ULL << 29 : 1ULL << 30;
    info->used = RESERVED + (double_gpu_is (&gpus, device->gpu, "busy") ? info->total / 2 : 0);
    info->free = info->total - info->used;
    return 0;
}

int nvmlDeviceGetMemoryInfo_v2 (const device_t *device, memory_info_v2_t *info)
{
    memory_info_t first;
    if (info->version != 0x02000028 || double_gpu_is (&gpus, device->gpu, "old"))
        return NOT_SUPPORTED;
    const int code = nvmlDeviceGetMemoryInfo (device, &first);
    if (!code)
        *info = (memory_info_v2_t){info->version, first.total, RESERVED, first.free,
                                   first.used - RESERVED};
    return code;
}

int nvmlDeviceGetUtilizationRates (const device_t *device, unsigned percent[2])
{
    if (is_divided (device) || double_gpu_is (&gpus, device->gpu, "old"))
        return NOT_SUPPORTED;
    percent[0] = double_gpu_is (&gpus, device->gpu, "busy") ? 90 : 0;
    percent[1] = percent[0] / 2;
    return 0;
}

int nvmlDeviceGetTemperature (const device_t *device, int sensor, unsigned *celsius)
{
    if (sensor || device->instance || double_gpu_is (&gpus, device->gpu, "old"))
        return NOT_SUPPORTED;
    *celsius = double_gpu_is (&gpus, device->gpu, "busy") ? 70 : 30;
    return 0;
}

int nvmlDeviceGetTotalEccErrors (const device_t *device, int type, int period,
                                 unsigned long long *count)
{
    (void)type, (void)period;
    *count = double_gpu_is (&gpus, device->gpu, "ecc") ? 2 : 0;
    return 0;
}

int nvmlDeviceGetMigMode (const device_t *device, unsigned *current, unsigned *pending)
{
    *current = *pending = is_divided (device);
    return double_gpu_is (&gpus, device->gpu, "old") ? NOT_SUPPORTED : 0;
}

int nvmlDeviceGetMaxMigDeviceCount (const device_t *device, unsigned *count)
{
    *count = is_divided (device) ? INSTANCES_MAX : 0;
    return 0;
}

/*  The indices of the instances have a gap, as after one was destroyed. */
int nvmlDeviceGetMigDeviceHandleByIndex (const device_t *device, unsigned index,
                                         device_t **instance)
{
    if (!double_gpu_is (&gpus, device->gpu, "mig") || (index != 0 && index != 2))
        return NOT_FOUND;
    *instance = &devices[device->gpu][index + 1];
    **instance = (device_t){device->gpu, (int)index + 1};
    return 0;
}
