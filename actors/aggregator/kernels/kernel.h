/*  kernel - the loops over tensors

    Sums are computed in an accumulator type: float32 for float32, float16 and bfloat16; otherwise
    the type itself. Integers wrap around.

    The functions give the same bits on every processor: additions happen in the order of the parts,
    element by element, without fused multiply-adds. There are several versions of each loop
    (versions.h). Buffers need no alignment, because they come from sockets. With AVX-512, some
    loops are up to 1.6 times as fast if the buffers are aligned to 64 bytes.

    NaN: the result is always the quiet NaN 0x7fc00000 (float64: 0x7ff8000000000000), in any order
    of the parts. The maximum of -0 and +0 is +0, the minimum is -0.

    Pure functions; thread-safe. The folder cuda has what GPUs compute.
*/
#pragma once

#include "actors/protocol/messages/data.h"

#include <stdbool.h>
#include <stddef.h>

/*  Returns the bytes of one element. */
size_t kernel_size (data_type_t type);
/*  Returns the type in which elements of this type are summed. */
data_type_t kernel_accumulator (data_type_t type);

/*  Converts count elements of a type to its accumulator type, and back (to the nearest, ties to
    even). in and out may be the same buffer only if both types have the same size. A NaN of 16 bits
    becomes the quiet NaN of the other type. A type that is its own accumulator is copied
    unchanged. */
void kernel_widen (data_type_t type, const void *in, size_t count, void *out);
void kernel_narrow (data_type_t type, const void *in, size_t count, void *out);

/*  sum[i] = parts[0][i] op parts[1][i] op ...; all of the accumulator type. parts >= 1. The parts
    are read once, in blocks that fit into the cache. sum may not overlap the parts. REDUCTION_MEAN
    adds, as REDUCTION_SUM. weights (NULL: all 1) multiply the parts of floating-point sums first,
    in the accumulator type; other reductions ignore them. */
void kernel_reduce (data_type_t accumulator, data_reduction_t reduction, const void *const *parts,
                    const double *weights, size_t part_count, size_t count, void *sum);

/*  sum[i] /= by, for means. Integers are divided as C does it, by the integer part of by: at least
    1, at most 2^31 - 1. */
void kernel_divide (data_type_t accumulator, void *sum, double by, size_t count);

/*  Returns whether all elements are finite. True for integers. */
bool kernel_is_finite (data_type_t type, const void *data, size_t count);
/*  Replaces NaN and infinity by 0. Returns how many. */
size_t kernel_zero_non_finite (data_type_t type, void *data, size_t count);
