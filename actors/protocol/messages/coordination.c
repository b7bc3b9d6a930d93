#include "actors/protocol/messages/coordination.h"

/* clang-format off */
#define RECORD_SELF merge_pace_t
RECORD_DEFINE (merge_pace, 0, 0, "How the ranks of an elastic job merge.", MERGE_PACE)
#undef RECORD_SELF
#define RECORD_SELF pass_opening_t
RECORD_DEFINE (pass_opening, 0, 0, "The beginning of a pass over the data.", PASS_OPENING)
#undef RECORD_SELF
#define RECORD_SELF group_counters_t
RECORD_DEFINE (group_counters, 0, 0, "The numbers that the ranks of an elastic job share.", GROUP_COUNTERS)
#undef RECORD_SELF
#define RECORD_SELF group_position_t
RECORD_DEFINE (group_position, 0, 0, "What the ranks of an elastic job have done.", GROUP_POSITION)
#undef RECORD_SELF
#define RECORD_SELF saved_position_t
RECORD_DEFINE (saved_position, 0, 0, "The position of an elastic job in a checkpoint.", SAVED_POSITION)
#undef RECORD_SELF
RECORD_ENUM_DEFINE (rank_role, RANK_ROLES)
#define RECORD_SELF link_class_t
RECORD_DEFINE (link_class, 0, 0, "Ranks of an elastic job whose links are similar.", LINK_CLASS)
#undef RECORD_SELF
#define RECORD_SELF rate_sample_t
RECORD_DEFINE (rate_sample, 0, 0, "The learning rate of a rank at a place in its training.", RATE_SAMPLE)
#undef RECORD_SELF
#define RECORD_SELF rank_state_t
RECORD_DEFINE (rank_state, 0, 0, "What a rank of an elastic job does.", RANK_STATE)
#undef RECORD_SELF
#define RECORD_SELF rank_report_t
RECORD_DEFINE (rank_report, 520, RECORD_DATA_PLANE, "From a rank of an elastic job to its coordinators.", RANK_REPORT)
#undef RECORD_SELF
#define RECORD_SELF round_plan_t
RECORD_DEFINE (round_plan, 0, 0, "When a round of an elastic job closes.", ROUND_PLAN)
#undef RECORD_SELF
#define RECORD_SELF rank_directive_t
RECORD_DEFINE (rank_directive, 521, RECORD_DATA_PLANE, "From a coordinator to a rank.", RANK_DIRECTIVE)
#undef RECORD_SELF
/* clang-format on */
