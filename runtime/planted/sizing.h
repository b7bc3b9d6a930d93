/*  The planted bugs that tests/simulation/sizing_test finds: see runtime/planted.h */
#pragma once

/* clang-format off */
#define PLANTED_SIZING_BUGS(B) \
    B (DROP_ONLY_COPY,    "drop-only-copy",    "an aggregator moves before its other copy is ready",   "actors/protocol/rules/sizing.c, sizing_has_other_copy") \
    B (RESIZE_A_TRAINING, "resize-a-training", "a job that may be training fails or restarts for its size", "actors/protocol/rules/sizing.c, sizing_awaits_model") \
    B (FREE_SHARDS,       "free-shards",       "aggregators claim no memory",                          "actors/scheduler/cluster_read.c, count_claims") \
    B (MOVE_FOR_NOTHING,  "move-for-nothing",  "an aggregator moves to a worker with one copy fewer",  "actors/scheduler/spread.c, is_gain")
/* clang-format on */
