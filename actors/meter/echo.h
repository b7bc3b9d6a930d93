/*  echo - the actor of a worker that answers the leader's tests of its link (actors/survey/link_series.h) */
#pragma once

#include "runtime/behaviour.h"

/*  "echo". Takes no arguments. */
extern const behaviour_t echo_behaviour;
