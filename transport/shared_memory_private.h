/*  shared_memory_private - what the worker's side of shared memory consists of

    shared_memory.c lists the segments of each task; shared_memory_service.c sends them to tasks. */
#pragma once

#include "runtime/key_table.h"
#include "runtime/ranges.h"
#include "transport/memory_segment.h"
#include "transport/shared_memory.h"

#include <pthread.h>

/*  A segment with its users: the tasks that have it, offers, and payloads in it. */
typedef struct {
    shared_memory_t *owner;
    memory_segment_t memory;
    size_t references;
    char job_id[64]; /* of results; "": the segment of a task */
    ranges_t ranges; /* of results */
    uint64_t peak;   /* highest end of results in use since the last look of shared_memory_tidy */
    uint64_t last_peak; /* the same, before that look */
    uint64_t used;      /* end of what was ever in use, and not given back since */
} shared_segment_t;

typedef struct {
    shared_segment_t *own; /* what the task writes; NULL: nothing yet */
    shared_segment_t *results; /* NULL also if they could not be adopted */
    unsigned offers;
    ARRAY (payload_t *) kept; /* results that stay until the task ends */
} shared_task_t;

typedef struct {
    record_key_t task;
    uint8_t ticket[32];
    int64_t expires_ns;
    bool given; /* the task has got the descriptors */
    shared_segment_t *own, *results;
} shared_offer_t;

struct shared_memory {
    pthread_mutex_t lock; /* of all below */
    key_table_t tasks;    /* of shared_task_t */
    ARRAY (shared_offer_t) offers;
    ARRAY (shared_segment_t *) results;
    ARRAY (shared_segment_t *) unused; /* without users: they wait for shared_memory_tidy */
    int port_fd;                       /* UDP socket that gets a memory_knock_t; -1: none */
    int sender_fd;                     /* Unix socket without a name, so it cannot receive */
    uint16_t port;
    unsigned seconds;
    bool has_left; /* see shared_memory_leave */
};

/*  These need the lock. The first one accepts NULL. */
void shared_segment_release (shared_segment_t *self);
void shared_offer_remove (shared_memory_t *self, size_t i);

/*  Answers what a task has sent to the port. */
void shared_memory_answer (shared_memory_t *self, const void *data, size_t size);
/*  Frees unused memory. Call it once a second. */
void shared_memory_tidy (shared_memory_t *self);
