/*  The planted bugs that tests/simulation/slow_links_test finds: see runtime/planted.h */
#pragma once

/* clang-format off */
#define PLANTED_LINKS_BUGS(B) \
    B (UPLOAD_IS_SILENCE,   "upload-is-silence",   "a founder is replaced again and again, because its reports wait behind its model", "actors/aggregator/coordinator/timelines.c, timelines_choose") \
    B (WAIT_FOR_SLOW_LINK,  "wait-for-slow-link",  "the slowest link sets the cycle of all ranks", "actors/aggregator/coordinator/roles.c, choose_role") \
    B (GROUP_OUTRUNS_RANK,  "group-outruns-rank",  "the changes for a newcomer are gone when it has read the model, so it reads it again", "actors/aggregator/coordinator/participant.c, find_round_limit")
/* clang-format on */
