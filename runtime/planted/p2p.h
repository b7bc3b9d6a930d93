/*  The planted bugs that tests/simulation/p2p_test finds: see runtime/planted.h */
#pragma once

/* clang-format off */
#define PLANTED_P2P_BUGS(B)
/* clang-format on */
