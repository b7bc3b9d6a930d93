/*  The planted bugs that tests/simulation/merge_test finds: see runtime/planted.h */
#pragma once

/* clang-format off */
#define PLANTED_MERGE_BUGS(B)
/* clang-format on */
