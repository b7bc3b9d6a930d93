/*  step_figures - how many steps a rank has made lately, and where the rest of its time has gone */
#pragma once

#include "runtime/record/record.h"

#define STEP_COUNT_MAX    UINT64_C (1000000000000000)
#define STEP_LEFT_MS_MAX  UINT64_C (315360000000) /* ten years */
#define STEP_SPEED_UP_MAX 4096

/* clang-format off */
#define STEP_FIGURES(F) \
    F (BOOL, counts, _, .since = 5, .doc = "Its program counts steps.") \
    F (UINT, time_us, _, .since = 5, .unit = "us", .doc = "The time that the next five figures cover; 0: there is no measurement yet.") \
    F (UINT, steps, _, .since = 5, .max = STEP_COUNT_MAX, .doc = "Steps in that time.") \
    F (UINT, between_us, _, .since = 5, .unit = "us", .doc = "Of that time, the program did other things than steps, such as tests ...") \
    F (UINT, waiting_us, _, .since = 5, .unit = "us", .doc = "... it waited for other ranks ...") \
    F (UINT, transfer_us, _, .since = 5, .unit = "us", .doc = "... it waited for its data on the way to the aggregators and back ...") \
    F (UINT, work_us, _, .since = 5, .unit = "us", .doc = "... and it copied, checked and saved for Nexus.") \
    F (UINT, idle_ms, _, .since = 5, .unit = "ms", .max = STEP_LEFT_MS_MAX, .doc = "Since its last step, if that is unusually long ago; else 0.") \
    F (UINT, done, _, .since = 5, .max = STEP_COUNT_MAX, .doc = "How far the training is, in a unit of the program.") \
    F (UINT, total, _, .since = 5, .max = STEP_COUNT_MAX, .doc = "Its length in that unit; 0: not known.") \
    F (UINT, left_ms, _, .since = 5, .unit = "ms", .max = STEP_LEFT_MS_MAX, .doc = "The time for the rest, at the measured speed; 0: not known.") \
    F (REAL, recent_steps_per_s, _, .since = 5, .min = 0, .max = 1e9, .doc = "With time_us: its speed in the last 5 to 10 seconds.") \
    F (REAL, recent_exchange_percent, _, .since = 5, .min = 0, .max = 100, .unit = "%", .doc = "With time_us: waiting, transfer and work in these seconds.") \
    F (BOOL, merges, _, .since = 6, .doc = "Its program merges models, as DiLoCo does.") \
    F (REAL, unmerged_percent, _, .since = 6, .min = 0, .max = 100, .unit = "%", .doc = "The part of its recent steps that does not reach the common model.") \
    F (UINT, needed_rate, _, .since = 6, .max = STEP_COUNT_MAX, .unit = "bytes", .doc = "With an uplink of so many bytes a second, all its steps would count; 0: they do, or it is not known.") \
    F (REAL, speed_up, _, .since = 6, .min = 0, .max = STEP_SPEED_UP_MAX, .doc = "How many times sooner than one machine the job will probably be done on its slow links; 0: the rank has no estimate.") \
    F (UINT, skipping_us, _, .since = 7, .unit = "us", .doc = "Of time_us, the program skipped the steps of other ranks.") \
    F (UINT, epoch, _, .since = 7, .max = STEP_COUNT_MAX, .doc = "The epoch of the training, from 1; 0: not known.") \
    F (UINT, step, _, .since = 7, .max = STEP_COUNT_MAX, .doc = "The steps of the training so far; 0: not known.")
RECORD_DECLARE (step_figures, STEP_FIGURES)

#define RANK_STEPS(F) \
    F (UINT, rank, _, .since = 5, .max = 4095, .doc = "Rank.") \
    F (UINT, attempt, _, .since = 5, .doc = "Which run.") \
    F (RECORD, figures, step_figures, .since = 5, .doc = "As it has reported them last.")
RECORD_DECLARE (rank_steps, RANK_STEPS)
/* clang-format on */
