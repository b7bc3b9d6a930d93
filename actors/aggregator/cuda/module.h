/*  module - what the CUDA module does for tensors on NVIDIA GPUs

    Everything that needs the CUDA Toolkit is in a library of its own, libnexus-cuda.so. It is built
    if CMake finds nvcc, and loaded when a program registers the first tensor on a GPU (cuda.h). So
    libnexus itself needs neither CUDA nor a GPU. The library has one symbol, which returns a table
    of functions:

        const cuda_module_t *nexus_cuda_module (void);

    Streams. The functions that take a stream start work on its GPU and return at once. A stream does
    its work in order. cuda_module_t.then says when it has come that far.

    Memory. "device" is memory of the stream's GPU. "pinned" is memory of the machine that pin was
    called for: the GPU copies it without help of the CPU.

    Errors. A function that can fail returns -1 or NULL and fills the error. After an error of the GPU
    itself, everything that this process starts on it fails.

    NCCL adds arrays of several GPUs, each of them in a process of its own. These processes have a
    communicator. NCCL is not part of the module: it is loaded when it is used first.

    Threads. A stream and a communicator belong to one thread at a time. All else is thread-safe. The functions
    for a stream leave its GPU selected for the thread (cudaSetDevice).
*/
#pragma once

#include "actors/protocol/messages/data_types.h"
#include "runtime/error.h"

#ifdef __cplusplus
extern "C" {
#endif

/*  Changes when the table below does: libnexus does not use a module of another version. */
#define CUDA_MODULE_VERSION 3u

typedef struct cuda_stream cuda_stream_t;

/*  A contribution that is encoded on the GPU. Gives the same bytes as codec_encode (codec.h) for x * weight. */
typedef struct {
    data_codec_t codec; /* CODEC_NONE: x * weight, in the accumulator type (kernel.h) */
    data_type_t type;   /* of x; only CODEC_NONE can encode others than the three smaller floats */
    const void *x;      /* device */
    float *residual;    /* device; or NULL */
    size_t count;       /* elements */
    double weight;
    uint64_t seed;
    void *out;          /* pinned; room for codec_bound () bytes */
    uint64_t *ret_size; /* pinned; gets the number of bytes in out */
} cuda_encode_t;

/*  A result that is decoded on the GPU, as codec_decode does it. */
typedef struct {
    data_codec_t codec; /* not CODEC_NONE, and not CODEC_TOP_K, which results never have */
    const void *in;     /* any memory of the machine; may change when decode has returned */
    size_t size;        /* bytes: codec_bound (codec, count) */
    size_t count;       /* elements */
    bool adds;          /* out[i] = x[i] + out[i], instead of out[i] = x[i] */
    float *out;         /* device */
} cuda_decode_t;

typedef struct cuda_comm cuda_comm_t;
enum { CUDA_COMM_ID_SIZE = 128 };

/*  A sum over the processes of a communicator. The array has a part for each process, in their
    order. Afterwards the own part is the sum; the others are undefined.

    If another process aborts the sum, it can end here with a wrong result, and comm_check does not say
    so. Use a result only if the sum has ended without a failure in all processes. */
typedef struct {
    data_type_t type; /* float32, float64, int32 or int64 */
    void *data;       /* device */
    size_t count;     /* elements of a part */
    int timeout_ms;   /* the communicator fails if no sum ends for so long; 0: it waits */
    /*  Called when the sum is there, or when the communicator has failed: ask comm_check. On any thread; it
        must be quick, and must not call this module. */
    void (*done) (void *context);
    void *context;
} cuda_sum_t;

typedef struct {
    uint32_t version; /* CUDA_MODULE_VERSION */

    /*  Returns the number of GPUs, or -1 with the reason why there is none that can be used. */
    int (*count_gpus) (nexus_error_t *error);
    /*  Returns -1 with NEXUS_UNAVAILABLE if the module has no code for this GPU. Takes no memory there. */
    int (*check_gpu) (int gpu, nexus_error_t *error);
    /*  Returns the number of the GPU that has this memory, as CUDA counts them in this process. Managed and
        pinned memory belong to the GPU that was selected when they were allocated. */
    int (*find_gpu) (const void *data, nexus_error_t *error);
    /*  Returns device memory, filled with zeros; NULL if there is not enough. */
    void *(*alloc) (int gpu, size_t size);
    /*  Frees it. No stream may still use it. Accepts NULL. */
    void (*free) (void *data);
    /*  Pins existing memory: whole pages. Returns -1 if that is not possible. */
    int (*pin) (void *data, size_t size);
    void (*unpin) (void *data);

    /*  Copies after the work that a stream of the program has now, and waits for that. One of the addresses is
        memory of this GPU. */
    int (*copy_now) (int gpu, void *program_stream, void *to, const void *from, size_t size,
                     nexus_error_t *error);

    /*  Creates a stream. It is served before the streams of the program. */
    cuda_stream_t *(*stream_new) (int gpu, nexus_error_t *error);
    /*  Waits for the stream's work, at most 10 s, and frees the stream. Accepts NULL. */
    void (*stream_destroy) (cuda_stream_t **stream_p);
    /*  Returns a mark of what a stream of the program (a cudaStream_t; NULL: the default one) has to
        do until now; or NULL with an error. */
    void *(*mark) (int gpu, void *program_stream, nexus_error_t *error);
    /*  Work that is started later begins after that mark. Frees the mark; accepts NULL. With stream NULL, only
        frees it. */
    int (*wait_for_mark) (cuda_stream_t *stream, void *mark, nexus_error_t *error);

    /*  Copies between the machine and the GPU, in the direction that the addresses say. Pinned memory must
        not change before that is done. If the memory of the machine is not pinned, a copy from the GPU waits
        for the stream, and so does a copy of more than 8 MiB to it. */
    int (*copy) (cuda_stream_t *stream, void *to, const void *from, size_t size,
                 nexus_error_t *error);
    int (*zero) (cuda_stream_t *stream, void *data, size_t size, nexus_error_t *error);
    int (*encode) (cuda_stream_t *stream, const cuda_encode_t *with, nexus_error_t *error);
    int (*decode) (cuda_stream_t *stream, const cuda_decode_t *with, nexus_error_t *error);
    /*  Calls done (context) when all work so far is done, on a thread of CUDA. It must be quick, and
        must not call this module. If the GPU has failed, it may never be called: ask check. */
    int (*then) (cuda_stream_t *stream, void (*done) (void *context), void *context,
                 nexus_error_t *error);
    /*  Returns -1 if the GPU or the stream has failed. Does not wait. */
    int (*check) (cuda_stream_t *stream, nexus_error_t *error);

    /*  Makes an id for a communicator. This process must live until all others have it. Returns -1 if
        NCCL cannot be used; then the text says what to install. */
    int (*comm_make_id) (uint8_t ret_id[CUDA_COMM_ID_SIZE], nexus_error_t *error);
    /*  Creates this process's end of a communicator of size processes, and returns at once. number: which of
        them this is, from 0. */
    cuda_comm_t *(*comm_new) (int gpu, const uint8_t id[CUDA_COMM_ID_SIZE], int number, int size,
                              nexus_error_t *error);
    /*  Returns 1 if all processes have connected, 0 if they have not yet, -1 if the communicator has failed.
        Does not wait. */
    int (*comm_check) (cuda_comm_t *comm, nexus_error_t *error);
    /*  Starts a sum after the work that the stream has now, and returns at once. All processes must start
        the same sums in the same order; if one does not, the stream waits until comm_abort. */
    void (*comm_sum) (cuda_comm_t *comm, cuda_stream_t *stream, const cuda_sum_t *with);
    /*  Ends all sums, also those that wait for other processes, and frees the communicator. Returns when that is
        done, or after wait_ms; then it is done later. Accepts NULL. */
    void (*comm_abort) (cuda_comm_t **comm_p, int wait_ms);
} cuda_module_t;

NEXUS_EXPORT const cuda_module_t *nexus_cuda_module (void);

#ifdef __cplusplus
}
#endif
