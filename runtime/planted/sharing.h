/*  The planted bugs that tests/simulation/sharing_test and sharing_chains_test find: see runtime/planted.h */
#pragma once

/* clang-format off */
#define PLANTED_SHARING_BUGS(B) \
    B (ANY_PRIORITY,        "any-priority",        "a job may have a priority above its owner's highest",         "actors/protocol/tables/user.c, user_check_job") \
    B (FORGET_REPLACEMENTS, "forget-replacements", "ranks that wait for another worker do not count for a quota", "actors/protocol/tables/user.c, user_count_ranks") \
    B (PREEMPT_ANY,         "preempt-any",         "a job without preemptible: true is preempted",                "actors/protocol/tables/user.c, job_may_be_preempted") \
    B (TRUST_THE_PLAN,      "trust-the-plan",      "the ledger does not check a placement against the quota",     "actors/ledger/sharing.c, check_quota") \
    B (CHARGE_THE_WAIT,     "charge-the-wait",     "max_runtime counts the wait of a preempted job",              "actors/ledger/sharing.c, sharing_note_start") \
    B (PREEMPTION_COSTS,    "preemption-costs",    "a preemption uses an attempt",                                "actors/ledger/sharing.c, sharing_stop_ranks") \
    B (SUCCEED_ON_SIGNAL,   "succeed-on-signal",   "a rank that ends with its preempted peers has succeeded",     "actors/ledger/apply_reports.c, is_preempted_run") \
    B (IGNORE_SHARES,       "ignore-shares",       "the oldest job goes first, whatever its owner uses",          "actors/scheduler/shares.c, goes_before") \
    B (QUOTA_STARVES,       "quota-starves",       "small jobs keep taking the quota that a large one waits for", "actors/scheduler/shares.c, shares_keep")

#define PLANTED_CHAINS_BUGS(B) \
    B (ANY_END_WILL_DO,     "any-end-will-do",     "each end of the other job meets each condition",              "actors/protocol/tables/dependencies.c, find_obstacle") \
    B (WAIT_IN_VAIN,        "wait-in-vain",        "a job waits for the success of an array that cannot succeed", "actors/protocol/tables/dependencies.c, find_obstacle") \
    B (ONE_OF_SEVERAL,      "one-of-several",      "one condition that is met releases the job",                  "actors/protocol/tables/dependencies.c, dependencies_read") \
    B (CHAIN_ENDS_EARLY,    "chain-ends-early",    "what waits for a job that was cancelled in a chain waits on", "actors/ledger/chains.c, follow_end") \
    B (ONE_TOO_MANY,        "one-too-many",        "an array runs one member more than its limit",                "actors/ledger/chains.c, has_room") \
    B (STOP_FREES_A_TURN,   "stop-frees-a-turn",   "a member that is stopped before its turn makes room",         "actors/ledger/chains.c, follow_end")
/* clang-format on */
