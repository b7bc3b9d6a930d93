/*  nexus_comm.h - communicators: collectives and messages between any ranks of a job

    nexus.h includes this file. A communicator is a list of ranks, its *members*. They exchange data
    directly, so no aggregator is needed, and only the bytes move that an operation needs.

        int pair[] = {0, 2};
        nexus_comm_t *comm = nexus_comm_new (group, "pair", pair, 2, &error);
        nexus_call_t *call = nexus_comm_all_reduce (comm, x, x, count, NEXUS_FLOAT32, NEXUS_SUM, &error);
        if (!call || nexus_wait (&call, -1, NULL, &error))
            ...
        nexus_comm_destroy (&comm);

    Calls. Each operation starts a call and returns at once; many may be open. End each one with
    nexus_wait. Until then its buffers belong to it. Buffers are in main memory, and counts are
    elements. root and peer are members: indexes into the list of ranks. An operation returns NULL
    with NEXUS_INVALID if an argument is wrong; then it has not started.

    Order. All members must start the same collectives in the same order. A collective ends only when
    all members have started it. Any thread may start calls; the program must order them.

    In place. input may be output, and a member's own entry in an array of buffers may be its single
    buffer. Buffers of nexus_comm_all_to_all may overlap in any way; then the inputs are copied first.

    Results. Elements are combined in a fixed order, so all members get the same bits, in each run
    with the same placement of ranks. Floats of 16 bits are combined as float32. NEXUS_MAX and
    NEXUS_MIN keep NaN. Sums and products of integers wrap around. Their mean does not, and is rounded
    towards zero. For NEXUS_BOOL, sum and max are "or", product and min are "and". NEXUS_AND, NEXUS_OR
    and NEXUS_XOR take no floats.

    Failures. Calls survive broken connections, but not the end or the restart of a member that they
    need. nexus_wait fails with:
    NEXUS_INVALID     the members' calls do not match; the text names ranks and operations. If the
                      operations differ, all later collectives of the communicator fail, too.
    NEXUS_REMOVED     a member that the call needs has ended, or has destroyed the communicator
    NEXUS_DEADLINE    there was no progress within the time limit; the text names the missing ranks
    NEXUS_CANCELLED   a member has destroyed the communicator while its call was open
*/
#ifndef NEXUS_COMM_H
#define NEXUS_COMM_H

#include "nexus.h"

#ifdef __cplusplus
extern "C" {
#endif

typedef struct nexus_comm nexus_comm_t;

typedef struct {
    void *data;
    size_t count; /* elements */
} nexus_buffer_t;

enum { NEXUS_ANY_RANK = -1 };

/*  Makes a communicator. Only its members call this, and it does not wait for the others.

    name    1 to 1,000 bytes. Name and ranks are the same on all members. The n-th communicator that a
            rank makes with them matches the n-th of the other members.
    ranks   count different ranks of the job in any order, with this one; NULL: all ranks

    Fails with NEXUS_UNAVAILABLE, on all members, if the worker of a member has no data lane.
    Release the communicator with nexus_comm_destroy. */
NEXUS_EXPORT nexus_comm_t *nexus_comm_new (nexus_group_t *group, const char *name, const int *ranks,
                                           size_t count, nexus_error_t *error);
/*  Fails open calls with NEXUS_CANCELLED, and sets *comm_p to NULL; accepts NULL. The data of calls that
    have succeeded is still delivered. It may also be called after nexus_leave. */
NEXUS_EXPORT void nexus_comm_destroy (nexus_comm_t **comm_p);

/*  Return the member that this process is, and the number of members. */
NEXUS_EXPORT int nexus_comm_rank (const nexus_comm_t *comm);
NEXUS_EXPORT int nexus_comm_size (const nexus_comm_t *comm);
/*  Return at how many sites, and on how many workers, the members run. */
NEXUS_EXPORT int nexus_comm_sites (const nexus_comm_t *comm);
NEXUS_EXPORT int nexus_comm_workers (const nexus_comm_t *comm);
/*  Sets how long later calls wait without progress. 0: as NEXUS_TIMEOUT and its default. With more than
    a day, a receive from NEXUS_ANY_RANK is taken for that of a server: the job does not report it as a
    wait. */
NEXUS_EXPORT void nexus_comm_set_timeout (nexus_comm_t *comm, int64_t timeout_ms);

/*  ---- collectives ----------------------------------------------------------------------- */

/*  An array of buffers has one entry for each member, and is copied. Its counts may differ. */

/*  Gives each member the reduction of all inputs. */
NEXUS_EXPORT nexus_call_t *nexus_comm_all_reduce (nexus_comm_t *comm, const void *input,
                                                  void *output, size_t count, nexus_type_t type,
                                                  nexus_reduction_t reduction,
                                                  nexus_error_t *error);
/*  Gives root the reduction of all inputs. Other members do not use output. */
NEXUS_EXPORT nexus_call_t *nexus_comm_reduce (nexus_comm_t *comm, const void *input, void *output,
                                              size_t count, nexus_type_t type,
                                              nexus_reduction_t reduction, int root,
                                              nexus_error_t *error);
/*  Gives member i the reduction of all inputs[i]. */
NEXUS_EXPORT nexus_call_t *
nexus_comm_reduce_scatter (nexus_comm_t *comm, const nexus_buffer_t *inputs, void *output,
                           nexus_type_t type, nexus_reduction_t reduction, nexus_error_t *error);
/*  Copies the data of root to all members. */
NEXUS_EXPORT nexus_call_t *nexus_comm_broadcast (nexus_comm_t *comm, void *data, size_t count,
                                                 nexus_type_t type, int root, nexus_error_t *error);
/*  Copies the input of member i to outputs[i] of all members. */
NEXUS_EXPORT nexus_call_t *nexus_comm_all_gather (nexus_comm_t *comm, const void *input,
                                                  const nexus_buffer_t *outputs, nexus_type_t type,
                                                  nexus_error_t *error);
/*  Copies the input of member i to outputs[i] of root. Other members do not use outputs. */
NEXUS_EXPORT nexus_call_t *nexus_comm_gather (nexus_comm_t *comm, const void *input, size_t count,
                                              const nexus_buffer_t *outputs, nexus_type_t type,
                                              int root, nexus_error_t *error);
/*  Copies inputs[i] of root to the output of member i. Other members do not use inputs. */
NEXUS_EXPORT nexus_call_t *nexus_comm_scatter (nexus_comm_t *comm, const nexus_buffer_t *inputs,
                                               void *output, size_t count, nexus_type_t type,
                                               int root, nexus_error_t *error);
/*  Copies inputs[k] of member i to outputs[i] of member k. */
NEXUS_EXPORT nexus_call_t *nexus_comm_all_to_all (nexus_comm_t *comm, const nexus_buffer_t *inputs,
                                                  const nexus_buffer_t *outputs, nexus_type_t type,
                                                  nexus_error_t *error);
/*  Ends when all members have started it. */
NEXUS_EXPORT nexus_call_t *nexus_comm_barrier (nexus_comm_t *comm, nexus_error_t *error);

/*  ---- messages -------------------------------------------------------------------------- */

/*  A receive gets the first message of its peer with its tag. Both must have the same type and count.
    Messages are independent of collectives. A small send may end before its receive has started; a
    large one never does. */
NEXUS_EXPORT nexus_call_t *nexus_comm_send (nexus_comm_t *comm, const void *data, size_t count,
                                            nexus_type_t type, int peer, int tag,
                                            nexus_error_t *error);
/*  peer may be NEXUS_ANY_RANK. If the call succeeds, *ret_peer gets the sender when the call ends;
    ret_peer may be NULL. */
NEXUS_EXPORT nexus_call_t *nexus_comm_receive (nexus_comm_t *comm, void *data, size_t count,
                                               nexus_type_t type, int peer, int tag, int *ret_peer,
                                               nexus_error_t *error);

#ifdef __cplusplus
}
#endif

#endif
