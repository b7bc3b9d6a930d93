/*  private - what the files of the CUDA module share

    The .cu files are written in the common subset of C and C++. nvcc compiles them as C++ for GPUs.
    The tests compile them as C for the processor, with a test double of the CUDA runtime
    (tests/doubles/cuda). */
#pragma once

#include "actors/aggregator/kernels/codec_elements.h"
#include "actors/aggregator/cuda/module.h"

#include <cuda_runtime.h>

#ifdef __CUDACC__ /* the double has its own macros */
#define DEVICE    static __device__ __forceinline__
#define SHARED    __shared__
#define FULL_WARP 0xffffffffu
/*  Sets a pointer to a function of the driver, or to NULL. Linking it would make the module need a driver. */
#define FIND_IN_DRIVER(pointer, name) \
    (*(void **)&(pointer) = dlsym (dlopen ("libcuda.so.1", RTLD_LAZY), #name))
/*  Defines a kernel. It gets a struct of this type, named with. */
#define KERNEL(name, type) static __global__ void __launch_bounds__ (1024) name (const type with)
/*  Starts a kernel. with: pointer to its struct. */
#define LAUNCH(name, blocks, threads, stream, with) \
    cuda_launch ((const void *)name, blocks, threads, stream, with)
static inline cudaError_t cuda_launch (const void *kernel, unsigned blocks, unsigned threads,
                                       cudaStream_t stream, const void *with)
{
    void *arguments[] = {(void *)with};
    return cudaLaunchKernel (kernel, dim3 (blocks), dim3 (threads), arguments, 0, stream);
}
#endif

struct cuda_stream {
    int gpu;
    unsigned processors; /* of the GPU */
    cudaStream_t stream;
    cudaStream_t calls;     /* of then */
    cudaEvent_t is_done;    /* the work before the last call */
    unsigned char *scratch; /* device. Its contents last until the next call */
    size_t scratch_size;
};

enum {
    BLOCK = 256, /* threads */
    LANES = 32,  /* of a warp */
    WARPS = BLOCK / LANES,
    GROUP = 4, /* elements: see groups.h */
    UNIT = 2 * GROUP * LANES,
    INT4_LANES = 8 /* that have a block of int4 */
};

/*  Loads a kernel, unless *code is an error. Otherwise CUDA loads it when it is first used, and may
    wait then until the kernels of the program have ended. */
#define LOAD_KERNEL(name, code)                                                \
    do {                                                                       \
        struct cudaFuncAttributes attributes;                                  \
        if (*(code) == cudaSuccess)                                            \
            *(code) = cudaFuncGetAttributes (&attributes, (const void *)name); \
    } while (0)
cudaError_t cuda_load_encoders (void);
cudaError_t cuda_load_decoders (void);
cudaError_t cuda_load_top_k (void);

/*  Sets the error, unless code is cudaSuccess. what: "cannot copy to or from the GPU".
    Returns 0 or -1. */
int cuda_result (cudaError_t code, const char *what, nexus_error_t *error);

/*  Makes scratch at least this large. Returns 0 or -1. */
int cuda_reserve (cuda_stream_t *self, size_t size, nexus_error_t *error);

/*  Copies data of the machine to the GPU. The data may change afterwards. Returns 0 or -1. */
int cuda_upload (cuda_stream_t *self, void *to, const void *from, size_t size,
                 nexus_error_t *error);

/*  ---- codecs --------------------------------------------------------------------------------- */

/*  Returns the bytes of a codec, except CODEC_NONE; of top_k the most that it needs. */
size_t cuda_bound (data_codec_t codec, size_t count);

/*  Functions of cuda_module_t; the GPU of the stream is selected. */
int cuda_encode (cuda_stream_t *self, const cuda_encode_t *with, nexus_error_t *error);
int cuda_decode (cuda_stream_t *self, const cuda_decode_t *with, nexus_error_t *error);

/*  Start only the kernels of these: the encoded bytes are in scratch. *ret_size gets the place of their
    number on the GPU, or NULL if it is cuda_bound (). count > 0. */
int cuda_start_encode (cuda_stream_t *self, const cuda_encode_t *with, const uint64_t **ret_size,
                       nexus_error_t *error);
int cuda_start_decode (cuda_stream_t *self, const cuda_decode_t *with, nexus_error_t *error);

/*  ---- communicators -------------------------------------------------------------------------- */

/*  Functions of cuda_module_t. */
int cuda_comm_make_id (uint8_t ret_id[CUDA_COMM_ID_SIZE], nexus_error_t *error);
cuda_comm_t *cuda_comm_new (int gpu, const uint8_t id[CUDA_COMM_ID_SIZE], int number, int size,
                            nexus_error_t *error);
int cuda_comm_check (cuda_comm_t *self, nexus_error_t *error);
void cuda_comm_sum (cuda_comm_t *self, cuda_stream_t *stream, const cuda_sum_t *with);
void cuda_comm_abort (cuda_comm_t **self_p, int wait_ms);
