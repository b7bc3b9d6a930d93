/*  optimizer - updates parameters with the mean gradient

    An optimizer is one line in the table of optimizer.c: its name, the size of its state, and its
    step. The formulas and their order of operations are those of PyTorch, in float32 without fused
    multiply-adds, so the result has the same bits on every processor. (PyTorch uses fused ones
    where it can, so its last bits may differ.) A NaN is always the quiet NaN 0x7fc00000.

    Pure functions; thread-safe.
*/
#pragma once

#include "actors/protocol/messages/data.h"

#include <stddef.h>

/*  A rule for updates. Zero fields have the defaults of PyTorch where 0 makes no sense: beta2
    0.999, epsilon 1e-8. momentum is Adam's beta1. */
typedef struct {
    optimizer_t optimizer;
    float learning_rate;
    float momentum;
    float weight_decay;
    float beta2;
    float epsilon;
} update_rule_t;

/*  Returns how many float32 of state the optimizer has for each parameter: 1 for SGD, 2 for
    Adam. */
size_t optimizer_state_count (optimizer_t optimizer);

/*  result = parameters after one step with the gradient.

    step        1 for the first one; Adam corrects its bias with it
    state       count * optimizer_state_count floats, at first all 0: one array after the other
    result      count floats; may be parameters or gradient
*/
void optimizer_step (const update_rule_t *rule, uint64_t step, const float *gradient,
                     const float *parameters, float *state, size_t count, float *result);
