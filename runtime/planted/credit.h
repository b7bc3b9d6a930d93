/*  The planted bugs that tests/simulation/credit_test finds: see runtime/planted.h */
#pragma once

/* clang-format off */
#define PLANTED_CREDIT_BUGS(B) \
    B (BACKLOG_UNLIMITED,  "backlog-unlimited",  "frames are delivered however much waits for the actors", "transport/link/link_intake.c, link_intake_is_full") \
    B (HELD_FRAME_CREDITED, "held-frame-credited", "a frame gives credit before it is delivered",          "transport/link/link_intake.c, link_intake_credit") \
    B (FRAME_PASSES_HELD,  "frame-passes-held",  "a new frame is delivered before the frames that wait",   "transport/link/link_intake.c, link_intake_add")
/* clang-format on */
