/*  The planted bugs that tests/simulation/merge_test finds: see runtime/planted.h */
#pragma once

/* clang-format off */
#define PLANTED_MERGE_BUGS(B) \
    B (MERGE_BEFORE_COPY,    "merge-before-copy",    "ranks see a merge before the second copy",          "actors/aggregator/shard/merge_copy.c, merge_copy_is_needed") \
    B (COPY_FORGETS_TALLIES, "copy-forgets-tallies", "the second copy does not learn who was counted",    "actors/aggregator/shard/merge_copy.c, take_step") \
    B (NEW_COPY_LACKS_LATE,  "new-copy-lacks-late",  "a new copy gets no late contributions",             "actors/aggregator/shard/merge_state.c, describe") \
    B (BOTH_COPIES_SERVE,    "both-copies-serve",    "a copy in use confirms the steps of the other one", "actors/aggregator/shard/copy.c, receive_merged") \
    B (CHANGES_PILE_UP,      "changes-pile-up",      "the kept changes are larger than the parameters",   "actors/protocol/rules/kept_changes.c, kept_changes_retain") \
    B (CHANGE_TO_ANY_BASE,   "change-to-any-base",   "a rank gets a change to parameters that it lacks",  "actors/aggregator/shard/merge_math.c, merge_math_count_changes") \
    B (LATE_COUNTS_AGAIN,    "late-counts-again",    "late contributions stay after their round",         "actors/aggregator/shard/merge_math.c, merge_math_apply") \
    B (RESIDUAL_DROPPED,     "residual-dropped",     "what an encoded change loses is dropped",           "actors/aggregator/shard/merge_math.c, encode_change") \
    B (LATE_NOT_COPIED,      "late-not-copied",      "a late gradient waits at one copy only",            "actors/aggregator/shard/primary.c, copy_lates") \
    B (NAN_COUNTS,           "nan-counts",           "NaN reaches a sum",                                 "actors/aggregator/shard/merge_math.c, merge_math_decode") \
    B (REJECTED_COUNTS,      "rejected-counts",      "a rejected contribution is added",                  "actors/aggregator/shard/merge_intake.c, add") \
    B (NO_GRACE,             "no-grace",             "a round waits for a frozen rank",                   "actors/aggregator/shard/merge_round.c, close_round") \
    B (OLDER_BASE_STAYS,     "older-base-stays",     "a new shard keeps the version of a slow rank",      "actors/aggregator/shard/merge_intake.c, is_ahead") \
    B (SPILLED_IS_LOST,      "spilled-is-lost",      "an array returns from its file as zeros",           "actors/aggregator/shard/spilling.c, read_array") \
    B (COLLECTION_HAS_ONE_WEIGHT, "collection-has-one-weight", "a site counts as its first rank",                 "actors/aggregator/shard/collector.c, send_collection") \
    B (COLLECTION_MIXES_BASES,   "collection-mixes-bases",   "a rank gets the answer for another base",           "actors/aggregator/shard/collector.c, fits") \
    B (COLLECTION_COUNTS_AGAIN,  "collection-counts-again",  "a collection counts after one of its ranks has",        "actors/aggregator/shard/merge_round.c, merge_round_judge") \
    B (OLDER_TIMELINE_WINS,  "older-timeline-wins",  "a lower timeline replaces a higher one",            "actors/aggregator/shard/merge_intake.c, find_tensor")
/* clang-format on */
