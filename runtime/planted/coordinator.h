/*  The planted bugs that tests/simulation/coordinator_test finds: see runtime/planted.h */
#pragma once

/* clang-format off */
#define PLANTED_COORDINATOR_BUGS(B)
/* clang-format on */
