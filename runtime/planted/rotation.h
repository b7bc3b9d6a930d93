/*  The planted bugs that tests/simulation/rotation_test finds: see runtime/planted.h */
#pragma once

/* clang-format off */
#define PLANTED_ROTATION_BUGS(B) \
    B (SWITCH_UNACCEPTED,  "switch-unaccepted",  "a worker saves a key that the ledger does not accept yet",   "actors/rotation/keys.c, may_switch") \
    B (SWITCH_UNSAVED,     "switch-unsaved",     "a worker uses a key that it could not save",                 "actors/rotation/keys.c, save_next") \
    B (UNSAVED_FORGOTTEN,  "unsaved-forgotten",  "a worker takes a failed write for one that changed nothing", "actors/rotation/keys.c, save_next") \
    B (RETIRE_OFFERED,     "retire-offered",     "the old key is retired before the worker uses the new one",  "actors/rotation/rotator.c, choose_step") \
    B (LATE_OFFER,         "late-offer",         "the offer of a former process displaces a newer one",        "actors/ledger/apply_rotation.c, apply_offer_key") \
    B (REQUEST_ABSORBED,   "request-absorbed",   "a key that was on the disk before a request counts as new",  "actors/ledger/apply_rotation.c, ask")
/* clang-format on */
