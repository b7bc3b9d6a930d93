/*  The planted bugs that tests/simulation/aggregation_test finds: see runtime/planted.h */
#pragma once

/* clang-format off */
#define PLANTED_AGGREGATION_BUGS(B) \
    B (ROUND_TOO_EARLY,       "round-too-early",       "a round ends before all ranks have contributed",   "actors/aggregator/shard/round.c, round_poll") \
    B (ANSWER_BEFORE_COPY,    "answer-before-copy",    "ranks get new parameters before the second copy",  "actors/aggregator/shard/primary.c, close_round") \
    B (OPTIMIZER_FORGOTTEN,   "optimizer-forgotten",   "a new copy gets no state of the optimizer",        "actors/aggregator/shard/replication.c, load_state") \
    B (ANSWER_NOT_REPEATED,   "answer-not-repeated",   "a result that was lost is not sent again",         "actors/aggregator/shard/intake.c, send_result") \
    B (COMBINED_AND_ALONE,    "combined-and-alone",    "a rank is added to a sum that contains it already", "actors/aggregator/shard/round.c, judge_open") \
    B (REPLACED_RANK_COUNTS,  "replaced-rank-counts",  "the contribution of a replaced process stays",     "actors/aggregator/shard/round.c, round_regroup") \
    B (RELAY_KEEPS_SUM,       "relay-keeps-sum",       "a relay does not take back a sum with a replaced rank", "actors/aggregator/shard/relay.c, take_back") \
    B (COPY_COUNTS_ALL,       "copy-counts-all",       "the second copy takes a late rank for counted",    "actors/aggregator/shard/standby.c, set_tallies") \
    B (QUOTA_LEAKS,           "quota-leaks",           "the memory of a finished round stays counted",     "actors/aggregator/shard/round.c, round_clear") \
    B (SHARE_BEFORE_SUM,      "share-before-sum",      "a rank confirms a sum that it may still abort",    "actors/aggregator/contributor/contributor_sum.c, add_segment")
/* clang-format on */
