/*  The planted bugs that tests/simulation/resize_test finds: see runtime/planted.h */
#pragma once

/* clang-format off */
#define PLANTED_RESIZE_BUGS(B) \
    B (MIX_SIZES,      "mix-sizes",      "the checkpoints of an earlier size count as those of the new ranks", "actors/ledger/resize.c, retire_copies") \
    B (FORGET_RETIRED, "forget-retired", "the checkpoints of ranks that no longer exist are left behind",      "actors/ledger/resize.c, retire_copies") \
    B (GROW_AT_ONCE,   "grow-at-once",   "a job restarts for each worker that appears",                        "actors/protocol/rules/resize.c, resize_pays")
/* clang-format on */
