/*  supervisor - an actor that restarts its children, as in Erlang/OTP

    It starts its children in order and stops them in reverse order. A child that ends is restarted
    alone, according to its restart type (behaviour.h). If there are more than intensity
    restarts within the period, the supervisor stops its children and fails. Then its own supervisor
    decides. Source: Erlang/OTP, supervisor(3), one_for_one.
*/
#pragma once

#include "runtime/behaviour.h"

/*  The arguments of supervisor_behaviour. The children must live longer than the supervisor. */
typedef struct {
    unsigned intensity; /* restarts that are allowed within the period; 0: 1 */
    int64_t period_ms;  /* 0: 5,000 */
    const child_t *children;
    size_t count;
} supervisor_spec_t;

extern const behaviour_t supervisor_behaviour;
