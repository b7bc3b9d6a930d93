#include "transport/link.h"

#define RECORD_SELF link_hello_t
RECORD_DEFINE (link_hello, 16, 0, "The first frame of a connection.", LINK_HELLO)
#undef RECORD_SELF
#define RECORD_SELF link_credit_t
RECORD_DEFINE (link_credit, 17, 0, "Reports what was received, so that more can be sent.",
               LINK_CREDIT)
#undef RECORD_SELF
#define RECORD_SELF link_dial_t
RECORD_DEFINE (link_dial, 18, 0, "Keeps a connection to a node open.", LINK_DIAL)
#undef RECORD_SELF
#define RECORD_SELF link_hangup_t
RECORD_DEFINE (link_hangup, 19, 0, "Closes the connection to a node.", LINK_HANGUP)
#undef RECORD_SELF
#define RECORD_SELF link_subscribe_t
RECORD_DEFINE (link_subscribe, 20, 0, "Subscribes to changes of the peers.", LINK_SUBSCRIBE)
#undef RECORD_SELF
#define RECORD_SELF peer_event_t
RECORD_DEFINE (peer_event, 21, 0, "A peer was connected or disconnected.", PEER_EVENT)
#undef RECORD_SELF
#define RECORD_SELF link_load_t
RECORD_DEFINE (link_load, 24, 0, "How busy slow connections are.", LINK_LOAD)
#undef RECORD_SELF
#define RECORD_SELF link_refusal_t
RECORD_DEFINE (link_refusal, 23, 0, "Rejects a process because another one has the same key.",
               LINK_REFUSAL)
#undef RECORD_SELF
#define RECORD_SELF link_piece_t
RECORD_DEFINE (link_piece, 305, 0, "A part of a frame on a channel.", LINK_PIECE)
#undef RECORD_SELF
#define RECORD_SELF link_status_t
RECORD_DEFINE (link_status, 22, 0, "The status of a link.", LINK_STATUS)
#undef RECORD_SELF
#define RECORD_SELF link_rekey_t
RECORD_DEFINE (link_rekey, 0, 0, "Replaces the key pair of a link.", LINK_REKEY)
#undef RECORD_SELF
#define RECORD_SELF link_measure_t
RECORD_DEFINE (link_measure, 0, 0, "Measures the rate of far connections.", LINK_MEASURE)
#undef RECORD_SELF
#define RECORD_SELF peer_progress_t
RECORD_DEFINE (peer_progress, 0, 0, "Large messages from or to a peer advance.", PEER_PROGRESS)
#undef RECORD_SELF
