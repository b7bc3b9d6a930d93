/*  cuda_runtime - a test double of the CUDA runtime, for machines without a GPU

    This is no GPU and no emulator of one: it runs the .cu files of Nexus, compiled as C, on the
    processor. It has the functions that they use, with the names and values of CUDA's own header,
    and these properties:

    - Each stream is a thread with a queue, so work really is asynchronous.
    - A kernel runs block after block. The threads of a block take turns: one runs until it waits for
      others.
    - Memory of the GPU can be accessed only while a stream works. Otherwise a program that reads it
      gets a SIGSEGV.
    - Waiting for a thread that has already returned from the kernel ends the program with a message.
    - A new thread has GPU 0. cudaSetDevice makes a context on its GPU, and each call about memory, streams or
      events makes one on the thread's GPU. Which calls of the real runtime do so is not documented.
    - If the variable CUDA_DOUBLE_WRONG is set, large copies lose a part of their data, and report no error.

    Its GPUs are those of tests/doubles/gpus.h. */
#pragma once

#include <stddef.h>
#include <stdint.h>

#define DOUBLE_EXPORT __attribute__ ((visibility ("default")))

#define CUDART_VERSION 13000
#define __CUDA_ARCH_LIST__ 750, 800, 900

typedef enum {
    cudaSuccess = 0,
    cudaErrorInvalidValue = 1,
    cudaErrorMemoryAllocation = 2,
    cudaErrorNoDevice = 100,
    cudaErrorInvalidDevice = 101,
    cudaErrorNoKernelImageForDevice = 209,
    cudaErrorIllegalAddress = 700,
    cudaErrorNotReady = 600,
    cudaErrorHostMemoryAlreadyRegistered = 712,
    cudaErrorHostMemoryNotRegistered = 713,
    cudaErrorLaunchFailure = 719,
    cudaErrorNotSupported = 801
} cudaError_t;

typedef enum {
    cudaMemoryTypeUnregistered = 0,
    cudaMemoryTypeHost = 1,
    cudaMemoryTypeDevice = 2,
    cudaMemoryTypeManaged = 3
} cudaMemoryType;
typedef struct {
    cudaMemoryType type;
    int device;
    void *devicePointer, *hostPointer;
} cudaPointerAttributes;

typedef struct CUstream_st *cudaStream_t;
typedef struct CUevent_st *cudaEvent_t;
struct cudaFuncAttributes {
    int numRegs;
};
typedef void (*cudaHostFn_t) (void *context);
typedef enum { cudaMemcpyDefault = 4 } cudaMemcpyKind;
typedef enum {
    cudaStreamCaptureModeGlobal,
    cudaStreamCaptureModeRelaxed = 2
} cudaStreamCaptureMode;
typedef enum {
    cudaDevAttrMultiProcessorCount = 16,
    cudaDevAttrComputeCapabilityMajor = 75,
    cudaDevAttrComputeCapabilityMinor = 76,
    cudaDevAttrMemoryPoolsSupported = 115
} cudaDeviceAttr;
enum {
    cudaStreamNonBlocking = 1,
    cudaEventDisableTiming = 2,
    cudaHostRegisterPortable = 1,
    cudaHostAllocPortable = 1
};

/* clang-format off */
DOUBLE_EXPORT const char *cudaGetErrorString (cudaError_t code);
DOUBLE_EXPORT cudaError_t cudaGetLastError (void);
DOUBLE_EXPORT cudaError_t cudaDriverGetVersion (int *version);
DOUBLE_EXPORT cudaError_t cudaGetDeviceCount (int *count);
DOUBLE_EXPORT cudaError_t cudaGetDevice (int *gpu);
DOUBLE_EXPORT cudaError_t cudaSetDevice (int gpu);
DOUBLE_EXPORT cudaError_t cudaDeviceGetAttribute (int *value, cudaDeviceAttr attribute, int gpu);
DOUBLE_EXPORT cudaError_t cudaDeviceGetStreamPriorityRange (int *lowest, int *highest);
DOUBLE_EXPORT cudaError_t cudaPointerGetAttributes (cudaPointerAttributes *attributes, const void *data);
DOUBLE_EXPORT cudaError_t cudaMalloc (void **data, size_t size);
DOUBLE_EXPORT cudaError_t cudaMallocManaged (void **data, size_t size, unsigned flags);
DOUBLE_EXPORT cudaError_t cudaFree (void *data);
DOUBLE_EXPORT cudaError_t cudaMallocAsync (void **data, size_t size, cudaStream_t stream);
DOUBLE_EXPORT cudaError_t cudaFreeAsync (void *data, cudaStream_t stream);
DOUBLE_EXPORT cudaError_t cudaHostAlloc (void **data, size_t size, unsigned flags);
DOUBLE_EXPORT cudaError_t cudaHostRegister (void *data, size_t size, unsigned flags);
DOUBLE_EXPORT cudaError_t cudaHostUnregister (void *data);
DOUBLE_EXPORT cudaError_t cudaStreamCreateWithPriority (cudaStream_t *stream, unsigned flags, int priority);
DOUBLE_EXPORT cudaError_t cudaThreadExchangeStreamCaptureMode (cudaStreamCaptureMode *mode);
DOUBLE_EXPORT cudaError_t cudaStreamDestroy (cudaStream_t stream);
DOUBLE_EXPORT cudaError_t cudaStreamQuery (cudaStream_t stream);
DOUBLE_EXPORT cudaError_t cudaStreamSynchronize (cudaStream_t stream);
DOUBLE_EXPORT cudaError_t cudaStreamWaitEvent (cudaStream_t stream, cudaEvent_t event, unsigned flags);
DOUBLE_EXPORT cudaError_t cudaEventCreateWithFlags (cudaEvent_t *event, unsigned flags);
DOUBLE_EXPORT cudaError_t cudaEventQuery (cudaEvent_t event);
DOUBLE_EXPORT cudaError_t cudaEventRecord (cudaEvent_t event, cudaStream_t stream);
DOUBLE_EXPORT cudaError_t cudaEventDestroy (cudaEvent_t event);
DOUBLE_EXPORT cudaError_t cudaMemcpyAsync (void *to, const void *from, size_t size, cudaMemcpyKind kind, cudaStream_t stream);
DOUBLE_EXPORT cudaError_t cudaMemsetAsync (void *to, int value, size_t size, cudaStream_t stream);
DOUBLE_EXPORT cudaError_t cudaFuncGetAttributes (struct cudaFuncAttributes *attributes, const void *kernel);
DOUBLE_EXPORT cudaError_t cudaLaunchHostFunc (cudaStream_t stream, cudaHostFn_t function, void *context);
/* clang-format on */

/*  Functions of the driver. The module finds the real ones with dlsym. */
DOUBLE_EXPORT int double_cuCtxGetCurrent (void **context);
DOUBLE_EXPORT int double_cuCtxSetCurrent (void *context);
DOUBLE_EXPORT int double_cuDevicePrimaryCtxGetState (int gpu, unsigned *flags, int *is_active);
#define FIND_IN_DRIVER(pointer, name) ((pointer) = double_##name)

/*  Returns a bit for each GPU on which this process has a context. */
DOUBLE_EXPORT unsigned double_contexts (void);
/*  Selects a GPU for this thread without making a context, as the guards of PyTorch do. */
DOUBLE_EXPORT void double_select (int gpu);

/*  For the double of NCCL: copies to and from any memory without waiting. */
DOUBLE_EXPORT cudaError_t double_copy (void *to, const void *from, size_t size,
                                       cudaStream_t stream);

/*  ---- kernels -------------------------------------------------------------------------------- */

/*  Stand for the macros of the same names in actors/aggregator/cuda/private.h. */
#define DEVICE static inline
#define SHARED static _Thread_local /* a stream is a thread */
#define KERNEL(name, type)                       \
    static void name##_thread (const type with); \
    static void name (const void *with)          \
    {                                            \
        name##_thread (*(const type *)with);     \
    }                                            \
    static void name##_thread (const type with)
#define LAUNCH(name, blocks, threads, stream, with) \
    double_launch (name, blocks, threads, with, sizeof *(with), stream)

cudaError_t double_launch (void (*kernel) (const void *with), unsigned blocks, unsigned threads,
                           const void *with, size_t size, cudaStream_t stream);

typedef struct {
    unsigned x;
} dim3;
dim3 double_thread (void);
dim3 double_block (void);
dim3 double_block_size (void);
dim3 double_grid_size (void);
#define threadIdx double_thread ()
#define blockIdx  double_block ()
#define blockDim  double_block_size ()
#define gridDim   double_grid_size ()

typedef struct {
    float x, y, z, w;
} __attribute__ ((aligned (16))) float4;
typedef struct {
    uint16_t x, y, z, w;
} __attribute__ ((aligned (8))) ushort4;

/*  All threads of a warp must take part. */
#define FULL_WARP 0xffffffffu
void __syncthreads (void);
uint32_t double_shuffle (uint32_t value, unsigned lane);
uint32_t double_ballot (int vote);
#define __shfl_sync(mask, value, lane)     double_shuffle (value, lane)
#define __shfl_xor_sync(mask, value, bits) double_shuffle (value, threadIdx.x % 32 ^ (bits))
#define __shfl_up_sync(mask, value, step)  double_shuffle (value, threadIdx.x % 32 - (step))
#define __ballot_sync(mask, vote)          double_ballot (vote)
#define __popc(bits)                       ((uint32_t)__builtin_popcount (bits))
#define atomicAdd(to, value)               __atomic_fetch_add (to, value, __ATOMIC_RELAXED)
