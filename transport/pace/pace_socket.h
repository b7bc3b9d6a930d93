/*  pace_socket - measures a TCP socket that belongs to someone else, and limits its rate */
#pragma once

#include "transport/pace/pacer.h"

typedef struct {
    int fd;
    pace_sample_t sample; /* the last one */
    bool far;             /* BBR was asked for */
    uint64_t limit;       /* in force; 0: none */
    char hosted_job[64];  /* as in pace_watch */
    uint64_t sent;        /* bytes since its start, with retransmissions */
    uint64_t counted;     /* the part of them that is in the tally */
    uint64_t arrived;     /* bytes since its start */
    uint64_t receiver_us; /* how long it has waited for its receiver */
    uint64_t sending_us;  /* how long it has had data that had not arrived */
    int64_t measured_ms;
    int64_t moved_ms;  /* when data last arrived */
    int64_t broken_ms; /* when TCP last waited for a timeout */
    uint64_t queue_us;      /* on the way to the peer ... */
    int64_t queue_until_ms; /* ... as far as it is known until then */
} pace_socket_t;

/*  Returns the kernel's number of a socket, which is never used again; 0: fd is no socket. */
uint64_t pace_socket_id (int fd);

/*  Lets a connection over a distance use BBR, where the kernel allows it. Returns false for a
    connection within a site. */
bool pace_socket_use_bbr (int fd);

pace_socket_t pace_socket_make (const pace_watch_t *watch, int64_t now_ms);
/*  Fills self->sample. Returns false if the descriptor is closed, or belongs to another socket. */
bool pace_socket_measure (pace_socket_t *self, int64_t now_ms);
/*  Takes the queue on the way to the peer. Later samples leave out the rest of their round trip. */
void pace_socket_note_queue (pace_socket_t *self, int64_t queue_us, int64_t now_ms);
/*  Sets the limit in bytes a second; 0: none. */
void pace_socket_limit (pace_socket_t *self, uint64_t limit);
