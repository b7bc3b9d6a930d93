/*  invariants - what holds after each step of a shard

    A violation is a programmer error, and ends the process like an assertion.
*/
#pragma once

#include "actors/aggregator/shard/role.h"

/*  Checks what takes constant time. */
void invariants_check (const part_t *part);
/*  Checks all rounds and all memory: for tests and simulations. */
void invariants_check_all (const part_t *part, const shard_role_t *role, const void *state);
