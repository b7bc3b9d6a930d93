/*  The planted bugs that tests/simulation/coordinator_test finds: see runtime/planted.h */
#pragma once

/* clang-format off */
#define PLANTED_COORDINATOR_BUGS(B) \
    B (ONE_FRAGMENT_MERGES, "one-fragment-merges", "a batch is merged when one fragment is accepted",        "actors/aggregator/coordinator/participant.c, participant_sent") \
    B (REJECTED_IS_MERGED,  "rejected-is-merged",  "the batches in a rejected push count as merged",         "actors/aggregator/coordinator/participant.c, participant_sent") \
    B (LEASE_TWICE,         "lease-twice",         "the leases of a healthy rank are free",                  "actors/aggregator/coordinator/grants.c, grants_count") \
    B (LOST_STAYS_TRAINED,  "lost-stays-trained",  "the batches of a lost rank are not trained again",       "actors/aggregator/coordinator/grants.c, grants_count") \
    B (TRAIN_ON_STALE_BASE, "train-on-stale-base", "a rank takes leases although its pushes will be rejected", "actors/aggregator/coordinator/participant.c, is_stale") \
    B (NO_ROUND_LIMIT,      "no-round-limit",      "rounds open although a slow link is far behind",         "actors/aggregator/coordinator/rounds.c, set_limits") \
    B (SILENT_IS_HEALTHY,   "silent-is-healthy",   "all wait for a frozen rank",                             "actors/aggregator/coordinator/peers.c, peers_count") \
    B (STALL_UNNOTICED,     "stall-unnoticed",     "all wait for a rank that tests its model",               "actors/aggregator/coordinator/timing.c, timing_patience_ns") \
    B (EXPECT_SLOW_RANKS,   "expect-slow-ranks",   "each round waits for the slowest rank",                  "actors/aggregator/coordinator/rounds.c, rounds_plan") \
    B (NO_TAKE_OVER,        "no-take-over",        "idle ranks wait for the leases of a slow one",           "actors/aggregator/coordinator/grants.c, take_over") \
    B (TAKE_OVER_ONCE,      "take-over-once",      "a rank keeps all that it has taken over",                "actors/aggregator/coordinator/grants.c, take_over") \
    B (STEP_BEGINS_AT_LEASE, "step-begins-at-lease", "the time after the optimizer's step is not measured",  "actors/aggregator/coordinator/participant.c, participant_next_lease") \
    B (ROUNDS_FALL_BACK,    "rounds-fall-back",    "an older round replaces a newer one",                    "actors/aggregator/coordinator/position.c, position_join") \
    B (JOIN_ANY_TIMELINE,   "join-any-timeline",   "batches of a lost timeline count after a restore",       "actors/aggregator/coordinator/position.c, position_join") \
    B (SAVE_UNMERGED,       "save-unmerged",       "a restore takes trained batches for merged ones",        "actors/aggregator/coordinator/position.c, position_save; actors/aggregator/coordinator/position.c, position_restore") \
    B (SAVE_TOO_EARLY,      "save-too-early",      "a checkpoint names batches that its base lacks",         "actors/aggregator/coordinator/restore_point.c, restore_point_cover") \
    B (FOUND_AT_ONCE,       "found-at-once",       "a timeline begins before all running ranks have reported", "actors/aggregator/coordinator/timelines.c, timelines_choose") \
    B (ROUND_AFTER_SEAL,    "round-after-seal",    "a stalled rank changes the model that others have ended with", "actors/aggregator/coordinator/participant.c, keeps_seal") \
    B (MIN_BLOCKS_THE_END,  "min-blocks-the-end",  "the last rank waits for ranks that have finished",       "actors/aggregator/coordinator/machine.c, machine_set_view")
/* clang-format on */
