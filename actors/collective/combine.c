/*  combine - reduces arrays of all types that communicators have */
#include "actors/collective/combine.h"

#include "actors/aggregator/kernels/float_bits.h"
#include "actors/aggregator/kernels/kernel.h"
#include "runtime/bulk_copy.h"
#include "runtime/planted.h"

#include <assert.h>
#include <math.h>

enum { BLOCK_BYTES = 4096 }; /* three of them stay in the first cache */

_Static_assert((int)COMM_INT64 == (int)TYPE_INT64 && (int)COMM_BFLOAT16 == (int)TYPE_BFLOAT16 &&
                   (int)COMM_MIN == (int)REDUCTION_MIN,
               "the kernels get these values");

typedef int16_t any_int16_t UNALIGNED;
typedef void join_t (const void *left, const void *right, size_t count, void *result);

#define JOIN(name, type, expression)                                                   \
    static void name (const void *left, const void *right, size_t count, void *result) \
    {                                                                                  \
        typedef type element_t;                                                        \
        const element_t *lefts = left, *rights = right;                                \
        element_t *out = result;                                                       \
        EACH (i, count, const element_t a = lefts[i]; const element_t b = rights[i];   \
              out[i] = (element_t)(expression););                                      \
    }

/*  What kernel_reduce does not have. */
/* clang-format off */
JOIN (and_bytes, uint8_t, (a) & (b))
JOIN (or_bytes, uint8_t, a | b)
JOIN (xor_bytes, uint8_t, a ^ b)
JOIN (sum_8, uint8_t, a + b)
JOIN (sum_16, any_uint16_t, a + b)
JOIN (product_8, uint8_t, (a) * (b))
JOIN (product_16, any_uint16_t, (uint32_t)a * b)
JOIN (product_32, any_uint32_t, (a) * (b))
JOIN (product_64, any_uint64_t, (a) * (b))
JOIN (product_float32, any_float32_t, unify_nan ((a) * (b)))
JOIN (product_float64, any_float64_t, isnan ((a) * (b)) ? (double)NAN : (a) * (b))
JOIN (max_int8, int8_t, a > b ? a : b)
JOIN (max_uint8, uint8_t, a > b ? a : b)
JOIN (max_int16, any_int16_t, a > b ? a : b)
JOIN (min_int8, int8_t, a < b ? a : b)
JOIN (min_uint8, uint8_t, a < b ? a : b)
JOIN (min_int16, any_int16_t, a < b ? a : b)

static join_t *const joins[][COMM_PRODUCT + 1] = {
    /*                 sum       mean    max        or    min        product */
    [COMM_FLOAT32] = {[COMM_PRODUCT] = product_float32},
    [COMM_FLOAT64] = {[COMM_PRODUCT] = product_float64},
    [COMM_INT32]   = {[COMM_PRODUCT] = product_32},
    [COMM_INT64]   = {[COMM_PRODUCT] = product_64},
    [COMM_INT8]    = {sum_8,    NULL,   max_int8,  NULL, min_int8,  product_8},
    [COMM_UINT8]   = {sum_8,    NULL,   max_uint8, NULL, min_uint8, product_8},
    [COMM_INT16]   = {sum_16,   NULL,   max_int16, NULL, min_int16, product_16},
    [COMM_BOOL]    = {or_bytes, NULL,   or_bytes,  NULL, and_bytes, and_bytes},
};
/* clang-format on */

static bool is_half (int type)
{
    return type == COMM_FLOAT16 || type == COMM_BFLOAT16;
}

static bool is_bitwise (int reduction)
{
    return reduction == COMM_AND || reduction == COMM_OR || reduction == COMM_XOR;
}

bool combine_is_defined (int type, int reduction)
{
    if (is_bitwise (reduction))
        return type >= COMM_INT32;
    return type != COMM_BOOL || reduction != COMM_MEAN;
}

static bool is_integer_mean (const comm_terms_t *terms)
{
    return terms->type >= COMM_INT32 && terms->reduction == COMM_MEAN;
}

bool combine_is_wide (const comm_terms_t *terms)
{
    return is_integer_mean (terms) ||
           (is_half (terms->type) && terms->reduction != COMM_MAX && terms->reduction != COMM_MIN &&
            !PLANTED (PARTIAL_SUM_ROUNDED));
}

size_t combine_size (int type, bool wide)
{
    const size_t size = terms_size (type);
    return !wide ? size : size < 2 ? 4 : 2 * size;
}

/*  result overlaps neither operand. */
static void join (int type, int reduction, const void *left, const void *right, size_t count,
                  void *result)
{
    if (is_bitwise (reduction)) {
        join_t *bytes = reduction == COMM_AND  ? and_bytes
                        : reduction == COMM_OR ? or_bytes
                                               : xor_bytes;
        bytes (left, right, count * terms_size (type), result);
    } else if (joins[type][reduction]) {
        joins[type][reduction](left, right, count, result);
    } else {
        kernel_reduce ((data_type_t)type, (data_reduction_t)reduction,
                       (const void *[]){left, right}, NULL, 2, count, result);
    }
}

__extension__ typedef __int128 total_t;

#define ADD_EACH(type)                                                    \
    for (size_t i = 0; i < count; i++) {                                  \
        type element;                                                     \
        memcpy (&element, data + i * sizeof (element), sizeof (element)); \
        totals[i] += element;                                             \
    }

static void add_integers (total_t *totals, const char *data, size_t size, bool is_signed,
                          size_t count)
{
    /* clang-format off */
    switch (is_signed ? size : 0) {
    case 0:  ADD_EACH (uint8_t) break;
    case 1:  ADD_EACH (int8_t)  break;
    case 2:  ADD_EACH (int16_t) break;
    case 4:  ADD_EACH (int32_t) break;
    case 8:  ADD_EACH (int64_t) break;
    default: ADD_EACH (total_t) break;
    }
    /* clang-format on */
}

/*  The mean fits the type, also if the sum does not. */
static void average_integers (int type, const combine_part_t *parts, size_t part_count,
                              size_t count, size_t divisor, char *result, size_t result_size)
{
    _Static_assert(__BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__, "a total begins with its low bytes");
    enum { BLOCK = BLOCK_BYTES / sizeof (total_t) };
    for (size_t first = 0; first < count; first += BLOCK) {
        const size_t elements = count - first < BLOCK ? count - first : BLOCK;
        total_t totals[BLOCK];
        memset (totals, 0, elements * sizeof (*totals));
        for (size_t i = 0; i < part_count; i++) {
            const size_t size = combine_size (type, parts[i].wide);
            add_integers (totals, (const char *)parts[i].data + first * size, size,
                          type != COMM_UINT8 || parts[i].wide, elements);
        }
        for (size_t i = 0; i < elements; i++) {
            const total_t mean = totals[i] / (total_t)divisor;
            memcpy (result + (first + i) * result_size, &mean, result_size);
        }
    }
}

/*  Returns elements of a part in the type of the computation: where they are, or in room. */
static const void *load (int type, const combine_part_t *part, size_t first, size_t count,
                         void *room)
{
    const char *data = part->data;
    if (part->wide)
        return data + first * sizeof (float);
    data += first * terms_size (type);
    if (!is_half (type))
        return data;
    kernel_widen ((data_type_t)type, data, count, room);
    return room;
}

void combine (const comm_terms_t *terms, const combine_part_t *parts, size_t part_count,
              size_t count, size_t divisor, void *result, bool wide)
{
    assert (part_count > 0);
    if (part_count == 1 && parts[0].wide == wide && divisor == 1) {
        if (count && result != parts[0].data)
            bulk_copy (result, parts[0].data, count * combine_size (terms->type, wide));
        return;
    }
    if (is_integer_mean (terms)) {
        average_integers (terms->type, parts, part_count, count, divisor, result,
                          combine_size (terms->type, wide));
        return;
    }
    _Alignas(64) char sums[2][BLOCK_BYTES], widened[BLOCK_BYTES];
    const int type = is_half (terms->type) ? COMM_FLOAT32 : terms->type;
    const bool narrows = is_half (terms->type) && !wide;
    const size_t size = terms_size (type), block = BLOCK_BYTES / size;
    bool is_direct = !narrows;
    for (size_t i = 0; i < part_count; i++)
        is_direct &= parts[i].data != result;
    for (size_t first = 0; first < count; first += block) {
        const size_t elements = count - first < block ? count - first : block;
        char *out = (char *)result + first * (narrows ? sizeof (uint16_t) : size), *sum = sums[0];
        const void *left = load (terms->type, &parts[0], first, elements, sum);
        if (part_count == 1 && left != sum)
            bulk_copy (sum, left, elements * size);
        for (size_t i = 1; i < part_count; i++, left = sum) {
            sum = is_direct && i + 1 == part_count ? out : sums[i % 2];
            join (type, terms->reduction, left,
                  load (terms->type, &parts[i], first, elements, widened), elements, sum);
        }
        if (divisor > 1)
            kernel_divide ((data_type_t)type, sum, (int)divisor, elements);
        if (narrows)
            kernel_narrow ((data_type_t)terms->type, sum, elements, out);
        else if (sum != out)
            bulk_copy (out, sum, elements * size);
    }
}
