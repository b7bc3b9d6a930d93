/*  runtime - the part of the test double that has GPUs, their memory, streams and events

    One lock and one condition are enough for a double. */
#include "../gpus.h"
#include "kernels.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>

enum { PAGE = 4096, STREAM_PER_THREAD = 2 };

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t changed = PTHREAD_COND_INITIALIZER;

/*  ---- GPUs ----------------------------------------------------------------------------------- */

static _Thread_local int current;
static _Thread_local bool is_bound; /* to the context of that GPU */
static _Thread_local cudaError_t last_error;
static atomic_uint contexts;

static void bind_context (void)
{
    contexts |= 1U << current;
    is_bound = true;
}

unsigned double_contexts (void)
{
    return contexts;
}

void double_select (int gpu)
{
    current = gpu;
    is_bound = contexts >> gpu & 1;
}

/*  A context is the place of its GPU in this array. */
static char context_names[DOUBLE_GPUS_MAX];

int double_cuCtxGetCurrent (void **context)
{
    *context = is_bound ? &context_names[current] : NULL;
    return 0;
}

int double_cuCtxSetCurrent (void *context)
{
    current = context ? (int)((char *)context - context_names) : 0;
    is_bound = context;
    return 0;
}

int double_cuDevicePrimaryCtxGetState (int gpu, unsigned *flags, int *is_active)
{
    *flags = 0;
    *is_active = contexts >> gpu & 1;
    return 0;
}

static cudaError_t result (cudaError_t code)
{
    if (code != cudaSuccess && code != cudaErrorNotReady)
        last_error = code;
    return code;
}

static bool is (int gpu, const char *state)
{
    const double_gpus_t gpus = double_read_gpus (DOUBLE_NOT_IN_CUDA);
    return double_gpu_is (&gpus, gpu, state);
}

static cudaError_t check_gpu (int gpu)
{
    const double_gpus_t gpus = double_read_gpus (DOUBLE_NOT_IN_CUDA);
    return gpu < 0 || gpu >= gpus.count         ? cudaErrorInvalidDevice
           : double_gpu_is (&gpus, gpu, "lost") ? cudaErrorLaunchFailure
                                                : cudaSuccess;
}

const char *cudaGetErrorString (cudaError_t code)
{
    /* clang-format off */
    switch (code) {
    case cudaSuccess: return "no error";
    case cudaErrorInvalidValue: return "invalid argument";
    case cudaErrorMemoryAllocation: return "out of memory";
    case cudaErrorNoDevice: return "no CUDA-capable device is detected";
    case cudaErrorInvalidDevice: return "invalid device ordinal";
    case cudaErrorNotReady: return "device not ready";
    case cudaErrorIllegalAddress: return "an illegal memory access was encountered";
    case cudaErrorHostMemoryAlreadyRegistered: return "part or all of the requested memory range is already mapped";
    case cudaErrorHostMemoryNotRegistered: return "pointer does not correspond to a registered memory region";
    case cudaErrorNoKernelImageForDevice: return "no kernel image is available for execution on the device";
    case cudaErrorNotSupported: return "operation not supported";
    case cudaErrorLaunchFailure: return "unspecified launch failure";
    }
    /* clang-format on */
    return "unrecognized error code";
}

cudaError_t cudaGetLastError (void)
{
    const cudaError_t code = last_error;
    last_error = cudaSuccess;
    return code;
}

cudaError_t cudaDriverGetVersion (int *version)
{
    *version = CUDART_VERSION;
    return cudaSuccess;
}

cudaError_t cudaGetDeviceCount (int *count)
{
    *count = double_read_gpus (DOUBLE_NOT_IN_CUDA).count;
    return result (*count ? cudaSuccess : cudaErrorNoDevice);
}

cudaError_t cudaGetDevice (int *gpu)
{
    *gpu = current;
    return cudaSuccess;
}

cudaError_t cudaSetDevice (int gpu)
{
    const cudaError_t code = check_gpu (gpu);
    if (code == cudaSuccess) {
        current = gpu;
        bind_context ();
    }
    return result (code);
}

cudaError_t cudaDeviceGetAttribute (int *value, cudaDeviceAttr attribute, int gpu)
{
    switch (attribute) {
    case cudaDevAttrMultiProcessorCount:
        *value = 2; /* few, so that each block has more than one part of the work */
        break;
    case cudaDevAttrComputeCapabilityMajor:
        *value = 7;
        break;
    case cudaDevAttrComputeCapabilityMinor:
        *value = is (gpu, "old") ? 0 : 5;
        break;
    case cudaDevAttrMemoryPoolsSupported:
        *value = !is (gpu, "virtual");
        break;
    }
    return result (check_gpu (gpu));
}

cudaError_t cudaDeviceGetStreamPriorityRange (int *lowest, int *highest)
{
    *lowest = 0;
    *highest = -5;
    return cudaSuccess;
}

/*  ---- memory --------------------------------------------------------------------------------- */

typedef struct area {
    struct area *next;
    unsigned char *data;
    size_t size; /* whole pages */
    int gpu;     /* -1: pinned memory of the machine */
    bool is_managed;
} area_t;
static area_t *areas;
static unsigned working; /* streams that may access the memory of GPUs */

static area_t **find_area (const void *data)
{
    area_t **at = &areas;
    while (*at && (size_t)((const unsigned char *)data - (*at)->data) >= (*at)->size)
        at = &(*at)->next;
    return at;
}

static void add_area (void *data, size_t size, int gpu)
{
    area_t *area = malloc (sizeof *area);
    *area = (area_t){areas, data, size, gpu};
    areas = area;
}

static void remove_area (area_t **at)
{
    area_t *area = *at;
    *at = area->next;
    if (area->gpu >= 0)
        munmap (area->data, area->size);
    free (area);
}

static void protect (int protection)
{
    for (const area_t *area = areas; area; area = area->next)
        if (area->gpu >= 0 && !area->is_managed &&
            mprotect (area->data, area->size, protection) != 0)
            abort ();
}

cudaError_t cudaPointerGetAttributes (cudaPointerAttributes *attributes, const void *data)
{
    bind_context ();
    pthread_mutex_lock (&lock);
    const area_t *area = *find_area (data);
    memset (attributes, 0, sizeof *attributes);
    if (area) {
        attributes->type = area->gpu < 0      ? cudaMemoryTypeHost
                           : area->is_managed ? cudaMemoryTypeManaged
                                              : cudaMemoryTypeDevice;
        attributes->device = area->gpu < 0 ? 0 : area->gpu;
        attributes->devicePointer = (void *)(uintptr_t)data;
        attributes->hostPointer = area->gpu < 0 ? (void *)(uintptr_t)data : NULL;
    }
    pthread_mutex_unlock (&lock);
    return cudaSuccess;
}

cudaError_t cudaHostRegister (void *data, size_t size, unsigned flags)
{
    bind_context ();
    (void)flags;
    if (!data || !size)
        return result (cudaErrorInvalidValue);
    const size_t offset = (uintptr_t)data % PAGE;
    pthread_mutex_lock (&lock);
    const bool is_new = !*find_area (data) && !*find_area ((char *)data + size - 1);
    if (is_new)
        add_area ((char *)data - offset, (offset + size + PAGE - 1) / PAGE * PAGE, -1);
    pthread_mutex_unlock (&lock);
    return result (is_new ? cudaSuccess : cudaErrorHostMemoryAlreadyRegistered);
}

cudaError_t cudaHostAlloc (void **data, size_t size, unsigned flags)
{
    *data = aligned_alloc (PAGE, (size + PAGE - 1) / PAGE * PAGE);
    return *data ? cudaHostRegister (*data, size, flags) : result (cudaErrorMemoryAllocation);
}

cudaError_t cudaHostUnregister (void *data)
{
    bind_context ();
    pthread_mutex_lock (&lock);
    area_t **at = find_area (data);
    const bool is_known = *at && (*at)->gpu < 0;
    if (is_known)
        remove_area (at);
    pthread_mutex_unlock (&lock);
    return result (is_known ? cudaSuccess : cudaErrorHostMemoryNotRegistered);
}

/*  ---- events --------------------------------------------------------------------------------- */

struct CUevent_st {
    unsigned users;           /* the program, and work that has begun */
    uint64_t recorded, ended; /* how often */
};

static void release (cudaEvent_t event)
{
    if (--event->users == 0)
        free (event);
}

cudaError_t cudaEventCreateWithFlags (cudaEvent_t *event, unsigned flags)
{
    bind_context ();
    (void)flags;
    *event = calloc (1, sizeof **event);
    (*event)->users = 1;
    return result (check_gpu (current));
}

cudaError_t cudaEventQuery (cudaEvent_t event)
{
    bind_context ();
    pthread_mutex_lock (&lock);
    const bool has_ended = event->ended == event->recorded;
    pthread_mutex_unlock (&lock);
    return has_ended ? cudaSuccess : cudaErrorNotReady;
}

cudaError_t cudaEventDestroy (cudaEvent_t event)
{
    bind_context ();
    pthread_mutex_lock (&lock);
    release (event);
    pthread_mutex_unlock (&lock);
    return cudaSuccess;
}

/*  ---- streams -------------------------------------------------------------------------------- */

typedef struct work {
    struct work *next;
    void (*run) (struct work *self);
    bool needs_memory; /* of the GPU */
    void *to;
    const void *from;
    size_t size;
    int value;
    cudaEvent_t event;
    uint64_t round; /* of the event */
    void (*kernel) (const void *with);
    unsigned blocks, threads;
    max_align_t with[]; /* what the kernel gets */
} work_t;

struct CUstream_st {
    int gpu;
    bool is_ending;
    work_t *first, **last; /* the first one runs */
};
static cudaStream_t defaults[DOUBLE_GPUS_MAX];

/*  Makes the memory of GPUs accessible while a stream has work that needs it. */
static void set_working (bool *is_working, bool needs_memory)
{
    if (*is_working == needs_memory)
        return;
    *is_working = needs_memory;
    if (needs_memory ? working++ == 0 : --working == 0)
        protect (needs_memory ? PROT_READ | PROT_WRITE : PROT_NONE);
}

static void *run_stream (void *context)
{
    cudaStream_t self = context;
    bool is_working = false;
    pthread_mutex_lock (&lock);
    while (self->first || !self->is_ending) {
        work_t *work = self->first;
        set_working (&is_working, work && work->needs_memory);
        if (!work) {
            pthread_cond_wait (&changed, &lock);
            continue;
        }
        work->run (work);
        self->first = work->next;
        if (!self->first)
            self->last = &self->first;
        free (work);
        pthread_cond_broadcast (&changed);
    }
    set_working (&is_working, false);
    pthread_mutex_unlock (&lock);
    kernels_end ();
    free (self);
    return NULL;
}

static cudaError_t new_stream (cudaStream_t *stream, int gpu)
{
    const cudaError_t code = check_gpu (gpu);
    if (code != cudaSuccess)
        return code;
    cudaStream_t self = calloc (1, sizeof *self);
    self->gpu = gpu;
    self->last = &self->first;
    pthread_t thread;
    if (pthread_create (&thread, NULL, run_stream, self) != 0)
        abort ();
    pthread_detach (thread);
    *stream = self;
    return cudaSuccess;
}

cudaError_t cudaStreamCreateWithPriority (cudaStream_t *stream, unsigned flags, int priority)
{
    bind_context ();
    (void)priority;
    if (flags !=
        cudaStreamNonBlocking) /* others wait for the default stream, which this double has not */
        return result (cudaErrorInvalidValue);
    return result (new_stream (stream, current));
}

/*  Does nothing: this double records no graphs. */
cudaError_t cudaThreadExchangeStreamCaptureMode (cudaStreamCaptureMode *mode)
{
    *mode = cudaStreamCaptureModeGlobal;
    return cudaSuccess;
}

cudaError_t cudaStreamDestroy (cudaStream_t stream)
{
    bind_context ();
    pthread_mutex_lock (&lock);
    stream->is_ending = true;
    pthread_cond_broadcast (&changed);
    pthread_mutex_unlock (&lock);
    return cudaSuccess;
}

/*  Returns the stream, or the default one of this GPU, and locks. NULL: the GPU is lost. */
static cudaStream_t enter (cudaStream_t stream, cudaError_t *ret_code)
{
    bind_context ();
    pthread_mutex_lock (&lock);
    *ret_code = cudaSuccess;
    if ((uintptr_t)stream <= STREAM_PER_THREAD) /* the names of the default streams */
        stream = NULL;
    if (!stream && !defaults[current])
        *ret_code = new_stream (&defaults[current], current);
    stream = stream ? stream : defaults[current];
    if (stream)
        *ret_code = check_gpu (stream->gpu);
    if (*ret_code == cudaSuccess)
        return stream;
    pthread_mutex_unlock (&lock);
    return NULL;
}

static cudaError_t add (cudaStream_t stream, work_t work, const void *with, size_t size)
{
    cudaError_t code;
    stream = enter (stream, &code);
    if (!stream)
        return result (code);
    work_t *copy = malloc (sizeof work + size);
    *copy = work;
    if (size)
        memcpy (copy->with, with, size);
    if (work.event) {
        copy->round = work.round ? ++work.event->recorded : work.event->recorded;
        work.event->users++;
    }
    *stream->last = copy;
    stream->last = &copy->next;
    pthread_cond_broadcast (&changed);
    pthread_mutex_unlock (&lock);
    return cudaSuccess;
}

cudaError_t cudaStreamQuery (cudaStream_t stream)
{
    cudaError_t code;
    stream = enter (stream, &code);
    if (!stream)
        return result (code);
    const bool is_idle = !stream->first;
    pthread_mutex_unlock (&lock);
    return is_idle ? cudaSuccess : cudaErrorNotReady;
}

/*  ---- work: runs with the lock --------------------------------------------------------------- */

static void run_kernel (work_t *self)
{
    pthread_mutex_unlock (&lock);
    kernels_run (self->kernel, self->with, self->blocks, self->threads);
    pthread_mutex_lock (&lock);
}

static void run_copy (work_t *self)
{
    pthread_mutex_unlock (&lock);
    memmove (self->to, self->from, self->size);
    if (self->size >= 4096 && getenv ("CUDA_DOUBLE_WRONG"))
        memset ((char *)self->to + self->size / 2, 0, self->size / 8);
    pthread_mutex_lock (&lock);
}

static void run_set (work_t *self)
{
    pthread_mutex_unlock (&lock);
    memset (self->to, self->value, self->size);
    pthread_mutex_lock (&lock);
}

static void run_call (work_t *self)
{
    pthread_mutex_unlock (&lock);
    ((cudaHostFn_t)self->kernel) (self->to);
    pthread_mutex_lock (&lock);
}

static void run_free (work_t *self)
{
    remove_area (find_area (self->to));
}

static void run_record (work_t *self)
{
    self->event->ended = self->round;
    release (self->event);
}

static void run_wait (work_t *self)
{
    while (self->event->ended < self->round)
        pthread_cond_wait (&changed, &lock);
    release (self->event);
}

cudaError_t double_launch (void (*kernel) (const void *with), unsigned blocks, unsigned threads,
                           const void *with, size_t size, cudaStream_t stream)
{
    if (!blocks || !threads || threads > 1024 || threads % 32)
        return result (cudaErrorInvalidValue);
    const work_t work = {.run = run_kernel,
                         .needs_memory = true,
                         .kernel = kernel,
                         .blocks = blocks,
                         .threads = threads};
    return add (stream, work, with, size);
}

cudaError_t cudaFuncGetAttributes (struct cudaFuncAttributes *attributes, const void *kernel)
{
    attributes->numRegs = 32;
    return result (!kernel               ? cudaErrorInvalidValue
                   : is (current, "old") ? cudaErrorNoKernelImageForDevice
                                         : cudaSuccess);
}

static void run_signal (work_t *self)
{
    *(bool *)self->to = true;
}

cudaError_t cudaStreamSynchronize (cudaStream_t stream)
{
    bool is_done = false;
    const cudaError_t code = add (stream, (work_t){.run = run_signal, .to = &is_done}, NULL, 0);
    pthread_mutex_lock (&lock);
    while (code == cudaSuccess && !is_done)
        pthread_cond_wait (&changed, &lock);
    pthread_mutex_unlock (&lock);
    return code;
}

cudaError_t double_copy (void *to, const void *from, size_t size, cudaStream_t stream)
{
    const work_t work = {
        .run = run_copy, .needs_memory = true, .to = to, .from = from, .size = size};
    return add (stream, work, NULL, 0);
}

/*  As with CUDA, a copy to or from memory of the machine that is not pinned waits for the stream. */
cudaError_t cudaMemcpyAsync (void *to, const void *from, size_t size, cudaMemcpyKind kind,
                             cudaStream_t stream)
{
    pthread_mutex_lock (&lock);
    const bool waits = !*find_area (to) || !*find_area (from);
    pthread_mutex_unlock (&lock);
    if (kind != cudaMemcpyDefault)
        return result (cudaErrorInvalidValue);
    cudaError_t code = double_copy (to, from, size, stream);
    return code == cudaSuccess && waits ? cudaStreamSynchronize (stream) : code;
}

cudaError_t cudaMemsetAsync (void *to, int value, size_t size, cudaStream_t stream)
{
    return add (
        stream,
        (work_t){.run = run_set, .needs_memory = true, .to = to, .value = value, .size = size},
        NULL, 0);
}

cudaError_t cudaLaunchHostFunc (cudaStream_t stream, cudaHostFn_t function, void *context)
{
    return add (
        stream,
        (work_t){.run = run_call, .kernel = (void (*) (const void *))function, .to = context}, NULL,
        0);
}

cudaError_t cudaEventRecord (cudaEvent_t event, cudaStream_t stream)
{
    return add (stream, (work_t){.run = run_record, .event = event, .round = 1}, NULL, 0);
}

cudaError_t cudaStreamWaitEvent (cudaStream_t stream, cudaEvent_t event, unsigned flags)
{
    (void)flags;
    return add (stream, (work_t){.run = run_wait, .event = event}, NULL, 0);
}

static cudaError_t allocate (void **data, size_t size, cudaStream_t stream, bool is_managed)
{
    cudaError_t code;
    stream = enter (stream, &code);
    if (!stream)
        return result (code);
    size = (size + PAGE - 1) / PAGE * PAGE;
    *data = mmap (NULL, size, working || is_managed ? PROT_READ | PROT_WRITE : PROT_NONE,
                  MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
    const bool is_new = size && *data != MAP_FAILED;
    if (is_new) {
        madvise (*data, size, MADV_HUGEPAGE); /* protecting few pages is faster */
        add_area (*data, size, stream->gpu);
        areas->is_managed = is_managed;
    }
    pthread_mutex_unlock (&lock);
    return result (is_new ? cudaSuccess : cudaErrorMemoryAllocation);
}

static cudaError_t deallocate (void *data, cudaStream_t stream)
{
    pthread_mutex_lock (&lock);
    const area_t *area = *find_area (data);
    const bool is_known = area && area->gpu >= 0 && area->data == data;
    pthread_mutex_unlock (&lock);
    return is_known ? add (stream, (work_t){.run = run_free, .to = data}, NULL, 0)
                    : result (cudaErrorInvalidValue);
}

cudaError_t cudaMalloc (void **data, size_t size)
{
    return allocate (data, size, NULL, false);
}

cudaError_t cudaMallocManaged (void **data, size_t size, unsigned flags)
{
    (void)flags;
    return allocate (data, size, NULL, true);
}

cudaError_t cudaFree (void *data)
{
    const cudaError_t code = deallocate (data, NULL);
    return code == cudaSuccess ? cudaStreamSynchronize (NULL) : code;
}

cudaError_t cudaMallocAsync (void **data, size_t size, cudaStream_t stream)
{
    return is (current, "virtual") ? result (cudaErrorNotSupported)
                                   : allocate (data, size, stream, false);
}

cudaError_t cudaFreeAsync (void *data, cudaStream_t stream)
{
    return is (current, "virtual") ? result (cudaErrorNotSupported) : deallocate (data, stream);
}
