/*  communicator_model - the buffers of one operation on all members, and what a serial program would
    leave in them. It uses nothing of the plans and of the reductions under test. */
#pragma once

#include "communicator_world.h"

#include "actors/aggregator/kernels/float_bits.h"

#include <math.h>

typedef struct {
    call_t call;
    bool takes_part;
    comm_buffer_t inputs[RANKS_MAX], outputs[RANKS_MAX];
    comm_buffer_t expected[RANKS_MAX]; /* as outputs; only the first one if the output is single */
} part_t;

typedef struct {
    comm_terms_t terms;
    size_t members;
    size_t count; /* of a buffer; where counts may differ, the largest */
    bool uneven;
    bool in_place;
    bool inexact; /* floats whose sum depends on the order: the model cannot tell it */
    size_t peer;  /* of a send from root */
    bool any;     /* its receive takes any peer */
    part_t parts[RANKS_MAX];
    part_t receive;
    arena_t arena;
} operation_t;

static bool is_float (int type)
{
    return type <= COMM_BFLOAT16;
}

static double get_real (int type, const void *data, size_t i)
{
    return type == COMM_FLOAT64   ? ((const double *)data)[i]
           : type == COMM_FLOAT32 ? ((const float *)data)[i]
           : type == COMM_FLOAT16 ? from_float16 (((const uint16_t *)data)[i])
                                  : from_bfloat16 (((const uint16_t *)data)[i]);
}

static void set_real (int type, void *data, size_t i, double value)
{
    value = isnan (value) ? NAN : value;
    if (type == COMM_FLOAT64)
        ((double *)data)[i] = value;
    else if (type == COMM_FLOAT32)
        ((float *)data)[i] = (float)value;
    else
        ((uint16_t *)data)[i] =
            type == COMM_FLOAT16 ? to_float16 ((float)value) : to_bfloat16 ((float)value);
}

static int64_t get_integer (int type, const void *data, size_t i)
{
    return type == COMM_INT64   ? ((const int64_t *)data)[i]
           : type == COMM_INT32 ? ((const int32_t *)data)[i]
           : type == COMM_INT16 ? ((const int16_t *)data)[i]
           : type == COMM_INT8  ? ((const int8_t *)data)[i]
                                : ((const uint8_t *)data)[i];
}

static void set_integer (int type, void *data, size_t i, int64_t value)
{
    value = type == COMM_BOOL ? value != 0 : value;
    memcpy ((char *)data + i * terms_size (type), &value, terms_size (type));
}

static comm_buffer_t make_buffer (operation_t *self, size_t count)
{
    return (comm_buffer_t){arena_alloc (&self->arena, count * terms_size (self->terms.type) + 1),
                           count};
}

/*  Sums and products of these floats are exact in float32, but not in 16 bits. Long buffers repeat a
    pattern whose length divides no piece, because that is quicker. */
enum { PERIOD = 1009 };

static void repeat_pattern (int type, const comm_buffer_t *buffer)
{
    const size_t size = terms_size (type), step = PERIOD * size, bytes = buffer->count * size;
    for (size_t done = step; done < bytes; done += step)
        memcpy ((char *)buffer->data + done, buffer->data,
                bytes - done < step ? bytes - done : step);
}

static comm_buffer_t make_input (operation_t *self, random_t *random, size_t count)
{
    static const double factors[] = {1, -1, 2, 0.5, -2, 1};
    const int type = self->terms.type;
    const comm_buffer_t buffer = make_buffer (self, count);
    for (size_t i = 0; i < count && i < PERIOD; i++) {
        const uint64_t bits = random_next (random);
        if (!is_float (type))
            set_integer (type, buffer.data, i, (int64_t)(type == COMM_BOOL ? bits & 1 : bits));
        else
            set_real (type, buffer.data, i,
                      bits % 499 == 0                         ? NAN
                      : self->inexact                         ? (double)(bits >> 40) / 7e6
                      : self->terms.reduction == COMM_PRODUCT ? factors[bits % 6]
                                                              : (double)(bits % 4001) - 2000);
    }
    repeat_pattern (type, &buffer);
    return buffer;
}

static double reduce_reals (int reduction, double a, double b)
{
    if (reduction == COMM_MAX || reduction == COMM_MIN)
        return isnan (a) || isnan (b) ? NAN : reduction == COMM_MAX ? fmax (a, b) : fmin (a, b);
    return reduction == COMM_PRODUCT ? a * b : a + b;
}

static int64_t reduce_integers (int reduction, int64_t a, int64_t b)
{
    switch (reduction) {
    case COMM_MAX:
        return a > b ? a : b;
    case COMM_MIN:
        return a < b ? a : b;
    case COMM_PRODUCT:
        return (int64_t)((uint64_t)a * (uint64_t)b);
    case COMM_AND:
        return a & b;
    case COMM_OR:
        return a | b;
    case COMM_XOR:
        return a ^ b;
    default:
        return (int64_t)((uint64_t)a + (uint64_t)b);
    }
}

/*  Returns the reduction of inputs[index] of all members. */
static comm_buffer_t reduce_inputs (operation_t *self, size_t index)
{
    const int type = self->terms.type, reduction = self->terms.reduction;
    const int64_t divisor = reduction == COMM_MEAN ? (int64_t)self->members : 1;
    const comm_buffer_t *first = &self->parts[0].inputs[index];
    const comm_buffer_t result = make_buffer (self, first->count);
    for (size_t i = 0; i < result.count && i < PERIOD; i++) {
        double real = is_float (type) ? get_real (type, first->data, i) : 0;
        int64_t integer = is_float (type) ? 0 : get_integer (type, first->data, i);
        __extension__ __int128 total = integer;
        for (size_t member = 1; member < self->members; member++) {
            const void *data = self->parts[member].inputs[index].data;
            total += is_float (type) ? 0 : get_integer (type, data, i);
            if (is_float (type))
                real = reduce_reals (reduction, real, get_real (type, data, i));
            else
                integer = reduce_integers (reduction, integer, get_integer (type, data, i));
        }
        if (is_float (type))
            set_real (type, result.data, i, real / (double)divisor);
        else
            set_integer (type, result.data, i, divisor > 1 ? (int64_t)(total / divisor) : integer);
    }
    repeat_pattern (type, &result);
    return result;
}

static comm_buffer_t copy_buffer (operation_t *self, const comm_buffer_t *buffer)
{
    const comm_buffer_t copy = make_buffer (self, buffer->count);
    memcpy (copy.data, buffer->data, buffer->count * terms_size (self->terms.type));
    return copy;
}

static bool has_inputs (int operation)
{
    return operation == COMM_REDUCE_SCATTER || operation == COMM_SCATTER ||
           operation == COMM_ALL_TO_ALL;
}

static bool has_outputs (int operation)
{
    return operation == COMM_ALL_GATHER || operation == COMM_GATHER || operation == COMM_ALL_TO_ALL;
}

static size_t draw_count (const operation_t *self, random_t *random)
{
    return !self->uneven              ? self->count
           : random_below (random, 4) ? random_below (random, self->count + 1)
                                      : 0;
}

static void make_inputs (operation_t *self, random_t *random)
{
    const int operation = self->terms.operation;
    const bool counts_differ = has_inputs (operation) || has_outputs (operation);
    size_t counts[RANKS_MAX] = {0};
    for (size_t i = 0; i < self->members; i++)
        counts[i] = counts_differ ? draw_count (self, random) : self->count;
    for (size_t member = 0; member < self->members; member++)
        for (size_t i = 0; i < (has_inputs (operation) ? self->members : 1); i++)
            self->parts[member].inputs[i] = make_input (
                self, random,
                operation == COMM_ALL_TO_ALL ? draw_count (self, random)
                                             : counts[has_inputs (operation) ? i : member]);
    self->terms.count = counts_differ || operation == COMM_BARRIER ? 0 : self->count;
    for (size_t i = 0; i < self->members; i++)
        if (operation == COMM_REDUCE_SCATTER || operation == COMM_ALL_GATHER)
            self->terms.count += counts[i];
}

/*  Returns what entry i of a member's outputs must become; no data if it has no such output. */
static comm_buffer_t expect (operation_t *self, size_t member, size_t i)
{
    const size_t root = self->terms.root;
    switch (self->terms.operation) {
    case COMM_ALL_REDUCE:
        return member ? self->parts[0].expected[0] : reduce_inputs (self, 0);
    case COMM_REDUCE:
        return member == root ? reduce_inputs (self, 0) : (comm_buffer_t){0};
    case COMM_REDUCE_SCATTER:
        return reduce_inputs (self, member);
    case COMM_BROADCAST:
        return copy_buffer (self, &self->parts[root].inputs[0]);
    case COMM_ALL_GATHER:
        return member ? self->parts[0].expected[i] : copy_buffer (self, &self->parts[i].inputs[0]);
    case COMM_GATHER:
        return member == root ? copy_buffer (self, &self->parts[i].inputs[0]) : (comm_buffer_t){0};
    case COMM_SCATTER:
        return copy_buffer (self, &self->parts[root].inputs[member]);
    case COMM_ALL_TO_ALL:
        return copy_buffer (self, &self->parts[i].inputs[member]);
    default:
        return (comm_buffer_t){0};
    }
}

static void make_outputs (operation_t *self, size_t member)
{
    const int operation = self->terms.operation;
    part_t *part = &self->parts[member];
    const bool in_place = self->in_place || operation == COMM_BROADCAST;
    for (size_t i = 0; i < (has_outputs (operation) ? self->members : 1); i++) {
        part->expected[i] = expect (self, member, i);
        if (in_place && part->expected[i].data && (i == member || !has_outputs (operation)))
            part->outputs[i] = part->inputs[has_inputs (operation) ? member : 0];
        else if (part->expected[i].data)
            part->outputs[i] = make_buffer (self, part->expected[i].count);
    }
    part->takes_part = operation != COMM_SEND || member == self->terms.root;
    part->call.call.arguments = (comm_arguments_t){.terms = self->terms,
                                                   .input = part->inputs[0],
                                                   .output = part->outputs[0],
                                                   .inputs = part->inputs,
                                                   .outputs = part->outputs,
                                                   .peer = (int64_t)self->peer};
}

/*  Makes the buffers and the calls of an operation whose first fields are set. */
static void operation_prepare (operation_t *self, random_t *random)
{
    arena_init (&self->arena, 0, NULL, 0);
    make_inputs (self, random);
    for (size_t member = 0; member < self->members; member++)
        make_outputs (self, member);
    if (self->terms.operation != COMM_SEND)
        return;
    part_t *receive = &self->receive;
    receive->takes_part = true;
    receive->expected[0] = copy_buffer (self, &self->parts[self->terms.root].inputs[0]);
    receive->outputs[0] = make_buffer (self, self->count);
    receive->call.call.arguments =
        (comm_arguments_t){.terms = self->terms,
                           .output = receive->outputs[0],
                           .peer = self->any ? -1 : (int64_t)self->terms.root};
    receive->call.call.arguments.terms.operation = COMM_RECEIVE;
}

/*  Waits for all calls, and compares their outputs. Returns a digest of them. */
static uint64_t operation_check (operation_t *self, world_t *world)
{
    const size_t size = terms_size (self->terms.type);
    char text[TERMS_TEXT_MAX];
    uint64_t digest = 0;
    for (size_t member = 0; member <= self->members; member++) {
        part_t *part = member < self->members ? &self->parts[member] : &self->receive;
        if (!part->takes_part)
            continue;
        run_until (world, &part->call.ended, 290000);
        if (part->call.call.error.code != NEXUS_OK)
            fail_msg ("seed %llu: %s", (unsigned long long)simulator_seed (world->sim),
                      part->call.call.error.text);
        for (size_t i = 0; i < self->members && part->expected[i].data; i++) {
            const comm_buffer_t *output = &part->outputs[i];
            const bool is_shared = self->terms.operation == COMM_ALL_REDUCE;
            const void *expected = !self->inexact ? part->expected[i].data
                                   : is_shared    ? self->parts[0].outputs[0].data
                                                  : output->data;
            if (memcmp (output->data, expected, output->count * size) != 0)
                fail_msg ("seed %llu: %s: output %zu of member %zu of %zu is wrong",
                          (unsigned long long)simulator_seed (world->sim),
                          terms_describe (&self->terms, text), i, member, self->members);
            for (size_t k = 0; self->inexact && k < output->count * size; k += 4 * size)
                digest = terms_digest (digest, ((const uint8_t *)output->data)[k]);
        }
    }
    if (self->receive.takes_part)
        assert_int_equal (self->receive.call.call.arguments.peer, self->terms.root);
    return digest;
}

static void operation_destroy (operation_t **self_p)
{
    arena_reset (&(*self_p)->arena);
    free (*self_p);
    *self_p = NULL;
}
