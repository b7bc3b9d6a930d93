/*  The planted bugs that tests/simulation/flows_test finds: see runtime/planted.h */
#pragma once

/* clang-format off */
#define PLANTED_FLOWS_BUGS(B) \
    B (PLAIN_FRAME_OVERTAKES,  "plain-frame-overtakes",  "a small frame is sent plainly while pieces are open", "transport/flows/flows.c, flows_takes") \
    B (ACK_OF_OLD_FLOW,        "ack-of-old-flow",        "an acknowledgement for a lost flow counts for its successor", "transport/flows/flows.c, flows_receive_ack") \
    B (LOST_FLOW_KEEPS_PIECES, "lost-flow-keeps-pieces", "the pieces of a lost flow are not sent again",        "transport/flows/flow_sender.c, flow_sender_close") \
    B (STALL_NOT_NOTICED,      "stall-not-noticed",      "a flow that stalls keeps its pieces",                 "transport/flows/flow_sender.c, flow_sender_step") \
    B (BUFFERS_SWALLOW_QUEUE,  "buffers-swallow-queue",  "a slow flow takes as much as a fast one",             "transport/flows/flow_sender.c, window_of") \
    B (REPEAT_COUNTS_TWICE,    "repeat-counts-twice",    "a repeated piece stands in for a missing one",        "transport/flows/reassembly.c, fill") \
    B (FRAME_SKIPS_GAP,        "frame-skips-gap",        "a complete frame is delivered before an earlier one", "transport/flows/reassembly.c, reassembly_take") \
    B (WINDOW_NOT_ENFORCED,    "window-not-enforced",    "frames beyond the window are stored",                 "transport/flows/reassembly.c, has_room")
/* clang-format on */
