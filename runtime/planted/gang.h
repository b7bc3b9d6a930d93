/*  The planted bugs that tests/simulation/gang_test finds: see runtime/planted.h */
#pragma once

/* clang-format off */
#define PLANTED_GANG_BUGS(B) \
    B (GROW_AFTER_END,   "grow-after-end",   "vacant ranks get workers after a rank has succeeded",       "actors/protocol/rules/gang.c, gang_may_place") \
    B (LOST_COUNTS,      "lost-counts",      "a rank on a lost worker counts for gang.min",               "actors/protocol/rules/gang.c, gang_count") \
    B (LEAVING_STAYS,    "leaving-stays",    "a rank that is asked to leave counts as one that stays",    "actors/protocol/rules/gang.c, gang_count") \
    B (LEAVING_COSTS,    "leaving-costs",    "a rank that makes room for another job uses an attempt",    "actors/ledger/elastic.c, application_leave") \
    B (NO_HANDOVER,      "no-handover",      "the place that a rank leaves for rank 0 is free for all",   "actors/ledger/elastic.c, application_leave") \
    B (WAIT_FOR_JOINERS, "wait-for-joiners", "a rank that still prepares holds up the end of the job",    "actors/ledger/elastic.c, application_settle_gang") \
    B (KEEP_SILENT_COPY, "keep-silent-copy", "a copy of an aggregator stays on an unreachable worker",    "actors/scheduler/growth.c, list_silent_copies") \
    B (RANK_0_STARVES,   "rank-0-starves",   "rank 0 stays vacant while other ranks run",                 "actors/scheduler/growth.c, make_room_for_rank_0") \
    B (PREEMPT_EQUALS,   "preempt-equals",   "ranks make room for a job of the same priority",            "actors/scheduler/preemption.c, may_take")
/* clang-format on */
