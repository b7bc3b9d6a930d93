/*  The planted bugs that tests/simulation/communicator_test finds: see runtime/planted.h */
#pragma once

/* clang-format off */
#define PLANTED_COMMUNICATOR_BUGS(B)
/* clang-format on */
