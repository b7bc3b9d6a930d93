/*  The planted bugs that tests/simulation/communicator_test finds: see runtime/planted.h */
#pragma once

/* clang-format off */
#define PLANTED_COMMUNICATOR_BUGS(B) \
    B (PARTIAL_SUM_ROUNDED,   "partial-sum-rounded",   "a worker's sum of 16-bit floats leaves it in 16 bits", "actors/collective/combine.c, combine_is_wide") \
    B (TAG_IGNORED,           "tag-ignored",           "a receive takes a message with another tag",       "actors/collective/messages.c, fits") \
    B (END_WITHOUT_AGREEMENT, "end-without-agreement", "a root ends before it has heard from the others",  "actors/collective/exchange.c, exchange_is_over") \
    B (ORDER_SLIPS,           "order-slips",           "calls go on after a member has left one out",      "actors/collective/collectives.c, fail_mismatch") \
    B (GRANTS_IGNORED,        "grants-ignored",        "a sender does not wait for a slow reduction",      "actors/collective/exchange.c, has_grant") \
    B (ANY_LOSS_FAILS,        "any-loss-fails",        "a member that has ended fails calls that do not need it", "actors/collective/collectives.c, check_members")
/* clang-format on */
