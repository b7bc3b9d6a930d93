/*  data_types - the types of tensors, and how their elements are encoded

    In a file of its own, because the module for GPUs needs only this: it takes long to compile. */
#pragma once

#include "runtime/record/record.h"

/* clang-format off */

/*  The types of a tensor's elements. Has the same order as nexus_type_t. */
#define DATA_TYPES(E) \
    E (TYPE_FLOAT32, "float32") \
    E (TYPE_FLOAT64, "float64") \
    E (TYPE_FLOAT16, "float16") \
    E (TYPE_BFLOAT16, "bfloat16") \
    E (TYPE_INT32, "int32") \
    E (TYPE_INT64, "int64")
RECORD_ENUM (data_type, DATA_TYPES)

/*  How the elements of a payload are encoded (actors/aggregator/kernels/codec.h). Has the same order as
    nexus_codec_t. */
#define DATA_CODECS(E) \
    E (CODEC_AUTO, "auto")         /* the link decides; never in a payload */ \
    E (CODEC_NONE, "none")         /* as sums: float32 for all types with at most 32 bits, except int32 */ \
    E (CODEC_BFLOAT16, "bfloat16") \
    E (CODEC_FLOAT16, "float16") \
    E (CODEC_INT8, "int8") \
    E (CODEC_INT4, "int4") \
    E (CODEC_TOP_K, "top_k")
RECORD_ENUM (data_codec, DATA_CODECS)
