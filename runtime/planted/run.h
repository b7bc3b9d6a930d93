/*  The planted bugs that tests/simulation/run_test finds: see runtime/planted.h */
#pragma once

/* clang-format off */
#define PLANTED_RUN_BUGS(B) \
    B (HOLD_IGNORED,            "hold-ignored",            "a program starts before the other ranks are prepared", "actors/executor/run/start.c, run_start_unless_held") \
    B (ROOM_IGNORED,            "room-ignored",            "a run takes the resources of one that still stops",    "actors/executor/run/start.c, run_begin") \
    B (PREPARATION_STAYS,       "preparation-stays",       "a run that never starts keeps its environment",        "actors/executor/run/start.c, run_stop_unstarted") \
    B (KILLED_SUCCEEDS,         "killed-succeeds",         "a program that was killed for its memory succeeds",    "actors/executor/run/processes.c, run_take_ended") \
    B (SUCCESS_WITHOUT_OUTPUTS, "success-without-outputs", "a worker that ends at once reports success too early", "actors/executor/run/files.c, run_store_outputs") \
    B (GRACE_GIVEN_UP,          "grace-given-up",          "a worker without masters does not wait for a grace",   "actors/executor/run/run.c, run_delays_end") \
    B (STAYS_GIVEN_UP,          "stays-given-up",          "a worker ends early although its masters are back",    "actors/executor/run/files.c, run_take_copied") \
    B (PULLED_IS_PREPARED,      "pulled-is-prepared",      "after a restart, a pulled image counts as a set-up",   "actors/executor/run/adopt.c, run_leave") \
    B (STOP_FORGOTTEN,          "stop-forgotten",          "after a restart, a stopped program succeeds",          "actors/executor/run/adopt.c, run_leave") \
    B (GRACE_FORGOTTEN,         "grace-forgotten",         "a restart ends a grace",                               "actors/executor/run/adopt.c, run_leave") \
    B (LAST_COPY_FORGOTTEN,     "last-copy-forgotten",     "a restart ends the copy of the last checkpoint",       "actors/executor/run/adopt.c, run_leave")
/* clang-format on */
