/*  nvml - reads the state of NVIDIA GPUs */
#include "actors/agent/nvml.h"

#include "actors/protocol/messages/job.h"

#include <dlfcn.h>
#include <stdio.h>

/*  The functions that we use, as nvml.h describes them. A device is an opaque pointer. All functions
    return 0 or an error code. */
typedef struct {
    unsigned long long total, free, used;
} memory_info_t;
typedef struct {
    unsigned version;
    unsigned long long total, reserved, free, used;
} memory_info_v2_t;
typedef struct {
    unsigned gpu, memory;
} utilization_t;
enum { ERROR_NOT_SUPPORTED = 3, ERROR_NO_PERMISSION = 4 };
enum { UNCORRECTED_ERRORS = 1, SINCE_DRIVER_START = 0, MIG_ENABLED = 1, SENSOR_OF_DIE = 0 };

typedef struct {
    const char *(*error_text) (int code);
    int (*init) (void);
    int (*shutdown) (void);
    int (*get_count) (unsigned *count);
    int (*get_device) (unsigned index, void **device);
    int (*get_name) (void *device, char *text, unsigned size);
    int (*get_uuid) (void *device, char *text, unsigned size);
    int (*get_memory) (void *device, memory_info_t *info);
    int (*get_ecc_errors) (void *device, int type, int period, unsigned long long *count);
    int (*get_minor) (void *device, unsigned *minor); /* or NULL, like the next three */
    int (*get_memory_v2) (void *device, memory_info_v2_t *info);
    int (*get_utilization) (void *device, utilization_t *percent);
    int (*get_temperature) (void *device, int sensor, unsigned *celsius);
    bool has_mig; /* drivers before version 450 do not have these: */
    int (*get_mig_mode) (void *device, unsigned *current, unsigned *pending);
    int (*get_instances_max) (void *device, unsigned *count);
    int (*get_instance) (void *device, unsigned index, void **instance);
} nvml_t;

/*  dlsym returns a data pointer, which ISO C does not convert to a function's. POSIX does. */
static bool find (void *library, const char *name, void *function)
{
    *(void **)function = dlsym (library, name);
    return *(void **)function != NULL;
}

static bool find_functions (nvml_t *self, void *library)
{
    (void)find (library, "nvmlDeviceGetMinorNumber", &self->get_minor);
    (void)find (library, "nvmlDeviceGetMemoryInfo_v2", &self->get_memory_v2);
    (void)find (library, "nvmlDeviceGetUtilizationRates", &self->get_utilization);
    (void)find (library, "nvmlDeviceGetTemperature", &self->get_temperature);
    self->has_mig = find (library, "nvmlDeviceGetMigMode", &self->get_mig_mode) &&
                    find (library, "nvmlDeviceGetMaxMigDeviceCount", &self->get_instances_max) &&
                    find (library, "nvmlDeviceGetMigDeviceHandleByIndex", &self->get_instance);
    return find (library, "nvmlInit_v2", &self->init) &&
           find (library, "nvmlDeviceGetCount_v2", &self->get_count) &&
           find (library, "nvmlErrorString", &self->error_text) &&
           find (library, "nvmlShutdown", &self->shutdown) &&
           find (library, "nvmlDeviceGetHandleByIndex_v2", &self->get_device) &&
           find (library, "nvmlDeviceGetName", &self->get_name) &&
           find (library, "nvmlDeviceGetUUID", &self->get_uuid) &&
           find (library, "nvmlDeviceGetMemoryInfo", &self->get_memory) &&
           find (library, "nvmlDeviceGetTotalEccErrors", &self->get_ecc_errors);
}

/*  Many GPUs have no ECC, and some no memory of their own. With MIG, the whole GPU needs privileges. */
static int ignore_missing (int code)
{
    return code == ERROR_NOT_SUPPORTED || code == ERROR_NO_PERMISSION ? 0 : code;
}

/*  What the driver does not tell stays unknown: with MIG, for example, how busy the GPU is. */
static void measure (const nvml_t *self, void *handle, usage_figures_t *used)
{
    /*  The first version also counts what the driver reserves. */
    memory_info_v2_t memory = {.version = sizeof (memory) | 2U << 24U};
    utilization_t percent = {0};
    unsigned celsius = 0;
    if (self->get_memory_v2 && !self->get_memory_v2 (handle, &memory) &&
        memory.used <= memory.total)
        used->memory = (int64_t)memory.used;
    if (self->get_utilization && !self->get_utilization (handle, &percent) && percent.gpu <= 100)
        used->busy_percent = percent.gpu;
    if (self->get_temperature && !self->get_temperature (handle, SENSOR_OF_DIE, &celsius) &&
        celsius <= 1000)
        used->celsius = celsius;
}

static int describe (const nvml_t *self, void *handle, nvml_device_t *device)
{
    memory_info_t memory = {0};
    int code = self->get_uuid (handle, device->uuid, sizeof (device->uuid));
    code = code ? code : self->get_name (handle, device->name, sizeof (device->name));
    code = code ? code : ignore_missing (self->get_memory (handle, &memory));
    device->memory = memory.total;
    device->used.memory =
        memory.total && memory.used <= memory.total ? (int64_t)memory.used : USAGE_UNKNOWN;
    device->used.busy_percent = USAGE_UNKNOWN;
    if (!code)
        measure (self, handle, &device->used);
    return code;
}

static bool is_divided (const nvml_t *self, void *handle)
{
    unsigned current = 0, pending = 0;
    return self->has_mig && !self->get_mig_mode (handle, &current, &pending) &&
           current == MIG_ENABLED;
}

/*  Appends the MIG instances of a GPU. They share its fault. Returns whether it has any. */
static bool add_instances (const nvml_t *self, void *handle, const nvml_device_t *gpu,
                           nvml_devices_t *devices)
{
    unsigned count = 0;
    size_t before = devices->count;
    if (self->get_instances_max (handle, &count))
        return false;
    for (unsigned i = 0; i < count && devices->count < GPUS_MAX; i++) {
        void *part;
        nvml_device_t instance = *gpu;
        instance.is_instance = true;
        if (!self->get_instance (handle, i, &part) && !describe (self, part, &instance))
            *array_add (devices) = instance;
    }
    return devices->count > before;
}

/*  Returns false if this process may not open the GPU. */
static bool add_gpu (const nvml_t *self, unsigned index, unsigned ordinal, nvml_devices_t *devices)
{
    void *handle = NULL;
    unsigned minor = 0;
    unsigned long long errors = 0;
    nvml_device_t gpu = {.index = index, .ordinal = ordinal, .used = usage_unknown};
    int code = self->get_device (index, &handle);
    gpu.is_forbidden = code == ERROR_NO_PERMISSION;
    code = code ? code : describe (self, handle, &gpu);
    if (!code && self->get_minor && !self->get_minor (handle, &minor))
        snprintf (gpu.file, sizeof (gpu.file), "/dev/nvidia%u", minor);
    code = code ? code
                : ignore_missing (self->get_ecc_errors (handle, UNCORRECTED_ERRORS,
                                                        SINCE_DRIVER_START, &errors));
    memcpy (gpu.gpu_uuid, gpu.uuid, sizeof (gpu.uuid));
    if (code)
        snprintf (gpu.fault, sizeof (gpu.fault), "%s", self->error_text (code));
    else if (errors)
        snprintf (gpu.fault, sizeof (gpu.fault),
                  "its memory has errors that ECC cannot correct; reset the GPU (nvidia-smi -r)");
    if (!code && is_divided (self, handle)) {
        if (add_instances (self, handle, &gpu, devices))
            return true;
        snprintf (gpu.fault, sizeof (gpu.fault),
                  "it is in MIG mode and has no instance that this worker may use; create one "
                  "(nvidia-smi mig -cgi PROFILE -C), or turn MIG off (nvidia-smi -mig 0)");
    }
    *array_add (devices) = gpu;
    return !gpu.is_forbidden;
}

static int list_devices (void *library, nvml_devices_t *devices, nexus_error_t *error)
{
    nvml_t self = {0};
    unsigned count = 0, ordinal = 0;
    if (!find_functions (&self, library))
        return nexus_error_set (error, NEXUS_INVALID, "libnvidia-ml.so.1 is too old");
    int code = self.init ();
    if (code)
        return nexus_error_set (error, NEXUS_IO, "the NVIDIA driver does not work: %s",
                                self.error_text (code));
    code = self.get_count (&count);
    if (code)
        nexus_error_set (error, NEXUS_IO, "the NVIDIA driver cannot list the GPUs: %s",
                         self.error_text (code));
    for (unsigned i = 0; !code && i < count && devices->count < GPUS_MAX; i++)
        ordinal += add_gpu (&self, i, ordinal, devices);
    self.shutdown ();
    return code ? -1 : 0;
}

static void *open_library (void)
{
    return dlopen ("libnvidia-ml.so.1", RTLD_NOW | RTLD_LOCAL);
}

bool nvml_is_installed (void)
{
    void *library = open_library ();
    if (library)
        dlclose (library);
    return library != NULL;
}

int nvml_list (nvml_devices_t *devices, nexus_error_t *error)
{
    void *library = open_library ();
    if (!library)
        return nexus_error_set (error, NEXUS_NOT_FOUND, "this machine has no NVIDIA driver");
    int rc = list_devices (library, devices, error);
    dlclose (library);
    return rc;
}
