/*  membership_file - the I/O actor that replaces a worker's membership after a rotation of the root

    A worker needs no root key to connect or to work: the masters know it by its own key. So one that
    has slept through rotations and retirements comes back, and then gets its new membership.
*/
#pragma once

#include "runtime/behaviour.h"

/*  "membership": takes membership_renewal. Its argument is the path of the file. */
extern const behaviour_t membership_file_behaviour;
