/*  shared_memory - tensors between the processes of one machine, without sockets

    The ranks of a job that run on one worker share memory with that worker's aggregators. Messages
    then only say where the data is: a *place*, a number above 0.

    Two kinds of memory:

    - Each task has a segment. The task writes, the worker reads.
    - Each job has a segment for results on this worker. The worker writes, the job's tasks read.

    Both are memory files (memfd) that the worker creates and seals, so that no task can shorten one
    while the worker reads it. They are large and sparse: only pages that were used take memory.

    How a task gets them. It asks its worker's agent for a memory_offer: a UDP port of this machine
    and a ticket. It binds an abstract Unix socket with a random name, and sends ticket and name to
    that port (memory_knock.h). The worker sends the descriptors to that socket. A ticket is valid
    once, for 10 s, and only for the task that asked for it.

    The worker never receives from a Unix socket, because a hostile task could send it a descriptor
    whose close blocks.

    If any of this fails, nothing is lost: the data takes the socket of the message instead.

    Caveats. A task can change its own segment while the worker reads it: check what you read after
    you have copied it. If tasks run as the worker's user, they can also change the results of their
    own job. A segment has at most 64 GiB. Needs Linux 5.14.
*/
#pragma once

#include "runtime/adoption.h"
#include "runtime/behaviour.h"

/* clang-format off */

/*  From a task to "agent", as a request. The reply is a memory_offer, or a failure. */
#define MEMORY_ASK(F) \
    F (UINT, version, _, .doc = "Of this exchange: 1.")
RECORD_DECLARE (memory_ask, MEMORY_ASK)
#define MEMORY_OFFER(F) \
    F (UINT, port, _, .max = 65535, .doc = "UDP port of the worker at 127.0.0.1.") \
    F (KEY, ticket, _, .flags = RECORD_SECRET, .doc = "What the task must send there.")
RECORD_DECLARE (memory_offer, MEMORY_OFFER)

/*  Items for the next process of a restarting worker (runtime/adoption.h). The data of the first one
    lists the free parts: begin and end, 64 bits each. The ranks may still read all others. */
#define ADOPTED_RESULTS(F) \
    F (STRING, job_id, _, .max = 63, .doc = "Job.") \
    F (INT, fd, _, .doc = "Descriptor of its segment; it only reads.") \
    F (UINT, used, _, .doc = "End of the pages that exist.")
RECORD_DECLARE (adopted_results, ADOPTED_RESULTS)
#define ADOPTED_SEGMENT(F) \
    F (KEY, task, _, .doc = "Its key.") \
    F (INT, fd, _, .doc = "Descriptor of the segment that it writes.") \
    F (STRING, job_id, _, .max = 63, .doc = "Whose results it reads; empty: none.")
RECORD_DECLARE (adopted_segment, ADOPTED_SEGMENT)

/* clang-format on */

/*  ---- the worker's side: thread-safe --------------------------------------------------------- */

/*  All shared memory of a worker. */
typedef struct shared_memory shared_memory_t;

shared_memory_t *shared_memory_new (void);
/*  Call it after the actor below and all payloads are gone. Accepts NULL. */
void shared_memory_destroy (shared_memory_t **self_p);

/*  Leaves all segments to the next process of the worker. Call it when only the forwarder has payloads
    left. Nothing is allocated afterwards, and the next process never reuses what is in use now. */
void shared_memory_leave (shared_memory_t *self, adoption_t *adoption);
/*  Takes over the segments of the former process. Returns -1 with an error if it cannot map one that a
    task writes. */
int shared_memory_adopt (shared_memory_t *self, const adoption_t *adoption, nexus_error_t *error);

/*  The actor "memory", which hands out the descriptors. Its args are the shared_memory_t. */
extern const behaviour_t shared_memory_behaviour;

/*  Makes an offer to a task of that job. Returns -1 with an error if this system has no such
    memory, or if the task has asked too often. */
int shared_memory_offer (shared_memory_t *self, const record_key_t *task, const char *job_id,
                         memory_offer_t *ret_offer, nexus_error_t *error);
/*  The task has ended: its segment is freed when the last payload in it is released. The results of
    a job are freed with its last task. */
void shared_memory_forget (shared_memory_t *self, const record_key_t *task);

/*  Returns the data at a place in the task's segment as a payload, which is not a copy. The task
    can change the bytes at any time. NULL if the task has no segment, if the place is not in it or
    not a multiple of 8, or if there is no memory. */
payload_t *shared_memory_read (shared_memory_t *self, const record_key_t *task, uint64_t place,
                               size_t size);

/*  Allocates a result that the job's tasks on this worker can read, aligned to 64 bytes. Write to
    *ret_data before you send it, and keep the payload until the tasks have read it. NULL if no task
    of the job shares memory, or if there is no memory: then use payload_alloc. */
payload_t *shared_memory_alloc (shared_memory_t *self, const char *job_id, size_t size,
                                uint8_t **ret_data);
/*  Returns the place of such a payload, or 0 if it is not a result of that job or if this task does
    not share memory. */
uint64_t shared_memory_place (shared_memory_t *self, const record_key_t *task,
                              const payload_t *payload);
/*  Keeps such a payload until the task ends, for an owner that stops before the task has read it. */
void shared_memory_keep (shared_memory_t *self, const record_key_t *task, payload_t *payload);

/*  ---- the task's side: thread-safe ------------------------------------------------------------
    */

typedef struct memory_client memory_client_t;

/*  Connects to the worker that made the offer, and maps both segments. Takes at most 2 s. Returns
    NULL with an error on failure. */
memory_client_t *memory_client_new (const memory_offer_t *offer, nexus_error_t *error);
/*  Accepts NULL. What the program has not freed stays valid until the process ends. */
void memory_client_destroy (memory_client_t **self_p);

/*  Allocates memory in the task's segment, aligned to 64 bytes and not zeroed. NULL if it is full.
    */
void *memory_client_alloc (memory_client_t *self, size_t size);
/*  Frees such memory; accepts NULL. The pages stay in use for the next allocation of the same size.
    */
void memory_client_free (memory_client_t *self, void *data);
/*  Returns the place of size bytes at data, or 0 if they are not in the task's segment, or not
    aligned to 8 bytes. */
uint64_t memory_client_place (const memory_client_t *self, const void *data, size_t size);
/*  Returns the result at a place, or NULL if it is not in the job's segment. */
const void *memory_client_result (const memory_client_t *self, uint64_t place, size_t size);
/*  Returns the whole segment of results; places are offsets in it. Release it before the client. */
payload_t *memory_client_results (const memory_client_t *self);
/*  As memory_client_alloc; releasing the payload frees the memory. */
payload_t *memory_client_new_payload (memory_client_t *self, size_t size);
