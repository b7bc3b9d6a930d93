/*  module - GPUs, their memory and streams; the table of the CUDA module

    Nothing here waits for a GPU without a deadline, because a kernel of the program may never end.
    So memory comes from the stream-ordered allocator: cudaMalloc and cudaFree can wait. They are used
    only on GPUs that lack that allocator, such as some virtual ones. */
#include "actors/aggregator/cuda/private.h"

#include <dlfcn.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

enum { WAIT_MS = 10000, UPLOAD_MAX = 8 << 20 /* bytes: the largest chunk */ };

int cuda_result (cudaError_t code, const char *what, nexus_error_t *error)
{
    if (code == cudaSuccess)
        return 0;
    cudaGetLastError (); /* otherwise the next call of the program may return it */
    if (error) {
        error->code = code == cudaErrorMemoryAllocation ? NEXUS_EXHAUSTED : NEXUS_IO;
        snprintf (error->text, sizeof error->text, "%s: %s", what, cudaGetErrorString (code));
    }
    return -1;
}

/*  ---- contexts ------------------------------------------------------------------------------- */

/*  A context takes some hundred MiB of a GPU. cudaSetDevice makes one, and most other calls make one on the
    thread's GPU. That is GPU 0 in a new thread, which the process may not use at all. Only the driver can
    tell where contexts are, and can leave a thread without one. */
static struct {
    int (*get_current) (void **context);
    int (*set_current) (void *context);
    int (*get_state) (int gpu, unsigned *flags, int *is_active);
} driver;

static void find_driver (void)
{
    FIND_IN_DRIVER (driver.get_current, cuCtxGetCurrent);
    FIND_IN_DRIVER (driver.set_current, cuCtxSetCurrent);
    FIND_IN_DRIVER (driver.get_state, cuDevicePrimaryCtxGetState);
}

/*  Returns that of this thread, or NULL. */
static void *get_context (void)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    void *context = NULL;
    pthread_once (&once, find_driver);
    return driver.get_current && driver.get_current (&context) == 0 ? context : NULL;
}

/*  context: of get_context. */
static void set_context (void *context)
{
    if (driver.set_current)
        driver.set_current (context);
}

/*  For calls that name no GPU: gives the thread a context that exists. Returns the former one. */
static void *borrow_context (void)
{
    void *before = get_context ();
    unsigned flags = 0;
    int count = 0, is_active = 0;
    if (before || !driver.get_state || cudaGetDeviceCount (&count) != cudaSuccess)
        return before;
    for (int gpu = 0; gpu < count && !is_active; gpu++)
        if (driver.get_state (gpu, &flags, &is_active) == 0 && is_active)
            cudaSetDevice (gpu);
    return NULL;
}

/*  ---- GPUs ----------------------------------------------------------------------------------- */

static int count_gpus (nexus_error_t *error)
{
    int count = 0, version = 0;
    if (cuda_result (cudaGetDeviceCount (&count), "cannot use a GPU", error) == 0)
        return count;
    /*  The error is the same if there is no driver at all: then the version is 0. */
    const int needed = CUDART_VERSION / 1000;
    if (!error || cudaDriverGetVersion (&version) != cudaSuccess || version / 1000 >= needed)
        return -1;
    if (version == 0)
        snprintf (error->text, sizeof error->text,
                  "this machine has no NVIDIA driver; install it to use GPUs");
    else
        snprintf (
            error->text, sizeof error->text,
            "the NVIDIA driver is too old: it supports CUDA %d, and Nexus was built with CUDA %d; "
            "install a newer driver",
            version / 1000, needed);
    return -1;
}

static int get_attribute (cudaDeviceAttr attribute, int gpu, int *ret_value, nexus_error_t *error)
{
    return cuda_result (cudaDeviceGetAttribute (ret_value, attribute, gpu), "cannot use the GPU",
                        error);
}

static int check_gpu (int gpu, nexus_error_t *error)
{
    const int built[] = {__CUDA_ARCH_LIST__}; /* ascending; 750 is compute capability 7.5 */
    int major = 0, minor = 0;
    if (get_attribute (cudaDevAttrComputeCapabilityMajor, gpu, &major, error) != 0 ||
        get_attribute (cudaDevAttrComputeCapabilityMinor, gpu, &minor, error) != 0)
        return -1;
    if (major * 100 + minor * 10 >= built[0])
        return 0;
    if (error) {
        error->code = NEXUS_UNAVAILABLE;
        snprintf (
            error->text, sizeof error->text,
            "the GPU has compute capability %d.%d, and the module for GPUs needs %d.%d; build "
            "Nexus with a CUDA Toolkit that supports this GPU",
            major, minor, built[0] / 100, built[0] / 10 % 10);
    }
    return -1;
}

static int find_gpu (const void *data, nexus_error_t *error)
{
    cudaPointerAttributes attributes;
    void *before = borrow_context ();
    const cudaError_t code = cudaPointerGetAttributes (&attributes, data);
    set_context (before);
    if (cuda_result (code, "cannot find the GPU of a tensor", error) != 0)
        return -1;
    if (attributes.type == cudaMemoryTypeDevice || attributes.type == cudaMemoryTypeManaged ||
        (attributes.type == cudaMemoryTypeHost && attributes.devicePointer == data))
        return attributes.device;
    return cuda_result (cudaErrorInvalidValue, "this address is not memory of a GPU", error);
}

/*  Selects a GPU for this thread. Returns 0 or -1. Functions for a stream leave its GPU selected. */
static int select_gpu (int gpu, nexus_error_t *error)
{
    int before = 0;
    cudaError_t code = cudaGetDevice (&before);
    if (code == cudaSuccess && before != gpu)
        code = cudaSetDevice (gpu);
    return cuda_result (code, "cannot select the GPU", error);
}

/*  ---- streams -------------------------------------------------------------------------------- */

/*  Waits until all work of a stream is done; at most 10 s. */
static cudaError_t wait_for (cudaStream_t stream)
{
    const struct timespec pause = {0, 1000000};
    cudaError_t code = cudaStreamQuery (stream);
    for (int ms = 0; ms < WAIT_MS && code == cudaErrorNotReady; ms++) {
        nanosleep (&pause, NULL);
        code = cudaStreamQuery (stream);
    }
    return code;
}

static bool has_ordered_allocator (int gpu)
{
    int has = 0;
    return get_attribute (cudaDevAttrMemoryPoolsSupported, gpu, &has, NULL) == 0 && has;
}

/*  The GPU must be selected. */
static cudaError_t allocate (int gpu, cudaStream_t stream, size_t size, void **ret_data)
{
    return has_ordered_allocator (gpu) ? cudaMallocAsync (ret_data, size, stream)
                                       : cudaMalloc (ret_data, size);
}

/*  Frees memory after the work that the stream has now. If that never ends, the memory stays. */
static void deallocate (int gpu, cudaStream_t stream, void *data)
{
    if (has_ordered_allocator (gpu))
        cudaFreeAsync (data, stream);
    else if (wait_for (stream) == cudaSuccess)
        cudaFree (data);
}

/*  The GPU must be selected. */
static cudaError_t create (cudaStream_t *stream)
{
    int lowest = 0, highest = 0;
    cudaDeviceGetStreamPriorityRange (&lowest, &highest);
    return cudaStreamCreateWithPriority (stream, cudaStreamNonBlocking, highest);
}

static cudaError_t open_stream (cuda_stream_t *self)
{
    int processors = 0;
    /*  Otherwise nothing may be started while another thread records a CUDA graph. */
    cudaStreamCaptureMode mode = cudaStreamCaptureModeRelaxed;
    cudaError_t code = cudaThreadExchangeStreamCaptureMode (&mode);
    if (code == cudaSuccess)
        code = create (&self->stream);
    if (code == cudaSuccess)
        code = create (&self->calls);
    if (code == cudaSuccess)
        code = cudaEventCreateWithFlags (&self->is_done, cudaEventDisableTiming);
    if (code == cudaSuccess)
        code = cudaDeviceGetAttribute (&processors, cudaDevAttrMultiProcessorCount, self->gpu);
    self->processors = (unsigned)processors;
    if (code == cudaSuccess)
        code = cuda_load_encoders ();
    if (code == cudaSuccess)
        code = cuda_load_decoders ();
    if (code == cudaSuccess)
        code = cuda_load_top_k ();
    return code;
}

static void stream_destroy (cuda_stream_t **self_p)
{
    cuda_stream_t *self = *self_p;
    if (!self)
        return;
    *self_p = NULL;
    select_gpu (self->gpu, NULL);
    if (self->stream && self->calls && wait_for (self->stream) == cudaSuccess)
        wait_for (self->calls);
    if (self->scratch)
        deallocate (self->gpu, self->stream, self->scratch);
    if (self->is_done)
        cudaEventDestroy (self->is_done);
    if (self->calls)
        cudaStreamDestroy (self->calls);
    if (self->stream)
        cudaStreamDestroy (self->stream);
    free (self);
}

static cuda_stream_t *stream_new (int gpu, nexus_error_t *error)
{
    if (select_gpu (gpu, error) < 0)
        return NULL;
    cuda_stream_t *self = (cuda_stream_t *)calloc (1, sizeof *self);
    if (self)
        self->gpu = gpu;
    const cudaError_t code = self ? open_stream (self) : cudaErrorMemoryAllocation;
    if (cuda_result (code, "cannot create a stream on the GPU", error) != 0)
        stream_destroy (&self);
    return self;
}

int cuda_reserve (cuda_stream_t *self, size_t size, nexus_error_t *error)
{
    void *scratch = NULL;
    if (size <= self->scratch_size)
        return 0;
    size = (size + 0xfffff) & ~(size_t)0xfffff;
    if (cuda_result (allocate (self->gpu, self->stream, size, &scratch),
                     "cannot allocate memory on the GPU", error) != 0)
        return -1;
    if (self->scratch)
        deallocate (self->gpu, self->stream, self->scratch);
    self->scratch = (unsigned char *)scratch;
    self->scratch_size = size;
    return 0;
}

static void *mark (int gpu, void *program_stream, nexus_error_t *error)
{
    cudaEvent_t event = NULL;
    void *before = get_context ();
    if (select_gpu (gpu, error) < 0)
        return NULL;
    cudaError_t code = cudaEventCreateWithFlags (&event, cudaEventDisableTiming);
    if (code == cudaSuccess)
        code = cudaEventRecord (event, (cudaStream_t)program_stream);
    if (code != cudaSuccess && event)
        cudaEventDestroy (event);
    set_context (before);
    return cuda_result (code, "cannot follow the program's stream on the GPU", error) == 0 ? event
                                                                                           : NULL;
}

static int wait_for_mark (cuda_stream_t *self, void *mark, nexus_error_t *error)
{
    if (!mark)
        return 0;
    void *before = borrow_context ();
    const cudaError_t code =
        self ? cudaStreamWaitEvent (self->stream, (cudaEvent_t)mark, 0) : cudaSuccess;
    cudaEventDestroy ((cudaEvent_t)mark);
    set_context (before);
    return cuda_result (code, "cannot wait for the program's stream on the GPU", error);
}

/*  The call is on a stream of its own, because a stream waits for its calls. */
static int then (cuda_stream_t *self, void (*done) (void *context), void *context,
                 nexus_error_t *error)
{
    cudaError_t code = cudaEventRecord (self->is_done, self->stream);
    if (code == cudaSuccess)
        code = cudaStreamWaitEvent (self->calls, self->is_done, 0);
    if (code == cudaSuccess)
        code = cudaLaunchHostFunc (self->calls, done, context);
    return cuda_result (code, "cannot follow the work on the GPU", error);
}

static int check (cuda_stream_t *self, nexus_error_t *error)
{
    const cudaError_t code = cudaStreamQuery (self->stream);
    return cuda_result (code == cudaErrorNotReady ? cudaSuccess : code, "the GPU has failed",
                        error);
}

/*  ---- upload --------------------------------------------------------------------------------- */

/*  CUDA copies memory that is not pinned only after the earlier work of the stream, and waits for that.
    So data goes through pinned memory. It is used again, and never freed: that could wait for the
    program. */
typedef struct upload {
    struct upload *next;
    int gpu;
    size_t size;
    void *data;
    cudaEvent_t is_free;
} upload_t;
static upload_t *uploads;
static pthread_mutex_t uploads_lock = PTHREAD_MUTEX_INITIALIZER;

static upload_t *take_upload (int gpu, size_t size)
{
    pthread_mutex_lock (&uploads_lock);
    upload_t **at = &uploads;
    while (*at && ((*at)->gpu != gpu || (*at)->size < size ||
                   cudaEventQuery ((*at)->is_free) != cudaSuccess))
        at = &(*at)->next;
    upload_t *found = *at;
    if (found)
        *at = found->next;
    pthread_mutex_unlock (&uploads_lock);
    return found;
}

static cudaError_t make_upload (int gpu, size_t size, upload_t **ret_upload)
{
    upload_t *self = (upload_t *)calloc (1, sizeof *self);
    if (!self)
        return cudaErrorMemoryAllocation;
    self->gpu = gpu;
    self->size = (size + 0x3ffff) & ~(size_t)0x3ffff;
    cudaError_t code = select_gpu (gpu, NULL) < 0 ? cudaErrorInvalidDevice : cudaSuccess;
    if (code == cudaSuccess)
        code = cudaEventCreateWithFlags (&self->is_free, cudaEventDisableTiming);
    if (code == cudaSuccess)
        code = cudaHostAlloc (&self->data, self->size, cudaHostAllocPortable);
    if (code == cudaSuccess) {
        *ret_upload = self;
        return code;
    }
    if (self->is_free)
        cudaEventDestroy (self->is_free);
    free (self);
    return code;
}

int cuda_upload (cuda_stream_t *self, void *to, const void *from, size_t size, nexus_error_t *error)
{
    upload_t *upload = take_upload (self->gpu, size);
    cudaError_t code = upload ? cudaSuccess : make_upload (self->gpu, size, &upload);
    if (code != cudaSuccess)
        return cuda_result (code, "cannot allocate pinned memory", error);
    memcpy (upload->data, from, size);
    code = cudaMemcpyAsync (to, upload->data, size, cudaMemcpyDefault, self->stream);
    if (code == cudaSuccess)
        code = cudaEventRecord (upload->is_free, self->stream);
    pthread_mutex_lock (&uploads_lock);
    upload->next = uploads;
    uploads = upload;
    pthread_mutex_unlock (&uploads_lock);
    return cuda_result (code, "cannot copy to the GPU", error);
}

/*  ---- memory --------------------------------------------------------------------------------- */

static void *alloc (int gpu, size_t size)
{
    void *data = NULL;
    cudaStream_t stream = NULL;
    void *before = get_context ();
    if (select_gpu (gpu, NULL) < 0)
        return NULL;
    cudaError_t code = create (&stream);
    if (code == cudaSuccess)
        code = allocate (gpu, stream, size, &data);
    if (code == cudaSuccess)
        code = cudaMemsetAsync (data, 0, size, stream);
    if (code == cudaSuccess)
        code = wait_for (stream);
    if (code != cudaSuccess && data) {
        deallocate (gpu, stream, data);
        data = NULL;
    }
    if (stream)
        cudaStreamDestroy (stream);
    set_context (before);
    cudaGetLastError ();
    return data;
}

static void free_memory (void *data)
{
    const int gpu = data ? find_gpu (data, NULL) : -1;
    void *before = get_context ();
    if (gpu < 0 || select_gpu (gpu, NULL) < 0)
        return;
    deallocate (gpu, NULL, data);
    set_context (before);
}

static int pin (void *data, size_t size)
{
    void *before = borrow_context ();
    const cudaError_t code = cudaHostRegister (data, size, cudaHostRegisterPortable);
    set_context (before);
    return cuda_result (code, "", NULL);
}

static void unpin (void *data)
{
    void *before = borrow_context ();
    cuda_result (cudaHostUnregister (data), "", NULL);
    set_context (before);
}

static int copy (cuda_stream_t *self, void *to, const void *from, size_t size, nexus_error_t *error)
{
    cudaPointerAttributes attributes;
    cudaError_t code = cudaPointerGetAttributes (&attributes, from);
    if (code == cudaSuccess && attributes.type == cudaMemoryTypeUnregistered && size <= UPLOAD_MAX)
        return cuda_upload (self, to, from, size, error);
    if (code == cudaSuccess)
        code = cudaMemcpyAsync (to, from, size, cudaMemcpyDefault, self->stream);
    return cuda_result (code, "cannot copy to or from the GPU", error);
}

static int copy_now (int gpu, void *program_stream, void *to, const void *from, size_t size,
                     nexus_error_t *error)
{
    void *before = get_context ();
    if (select_gpu (gpu, error) < 0)
        return -1;
    cudaError_t code =
        cudaMemcpyAsync (to, from, size, cudaMemcpyDefault, (cudaStream_t)program_stream);
    if (code == cudaSuccess) /* on the program's thread, and for its own work: no deadline */
        code = cudaStreamSynchronize ((cudaStream_t)program_stream);
    set_context (before);
    return cuda_result (code, "cannot copy to or from the GPU", error);
}

static int zero (cuda_stream_t *self, void *data, size_t size, nexus_error_t *error)
{
    return cuda_result (cudaMemsetAsync (data, 0, size, self->stream),
                        "cannot clear memory on the GPU", error);
}

/*  ---- codecs --------------------------------------------------------------------------------- */

static int encode (cuda_stream_t *self, const cuda_encode_t *with, nexus_error_t *error)
{
    return select_gpu (self->gpu, error) < 0 ? -1 : cuda_encode (self, with, error);
}

static int decode (cuda_stream_t *self, const cuda_decode_t *with, nexus_error_t *error)
{
    return select_gpu (self->gpu, error) < 0 ? -1 : cuda_decode (self, with, error);
}

const cuda_module_t *nexus_cuda_module (void)
{
    static const cuda_module_t module = {
        .version = CUDA_MODULE_VERSION,
        .count_gpus = count_gpus,
        .check_gpu = check_gpu,
        .find_gpu = find_gpu,
        .alloc = alloc,
        .free = free_memory,
        .pin = pin,
        .unpin = unpin,
        .copy_now = copy_now,
        .stream_new = stream_new,
        .stream_destroy = stream_destroy,
        .mark = mark,
        .wait_for_mark = wait_for_mark,
        .copy = copy,
        .zero = zero,
        .encode = encode,
        .decode = decode,
        .then = then,
        .check = check,
        .comm_make_id = cuda_comm_make_id,
        .comm_new = cuda_comm_new,
        .comm_check = cuda_comm_check,
        .comm_sum = cuda_comm_sum,
        .comm_abort = cuda_comm_abort,
    };
    return &module;
}
