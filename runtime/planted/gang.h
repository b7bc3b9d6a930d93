/*  The planted bugs that tests/simulation/gang_test finds: see runtime/planted.h */
#pragma once

/* clang-format off */
#define PLANTED_GANG_BUGS(B)
/* clang-format on */
