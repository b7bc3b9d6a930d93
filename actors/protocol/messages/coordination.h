/*  coordination - the messages between the ranks of an elastic job and its coordinators

    A rank sends a rank_report to the coordinator beside each copy of part 0: several times a second,
    and at once when it needs something. The coordinator in use sends a rank_directive for each report,
    and to all ranks when a round opens or a pass begins or ends. Both messages carry states, not
    events, so a lost one is repaired by the next one. docs/internals/elastic.md has the reasons.

    A *place* names a batch in the whole training: pass << COORDINATION_PASS_SHIFT | batch. A set of places or
    of ranks is a list of pairs: the gap before an interval, and its length.
*/
#pragma once

#include "actors/protocol/messages/data.h"
#include "actors/protocol/messages/model_transfer.h"

/*  The names of the actors. */
#define COORDINATION_COORDINATOR "coordinator"
#define COORDINATION_PARTICIPANT "participant"

enum {
    COORDINATION_PASS_SHIFT = 36,
    COORDINATION_PASSES_MAX = 1 << 26,
    COORDINATION_FRAGMENTS_MAX = 64,
    COORDINATION_NOTE_MAX = 65536,
    COORDINATION_GROUP_RANGES_MAX = 32768, /* intervals in a set of the group */
    COORDINATION_RANK_RANGES_MAX = 1024,   /* in a set of one rank */
    COORDINATION_CLASSES_MAX = 32,
};
#define COORDINATION_SPEED_MAX   1e15
#define COORDINATION_BATCHES_MAX ((UINT64_C (1) << COORDINATION_PASS_SHIFT) - 1)
/*  Sums of a few counters or durations do not overflow. */
#define COORDINATION_COUNT_MAX (UINT64_C (1) << 52)

/* clang-format off */

#define MERGE_PACE(F) \
    F (UINT, every,         _, .max = 1e9, .doc = "Batches of the fastest rank in a cycle; 0: there is no pace.") \
    F (BOOL, waits,         _, .doc = "Ranks wait for each result.") \
    F (REAL, learning_rate, _, .max = 1e6, .doc = "Of the outer optimizer.") \
    F (REAL, momentum,      _, .max = 1, .doc = "Of the outer optimizer.")
RECORD_DECLARE (merge_pace, MERGE_PACE)

#define PASS_OPENING(F) \
    F (UINT,  begun,    _, .max = COORDINATION_PASSES_MAX, .doc = "The number of the pass, plus 1; 0: none.") \
    F (UINT,  batches,  _, .max = COORDINATION_BATCHES_MAX, .doc = "Its length; 0: it is a stream.") \
    F (BOOL,  has_note, _, .doc = "The note is included.") \
    F (BYTES, note,     _, .max = COORDINATION_NOTE_MAX, .doc = "From the rank that began the pass.")
RECORD_DECLARE (pass_opening, PASS_OPENING)

#define GROUP_COUNTERS(F) \
    F (UINT,   timeline,      _, .max = COORDINATION_COUNT_MAX, .doc = "The highest published one; 0: none.") \
    F (UINT,   lost,          _, .max = COORDINATION_COUNT_MAX, .doc = "The parameters of this timeline, and of all lower ones, are gone.") \
    F (UINT,   model,         _, .doc = "Hash of the model's layout.") \
    F (UINT,   fragments,     _, .max = COORDINATION_FRAGMENTS_MAX, .doc = "Of the model.") \
    F (UINT,   seed,          _, .doc = "Of the order of the data.") \
    F (UINT,   passes,        _, .max = COORDINATION_PASSES_MAX, .doc = "Passes that have ended.") \
    F (UINT,   before,        _, .max = COORDINATION_COUNT_MAX, .doc = "Batches trained in these, each once.") \
    F (UINT,   pass_progress, _, .max = COORDINATION_COUNT_MAX, .doc = "The same of the open pass.") \
    F (UINT,   batches,       _, .max = COORDINATION_COUNT_MAX, .doc = "All trained batches, with repeats.") \
    F (UINT,   opened,        _, .max = COORDINATION_COUNT_MAX, .doc = "The newest round. Round n has fragment (n - 1) modulo fragments.") \
    F (UINT,   closing,       _, .max = COORDINATION_COUNT_MAX, .doc = "The last round of the newest cycle that ends a pass.") \
    F (RECORD, pace,          merge_pace, .doc = "The leader's proposal.") \
    F (UINT,   sealed,        _, .since = 6, .max = COORDINATION_COUNT_MAX, .doc = "The last round of the newest closing cycle whose result a rank has taken.") \
    F (UINT,   late,          _, .since = 6, .max = COORDINATION_COUNT_MAX, .doc = "The results of the rounds up to this one may lack a late push.")
RECORD_DECLARE (group_counters, GROUP_COUNTERS)

/*  What the group has done. A receiver takes a higher timeline only with sets and note, and more passes
    only with the sets. */
#define GROUP_POSITION(F) \
    F (RECORD, counters, group_counters, .doc = "Always included.") \
    F (RECORD, opening,  pass_opening, .doc = "The newest pass that has begun.") \
    F (BOOL,   has_sets, _, .doc = "The next two fields are included.") \
    F (INTS,   done,     _, .max = 2 * COORDINATION_GROUP_RANGES_MAX, .doc = "Places that are merged, skipped, or beyond the end of a pass.") \
    F (INTS,   trained,  _, .max = 2 * COORDINATION_GROUP_RANGES_MAX, .doc = "Places of the open pass that any rank has trained.")
RECORD_DECLARE (group_position, GROUP_POSITION)

/*  The position in a checkpoint. */
#define SAVED_POSITION(F) \
    F (UINT,   version,  _, .doc = "Of the format: 1.") \
    F (RECORD, position, group_position, .doc = "With sets and note.")
RECORD_DECLARE (saved_position, SAVED_POSITION)

/*  What the common work expects of a rank: see coordinator/roles.h. It has the order of nexus_role_t. */
#define RANK_ROLES(E) E (RANK_PROMPT, "prompt") E (RANK_LATE, "late") E (RANK_IDLE, "idle")
RECORD_ENUM (rank_role, RANK_ROLES)

#define LINK_CLASS(F) \
    F (UINT, rate,        _, .since = 6, .max = COORDINATION_COUNT_MAX, .unit = "bytes", .doc = "What the slowest of their uplinks carries each second; 0: none is slow.") \
    F (UINT, ranks,       _, .since = 6, .max = 4096, .doc = "How many they are.") \
    F (REAL, speed,       _, .since = 6, .min = 0, .max = COORDINATION_SPEED_MAX, .doc = "The batches that they train in a second; 0: not known.") \
    F (UINT, exchange_ns, _, .since = 6, .max = COORDINATION_COUNT_MAX, .unit = "ns", .doc = "Their mean time for an exchange of all fragments; 0: not known.") \
    F (UINT, step_ns,     _, .since = 6, .max = COORDINATION_COUNT_MAX, .unit = "ns", .doc = "Of the fastest one: the time for a step; 0: not known ...") \
    F (REAL, step_size,   _, .since = 6, .min = 0, .max = COORDINATION_SPEED_MAX, .doc = "... the batches of one process in that step ...") \
    F (UINT, period,      _, .since = 6, .max = COORDINATION_COUNT_MAX, .doc = "... its steps for an update of its model ...") \
    F (UINT, cores,       _, .since = 6, .max = COORDINATION_COUNT_MAX, .doc = "... and its processor's cores.")
RECORD_DECLARE (link_class, LINK_CLASS)

#define RATE_SAMPLE(F) \
    F (REAL, position, _, .max = COORDINATION_SPEED_MAX, .doc = "A place in the training, on which the programs agree.") \
    F (REAL, rate,     _, .max = COORDINATION_SPEED_MAX, .doc = "The learning rate of the inner optimizer there; 0: not known.")
RECORD_DECLARE (rate_sample, RATE_SAMPLE)

#define RANK_STATE(F) \
    F (BOOL,   trains,      _, .doc = "It has the base of its timeline.") \
    F (BOOL,   contributes, _, .doc = "It is in the open pass, or has unmerged batches.") \
    F (BOOL,   has_left,    _, .doc = "Its program has ended the training.") \
    F (BOOL,   wants_lease, _, .doc = "It has few batches left.") \
    F (UINT,   founding,    _, .max = COORDINATION_COUNT_MAX, .doc = "The timeline that it has begun and not published; 0: none.") \
    F (UINT,   begun,       _, .max = COORDINATION_PASSES_MAX, .doc = "The pass that it has entered, plus 1.") \
    F (UINT,   ends,        _, .max = COORDINATION_PASSES_MAX, .doc = "So many passes must end.") \
    F (UINT,   wants_round, _, .max = COORDINATION_COUNT_MAX, .doc = "The last round of the cycle that it requests.") \
    F (UINT,   completed,   _, .max = COORDINATION_COUNT_MAX, .doc = "The lowest among the last rounds of its fragments.") \
    F (UINT,   batches,     _, .max = COORDINATION_COUNT_MAX, .doc = "All that this process has trained.") \
    F (UINT,   streamed,    _, .max = COORDINATION_COUNT_MAX, .doc = "Those without a lease.") \
    F (UINT,   fresh,       _, .max = COORDINATION_COUNT_MAX, .doc = "Those that it does not know as repeats.") \
    F (UINT,   patience_ns, _, .max = COORDINATION_COUNT_MAX, .unit = "ns", .doc = "It counts as healthy for so long; 0: it is stalled.") \
    F (UINT,   batch_ns,    _, .max = COORDINATION_COUNT_MAX, .unit = "ns", .doc = "Time for a batch; 0: not known.") \
    F (UINT,   step_ns,     _, .max = COORDINATION_COUNT_MAX, .unit = "ns", .doc = "Time between two occasions to send; 0: not known.") \
    F (UINT,   delivery_ns, _, .max = COORDINATION_COUNT_MAX, .unit = "ns", .doc = "Time for a merge, without the grace; 0: not known.") \
    F (UINT,   trip_ns,     _, .max = COORDINATION_COUNT_MAX, .unit = "ns", .doc = "From a report to its directive.") \
    F (RECORD, proposal,    merge_pace, .doc = "It counts if this rank leads.") \
    F (BOOL,   is_late,     _, .doc = "No pass is open, and a late push of it may still wait for a round.") \
    F (UINT,   link_rate,   _, .since = 4, .max = COORDINATION_COUNT_MAX, .unit = "bytes", .doc = "What the slow connections of its worker carry each second; 0: none is slow.") \
    F (UINT,   round_limit, _, .since = 5, .max = COORDINATION_COUNT_MAX, .doc = "It reads the model or catches up, and the group may open rounds up to this one; 0: it sets no limit.") \
    F (RECORD, transfer,    model_transfer, .since = 5, .doc = "Of its model.") \
    F (BOOL,   keeps_seal,  _, .since = 6, .doc = "After a sealed closing cycle, it needs no further round until a pass begins.") \
    F (UINT,   unmerged,    _, .since = 6, .max = COORDINATION_COUNT_MAX, .doc = "Its batches that a fragment has yet to merge.") \
    F (UINT,   ended_at,    _, .since = 6, .max = COORDINATION_COUNT_MAX, .doc = "The progress at which its program has ended its training after a closing cycle; 0: it has not.") \
    F (BOOL,   knows_roles, _, .since = 6, .doc = "Its program follows its role.") \
    F (RECORD, own_class,   link_class, .since = 6, .doc = "This rank alone.") \
    F (UINT,   prompt_rate, _, .since = 6, .max = COORDINATION_COUNT_MAX, .unit = "bytes", .doc = "It proposes that a prompt rank needs this uplink; 0: no proposal.") \
    F (UINT,   late_rate,   _, .since = 6, .max = COORDINATION_COUNT_MAX, .unit = "bytes", .doc = "The same for a late rank.") \
    F (UINT,   left_at,     _, .since = 7, .max = COORDINATION_COUNT_MAX, .doc = "Its loop has left its pass after so many batches, plus 1; 0: it has not.") \
    F (RECORD, rate,        rate_sample, .since = 7, .doc = "Its latest one.")
RECORD_DECLARE (rank_state, RANK_STATE)

#define RANK_REPORT(F) \
    F (UINT,   rank,      _, .max = 4095, .doc = "The sender.") \
    F (UINT,   sequence,  _, .doc = "Grows with each report of a process.") \
    F (UINT,   directive, _, .doc = "The serial of the last directive that it has got from the coordinator in use.") \
    F (RECORD, state,     rank_state, .doc = "Of the rank.") \
    F (RECORD, position,  group_position, .doc = "As far as it knows it.") \
    F (RECORD, offer,     pass_opening, .doc = "A pass that it begins.") \
    F (INTS,   leased,    _, .max = 2 * COORDINATION_RANK_RANGES_MAX, .doc = "Places that it will train.") \
    F (INTS,   unmerged,  _, .max = 2 * COORDINATION_RANK_RANGES_MAX, .doc = "Places that it has trained, and not merged.") \
    F (INTS,   merged,    _, .max = 2 * COORDINATION_RANK_RANGES_MAX, .doc = "Places that it has merged, until a directive confirms them.")
RECORD_DECLARE (rank_report, RANK_REPORT)

#define ROUND_PLAN(F) \
    F (INTS, expected, _, .max = 4096, .doc = "The ranks that a round waits for.") \
    F (UINT, grace_ns, _, .max = COORDINATION_COUNT_MAX, .unit = "ns", .doc = "For so long after its first push.")
RECORD_DECLARE (round_plan, ROUND_PLAN)

#define RANK_DIRECTIVE(F) \
    F (UINT,   sequence,       _, .doc = "Of the last report of this rank.") \
    F (BOOL,   wants_position, _, .doc = "The coordinator lacks sets or a note that the rank has.") \
    F (BOOL,   decides,        _, .doc = "It is the coordinator in use. Otherwise the fields below are empty.") \
    F (UINT,   serial,         _, .doc = "Grows with each directive for this rank, from a random start.") \
    F (RECORD, position,       group_position, .doc = "Of the group.") \
    F (UINT,   fresh,          _, .max = COORDINATION_COUNT_MAX, .doc = "As in that report: the position includes these batches.") \
    F (BOOL,   is_founder,     _, .doc = "The rank must begin a timeline.") \
    F (BOOL,   is_leader,      _, .doc = "It is the lowest rank that trains.") \
    F (UINT,   founded,        _, .max = COORDINATION_COUNT_MAX, .doc = "The highest timeline that a rank has begun.") \
    F (UINT,   ranks,          _, .max = 4096, .doc = "How many train.") \
    F (UINT,   dropped,        _, .doc = "Batches of ended passes that are free.") \
    F (UINT,   round_limit,    _, .doc = "The rank may open rounds up to this one.") \
    F (RECORD, plan,           round_plan, .doc = "For ordinary rounds.") \
    F (RECORD, closing_plan,   round_plan, .doc = "For the cycle that ends a pass.") \
    F (INTS,   leased,         _, .max = 2 * COORDINATION_RANK_RANGES_MAX, .doc = "Places that the rank must train. It gives up others that it has not handed out.") \
    F (STRING, waits_for,      _, .max = 199, .doc = "Why there are no leases, or which rank delays the rounds.") \
    F (BOOL,   is_closed,      _, .doc = "The newest closing cycle has merged the work of all healthy ranks.") \
    F (UINT,   link_rate,      _, .since = 4, .unit = "bytes", .doc = "The usual one of the prompt ranks.") \
    F (UINT,   unmerged,       _, .since = 6, .doc = "The sum of that field of the other ranks.") \
    F (UINT,   ended_at,       _, .since = 6, .doc = "That field of rank 0, whose model is the result of the job.") \
    F (ENUM,   role,           rank_role, .since = 6, .doc = "Of this rank.") \
    F (RECORDS, classes,       link_class, .since = 6, .max = COORDINATION_CLASSES_MAX, .doc = "The ranks that train, the fastest links first.") \
    F (REAL,   share,          _, .since = 7, .max = 1, .doc = "The part of this rank in the speed of the ranks that take batches.") \
    F (BOOL,   knows_left_at,  _, .since = 7, .doc = "It ends a pass that the ranks have left.") \
    F (RECORD, rate,           rate_sample, .since = 7, .doc = "That field of rank 0.")
RECORD_DECLARE (rank_directive, RANK_DIRECTIVE)

/* clang-format on */
