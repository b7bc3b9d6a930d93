/*  The planted bugs that tests/simulation/flows_test finds: see runtime/planted.h */
#pragma once

/* clang-format off */
#define PLANTED_FLOWS_BUGS(B)
/* clang-format on */
