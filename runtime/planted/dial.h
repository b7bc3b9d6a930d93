/*  The planted bugs that tests/simulation/dial_test finds: see runtime/planted.h */
#pragma once

/* clang-format off */
#define PLANTED_DIAL_BUGS(B) \
    B (LOSERS_STAY_OPEN,      "losers-stay-open",      "attempts stay open after their race",                 "transport/dial/rounds.c, rounds_stop") \
    B (REVIEW_ENDS_RACE,      "review-ends-race",      "one round for a better way replaces a full race",     "transport/dial/rounds.c, rounds_start_once") \
    B (ATTEMPT_NEVER_EXPIRES, "attempt-never-expires", "an attempt whose end is not reported lasts forever",  "transport/dial/rounds.c, rounds_expire") \
    B (FIRST_CREDENTIAL_ONLY, "first-credential-only", "a peer with its other key counts as a stranger",      "transport/dial/rounds.c, rounds_take_attempt") \
    B (REJECTION_TRIES_ON,    "rejection-tries-on",    "worse ways are tried after the peer has rejected",    "transport/dial/rounds.c, fail") \
    B (SHARED_NEVER_RESTS,    "shared-never-rests",    "callers of a dead master flood the shared endpoint",  "transport/dial/ways.c, ways_add_all") \
    B (STALL_CLOSES_AT_ONCE,  "stall-closes-at-once",  "a stalled connection closes before another one works", "transport/dial/dialer.c, note_stall") \
    B (HELLO_AWAITED_FOREVER, "hello-awaited-forever", "a connection without a hello is kept",                "transport/dial/dialer.c, on_tick") \
    B (DETOUR_STAYS,          "detour-stays",          "better ways are not tried again",                     "transport/dial/dialer.c, plan_retry")
/* clang-format on */
