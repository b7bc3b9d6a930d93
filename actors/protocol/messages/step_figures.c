/*  step_figures - defines the records of steps */
#include "actors/protocol/messages/step_figures.h"

/* clang-format off */
#define RECORD_SELF step_figures_t
RECORD_DEFINE (step_figures, 0, 0, "The recent steps of a rank.", STEP_FIGURES)
#undef RECORD_SELF
#define RECORD_SELF rank_steps_t
RECORD_DEFINE (rank_steps, 0, 0, "The recent steps of a run.", RANK_STEPS)
#undef RECORD_SELF
/* clang-format on */
