/*  cuda_driver - stands for the NVIDIA driver's libcuda.so.1 in tests, on machines without a GPU

    This is a test double: it knows no hardware, and has only the functions that list GPUs (gpus.h). A process
    that starts does not count GPUs that are lost. In place of /dev/nvidia-uvm, cuInit creates the file
    $NEXUS_TEST_GPUS.uvm if it is missing, and writes its no_new_privs there: with 1, CUDA could not have done
    that. */
#include "gpus.h"

#include <limits.h>
#include <sys/prctl.h>

#define EXPORT __attribute__ ((visibility ("default")))
enum { NOT_INITIALIZED = 3, NO_DEVICE = 100, INVALID_DEVICE = 101, UUID_BYTES = 16 };

EXPORT int cuInit (unsigned flags);
EXPORT int cuDriverGetVersion (int *version);
EXPORT int cuDeviceGetCount (int *count);
EXPORT int cuDeviceGet (int *device, int number);
EXPORT int cuDeviceGetUuid (unsigned char uuid[UUID_BYTES], int device);

static double_gpus_t gpus;

int cuInit (unsigned flags)
{
    (void)flags;
    char path[PATH_MAX];
    const char *states = getenv ("NEXUS_TEST_GPUS");
    snprintf (path, sizeof (path), "%s.uvm", states ? states : "");
    FILE *file = states ? fopen (path, "wx") : NULL;
    if (file) {
        fprintf (file, "%d\n", prctl (PR_GET_NO_NEW_PRIVS, 0, 0, 0, 0));
        fclose (file);
    }
    gpus = double_read_gpus (" lost" DOUBLE_NOT_IN_CUDA);
    return gpus.count ? 0 : NO_DEVICE;
}

int cuDriverGetVersion (int *version)
{
    *version = 13000;
    return 0;
}

int cuDeviceGetCount (int *count)
{
    *count = gpus.count;
    return gpus.count ? 0 : NOT_INITIALIZED;
}

int cuDeviceGet (int *device, int number)
{
    *device = number;
    return number >= 0 && number < gpus.count ? 0 : INVALID_DEVICE;
}

int cuDeviceGetUuid (unsigned char uuid[UUID_BYTES], int device)
{
    if (device < 0 || device >= gpus.count)
        return INVALID_DEVICE;
    memset (uuid, 0, UUID_BYTES);
    uuid[0] = (unsigned char)gpus.items[device].id;
    return 0;
}
