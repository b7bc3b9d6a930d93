/*  The planted bugs that tests/simulation/p2p_test finds: see runtime/planted.h */
#pragma once

/* clang-format off */
#define PLANTED_P2P_BUGS(B) \
    B (PARCEL_TWICE,    "parcel-twice",    "a repeated parcel is delivered again",                "actors/collective/p2p/p2p.c, take_forwarded") \
    B (GAP_IGNORED,     "gap-ignored",     "a parcel is delivered although one before it is lost", "actors/collective/p2p/p2p.c, take_forwarded") \
    B (ANY_SESSION,     "any-session",     "a rank takes parcels of another join",                "actors/collective/p2p/p2p.c, take_forwarded") \
    B (ANY_ATTEMPT,     "any-attempt",     "a rank takes parcels of another attempt of the sender", "actors/collective/p2p/p2p.c, find_peer") \
    B (LEAVE_EARLY,     "leave-early",     "a rank leaves before its parcels are acknowledged",   "actors/collective/p2p/p2p.c, p2p_is_delivered") \
    B (RECEIPT_TOO_FAR, "receipt-too-far", "a receipt counts for the next parcel, too",           "actors/collective/p2p/outbox.c, outbox_acknowledge") \
    B (NO_PROBE,        "no-probe",        "the loss of the last parcel is not noticed",          "actors/collective/p2p/outbox.c, outbox_probe") \
    B (REPEAT_BY_TIME,  "repeat-by-time",  "parcels are repeated because a link is slow",         "actors/collective/p2p/outbox.c, outbox_probe") \
    B (ANY_SENDER,      "any-sender",      "a replaced process sends in the name of its successor", "actors/collective/p2p/forwarder.c, find_view") \
    B (ANY_RECEIVER,    "any-receiver",    "parcels for a replaced process reach its successor",  "actors/collective/p2p/forwarder.c, find_member")
/* clang-format on */
