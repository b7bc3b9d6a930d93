/*  comm - nexus_comm.h: checks the arguments of a call, and passes it to the actor "communicator" */
#include "group_private.h"

#include "actors/collective/combine.h"

#include <stdatomic.h>

enum { NAME_BYTES_MAX = 1000, LISTEN_MS = 86400000 };
#define COUNT_MAX (UINT64_C (1) << 44)

_Static_assert((int)NEXUS_BOOL == (int)COMM_BOOL && (int)NEXUS_XOR == (int)COMM_XOR,
               "the actor gets these values");

struct nexus_comm {
    nexus_group_t *group;
    uint64_t session; /* of the group */
    uint64_t handle;
    int rank, size, sites, workers;
    _Atomic int64_t timeout_ms;
};

/*  What the actor needs while a call is open. */
typedef struct {
    comm_call_t call;
    nexus_call_t *waited;
    int *ret_peer;
    void *copy; /* of inputs that the outputs overlap */
    comm_buffer_t buffers[];
} request_t;

/*  ---- communicators -------------------------------------------------------------------------- */

/*  Fills members, which has room for the world. */
static int list_members (const nexus_group_t *group, const int *ranks, size_t count,
                         record_ints_t *members, nexus_error_t *error)
{
    const int world = nexus_world_size (group);
    bool *seen = memory_new ((size_t)world);
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < (ranks ? count : (size_t)world); i++) {
        const int rank = ranks ? ranks[i] : (int)i;
        if (rank < 0 || rank >= world) {
            rc = nexus_error_set (error, NEXUS_INVALID, "expected ranks from 0 to %d, found %d",
                                  world - 1, rank);
        } else if (seen[rank]) {
            rc = nexus_error_set (error, NEXUS_INVALID, "rank %d is listed twice", rank);
        } else {
            seen[rank] = true;
            members->items[members->count++] = rank;
        }
    }
    if (rc == 0 && !seen[nexus_rank (group)])
        rc = nexus_error_set (error, NEXUS_INVALID,
                              "rank %d is not listed: only the members make a communicator",
                              nexus_rank (group));
    free (seen);
    return rc;
}

nexus_comm_t *nexus_comm_new (nexus_group_t *group, const char *name, const int *ranks,
                              size_t count, nexus_error_t *error)
{
    if (group_check (group, error) < 0)
        return NULL;
    if (nexus_min_ranks (group)) {
        nexus_error_set (error, NEXUS_INVALID, "communicator: %s", CONTRIBUTOR_NEEDS_FIXED_JOB);
        return NULL;
    }
    if (!name || !*name || strlen (name) > NAME_BYTES_MAX) {
        nexus_error_set (error, NEXUS_INVALID, "communicator: expected a name of 1 to %d bytes",
                         NAME_BYTES_MAX);
        return NULL;
    }
    communicator_open_t open = {name, {memory_new (group->task.world * sizeof (int64_t)), 0}};
    message_t *reply = NULL;
    nexus_comm_t *self = NULL;
    if (list_members (group, ranks, count, &open.ranks, error) < 0 ||
        group_ask (group, P2P_ACTOR, &communicator_open_record, &open, &reply, error) < 0) {
        nexus_error_prefix (error, "communicator \"%.47s\": ", name);
    } else {
        self = memory_new (sizeof (*self));
        self->group = group;
        self->session = group->session;
        const communicator_opened_t *opened = reply->body;
        self->handle = opened->handle;
        self->sites = (int)opened->sites;
        self->workers = (int)opened->workers;
        self->size = (int)open.ranks.count;
        while (open.ranks.items[self->rank] != nexus_rank (group))
            self->rank++;
    }
    message_release (&reply);
    free (open.ranks.items);
    return self;
}

void nexus_comm_destroy (nexus_comm_t **comm_p)
{
    nexus_comm_t *self = comm_p ? *comm_p : NULL;
    if (!self)
        return;
    *comm_p = NULL;
    if (group_enter (self->session, NULL) == 0) {
        group_tell (self->group, P2P_ACTOR, &communicator_close_record,
                    &(communicator_close_t){self->handle});
        group_exit ();
    }
    free (self);
}

int nexus_comm_rank (const nexus_comm_t *comm)
{
    return comm->rank;
}

int nexus_comm_size (const nexus_comm_t *comm)
{
    return comm->size;
}

int nexus_comm_sites (const nexus_comm_t *comm)
{
    return comm->sites;
}

int nexus_comm_workers (const nexus_comm_t *comm)
{
    return comm->workers;
}

void nexus_comm_set_timeout (nexus_comm_t *comm, int64_t timeout_ms)
{
    const int64_t most_ms = INT64_MAX / MS_TO_NS (1) / 2;
    atomic_store (&comm->timeout_ms, timeout_ms < 0         ? 0
                                     : timeout_ms > most_ms ? most_ms
                                                            : timeout_ms);
}

/*  ---- arguments ------------------------------------------------------------------------------ */

/*  The arguments of an operation, as the program has passed them. */
typedef struct {
    comm_operation_t operation;
    nexus_type_t type;
    nexus_reduction_t reduction;
    int root, peer, tag;
    const void *input;
    void *output;
    size_t count; /* of input and output, if no array has it */
    const nexus_buffer_t *inputs, *outputs;
    int *ret_peer;
} given_t;

/*  Who uses a buffer. */
typedef enum { NOBODY, ALL, ROOT } users_t;

/* clang-format off */
static const struct {
    users_t input, output, inputs, outputs;
    bool reduces;
    bool shares_count; /* count is the same on all members */
} shapes[] = {
    [COMM_ALL_REDUCE]     = {ALL,    ALL,    NOBODY, NOBODY, true,  true},
    [COMM_REDUCE]         = {ALL,    ROOT,   NOBODY, NOBODY, true,  true},
    [COMM_REDUCE_SCATTER] = {NOBODY, ALL,    ALL,    NOBODY, true,  false},
    [COMM_BROADCAST]      = {ALL,    ALL,    NOBODY, NOBODY, false, true},
    [COMM_ALL_GATHER]     = {ALL,    NOBODY, NOBODY, ALL,    false, false},
    [COMM_GATHER]         = {ALL,    NOBODY, NOBODY, ROOT,   false, false},
    [COMM_SCATTER]        = {NOBODY, ALL,    ROOT,   NOBODY, false, false},
    [COMM_ALL_TO_ALL]     = {NOBODY, NOBODY, ALL,    ALL,    false, false},
    [COMM_BARRIER]        = {NOBODY, NOBODY, NOBODY, NOBODY, false, false},
    [COMM_SEND]           = {ALL,    NOBODY, NOBODY, NOBODY, false, true},
    [COMM_RECEIVE]        = {NOBODY, ALL,    NOBODY, NOBODY, false, true},
};
/* clang-format on */

static int check_terms (const nexus_comm_t *comm, const given_t *given, nexus_error_t *error)
{
    const bool is_any = given->operation == COMM_RECEIVE && given->peer == NEXUS_ANY_RANK;
    if ((unsigned)given->type > NEXUS_BOOL)
        return nexus_error_set (error, NEXUS_INVALID, "type: %d is not a nexus_type_t",
                                (int)given->type);
    if ((unsigned)given->reduction > NEXUS_XOR)
        return nexus_error_set (error, NEXUS_INVALID, "reduction: %d is not a nexus_reduction_t",
                                (int)given->reduction);
    if (shapes[given->operation].reduces &&
        !combine_is_defined ((int)given->type, (int)given->reduction))
        return nexus_error_set (error, NEXUS_INVALID, "the reduction \"%s\" is not defined for %s",
                                record_choice_name (&comm_reduction_choices, (int)given->reduction),
                                record_choice_name (&comm_type_choices, (int)given->type));
    if (given->root < 0 || given->root >= comm->size)
        return nexus_error_set (error, NEXUS_INVALID,
                                "root: expected a member from 0 to %d, found %d", comm->size - 1,
                                given->root);
    if (!is_any && (given->peer < 0 || given->peer >= comm->size))
        return nexus_error_set (error, NEXUS_INVALID,
                                "peer: expected a member from 0 to %d, found %d", comm->size - 1,
                                given->peer);
    return 0;
}

static int take_buffer (const char *name, const void *data, size_t count, comm_buffer_t *buffer,
                        nexus_error_t *error)
{
    if (count > COUNT_MAX)
        return nexus_error_set (error, NEXUS_INVALID, "%s has %zu elements: expected at most 2^44",
                                name, count);
    if (count && !data)
        return nexus_error_set (error, NEXUS_INVALID, "%s is NULL, and has %zu elements", name,
                                count);
    *buffer = (comm_buffer_t){(void *)data, count};
    return 0;
}

/*  Copies an array of buffers. */
static int take_buffers (const nexus_comm_t *comm, const char *name, const nexus_buffer_t *given,
                         comm_buffer_t *buffers, nexus_error_t *error)
{
    if (!given)
        return nexus_error_set (error, NEXUS_INVALID,
                                "%s is NULL: expected a buffer for each of the %d members", name,
                                comm->size);
    for (int i = 0; i < comm->size; i++)
        if (take_buffer ("the buffer", given[i].data, given[i].count, &buffers[i], error) < 0)
            return nexus_error_prefix (error, "%s[%d]: ", name, i);
    return 0;
}

/*  Returns the count of the single buffers. All members know the counts of an array that all have. */
static size_t find_count (const nexus_comm_t *comm, const given_t *given,
                          comm_arguments_t *arguments)
{
    const comm_buffer_t *known = given->operation == COMM_REDUCE_SCATTER ? arguments->inputs
                                 : given->operation == COMM_ALL_GATHER   ? arguments->outputs
                                                                         : NULL;
    comm_terms_t *terms = &arguments->terms;
    terms->count = shapes[given->operation].shares_count ? given->count : 0;
    for (int i = 0; known && i < comm->size; i++) {
        terms->count += known[i].count;
        terms->counts = terms_digest (terms->counts, known[i].count);
    }
    return known ? known[comm->rank].count : given->count;
}

static bool overlap (const comm_buffer_t *a, const comm_buffer_t *b, size_t size)
{
    const uintptr_t first = (uintptr_t)a->data, second = (uintptr_t)b->data;
    return a->count && b->count && first < second + b->count * size &&
           second < first + a->count * size;
}

/*  Returns the bytes from the first buffer in memory to the end of the last one. */
static comm_buffer_t find_span (const comm_buffer_t *buffers, int count, size_t size)
{
    uintptr_t first = UINTPTR_MAX, end = 0;
    for (int i = 0; i < count; i++) {
        const uintptr_t begin = (uintptr_t)buffers[i].data, bytes = buffers[i].count * size;
        first = bytes && begin < first ? begin : first;
        end = bytes && begin + bytes > end ? begin + bytes : end;
    }
    return (comm_buffer_t){(void *)first, end ? end - first : 0};
}

/*  Returns whether an output overlaps an input in another way than "in place". */
static bool has_overlap (const nexus_comm_t *comm, const comm_arguments_t *arguments)
{
    const size_t size = terms_size (arguments->terms.type);
    const comm_buffer_t *inputs = arguments->inputs ? arguments->inputs : &arguments->input;
    const comm_buffer_t *outputs = arguments->outputs ? arguments->outputs : &arguments->output;
    const int own_input = arguments->inputs ? comm->rank : 0;
    const int own_output = arguments->outputs ? comm->rank : 0;
    const int input_count = arguments->inputs ? comm->size : 1;
    const int output_count = arguments->outputs ? comm->size : 1;
    const comm_buffer_t read = find_span (inputs, input_count, size);
    const comm_buffer_t written = find_span (outputs, output_count, size);
    for (int i = 0; overlap (&read, &written, 1) && i < input_count; i++)
        for (int k = 0; k < output_count; k++)
            if (overlap (&inputs[i], &outputs[k], size) &&
                !(i == own_input && k == own_output && inputs[i].data == outputs[k].data))
                return true;
    return false;
}

/*  Replaces the inputs by copies. */
static int copy_inputs (const nexus_comm_t *comm, request_t *request, nexus_error_t *error)
{
    comm_arguments_t *arguments = &request->call.arguments;
    comm_buffer_t *inputs = arguments->inputs ? request->buffers : &arguments->input;
    const size_t count = arguments->inputs ? (size_t)comm->size : 1;
    const size_t size = terms_size (arguments->terms.type);
    size_t bytes = 0;
    for (size_t i = 0; i < count; i++)
        bytes += inputs[i].count * size;
    char *next = request->copy = memory_try (NULL, bytes);
    if (!next)
        return nexus_error_set (error, NEXUS_EXHAUSTED,
                                "inputs and outputs overlap, and there is no memory for a copy of "
                                "%zu bytes: use separate buffers",
                                bytes);
    for (size_t i = 0; i < count; next += inputs[i++].count * size)
        if (inputs[i].count)
            inputs[i].data = memcpy (next, inputs[i].data, inputs[i].count * size);
    return 0;
}

static bool is_user (const nexus_comm_t *comm, const given_t *given, users_t users)
{
    return users == ALL || (users == ROOT && comm->rank == given->root);
}

static int take_arguments (const nexus_comm_t *comm, const given_t *given, request_t *request,
                           nexus_error_t *error)
{
    comm_arguments_t *arguments = &request->call.arguments;
    comm_buffer_t *inputs = request->buffers, *outputs = request->buffers + comm->size;
    if (check_terms (comm, given, error) < 0)
        return -1;
    arguments->terms = (comm_terms_t){.operation = (int)given->operation,
                                      .type = (int)given->type,
                                      .reduction = (int)given->reduction,
                                      .root = (uint64_t)given->root,
                                      .tag = given->tag};
    arguments->peer = given->peer;
    arguments->inputs = is_user (comm, given, shapes[given->operation].inputs) ? inputs : NULL;
    arguments->outputs = is_user (comm, given, shapes[given->operation].outputs) ? outputs : NULL;
    if ((arguments->inputs && take_buffers (comm, "inputs", given->inputs, inputs, error) < 0) ||
        (arguments->outputs && take_buffers (comm, "outputs", given->outputs, outputs, error) < 0))
        return -1;
    const size_t count = find_count (comm, given, arguments);
    if ((is_user (comm, given, shapes[given->operation].input) &&
         take_buffer ("input", given->input, count, &arguments->input, error) < 0) ||
        (is_user (comm, given, shapes[given->operation].output) &&
         take_buffer ("output", given->output, count, &arguments->output, error) < 0))
        return -1;
    const size_t from = arguments->inputs ? inputs[comm->rank].count : count;
    const size_t to = arguments->outputs ? outputs[comm->rank].count : count;
    if (from != to)
        return nexus_error_set (error, NEXUS_INVALID,
                                "member %d sends %zu elements to itself, and expects %zu",
                                comm->rank, from, to);
    return has_overlap (comm, arguments) ? copy_inputs (comm, request, error) : 0;
}

/*  ---- calls ---------------------------------------------------------------------------------- */

/*  Runs on the actor's thread. */
static void end_request (comm_call_t *call, context_t *ctx)
{
    (void)ctx;
    request_t *request = call->context;
    if (request->ret_peer && call->error.code == NEXUS_OK)
        *request->ret_peer = (int)call->arguments.peer;
    call_end (request->waited, &call->error);
    free (request->copy);
    free (request);
}

static nexus_call_t *start (nexus_comm_t *comm, const given_t *given, nexus_error_t *error)
{
    const char *name = record_choice_name (&comm_operation_choices, (int)given->operation);
    if (!comm) {
        nexus_error_set (error, NEXUS_INVALID, "%s: comm is NULL: call nexus_comm_new first", name);
        return NULL;
    }
    const bool has_arrays = shapes[given->operation].inputs || shapes[given->operation].outputs;
    request_t *request = memory_new (sizeof (*request) + (has_arrays ? 2 * (size_t)comm->size : 0) *
                                                             sizeof (comm_buffer_t));
    if (take_arguments (comm, given, request, error) < 0 ||
        group_enter (comm->session, error) < 0) {
        nexus_error_prefix (error, "%s: ", name);
        free (request->copy);
        free (request);
        return NULL;
    }
    request->call.timeout_ms = atomic_load (&comm->timeout_ms);
    request->call.listens = given->peer == NEXUS_ANY_RANK && request->call.timeout_ms > LISTEN_MS;
    nexus_call_t *waited = request->waited = call_new (comm->group, request->call.listens);
    request->ret_peer = given->ret_peer;
    request->call.ended = end_request;
    request->call.context = request;
    group_tell (comm->group, P2P_ACTOR, &communicator_call_record,
                &(communicator_call_t){comm->handle, (uintptr_t)&request->call});
    group_exit ();
    return waited; /* NOLINT(clang-analyzer-unix.Malloc): end_request frees the request */
}

nexus_call_t *nexus_comm_all_reduce (nexus_comm_t *comm, const void *input, void *output,
                                     size_t count, nexus_type_t type, nexus_reduction_t reduction,
                                     nexus_error_t *error)
{
    const given_t given = {COMM_ALL_REDUCE,  type,          reduction, .input = input,
                           .output = output, .count = count};
    return start (comm, &given, error);
}

nexus_call_t *nexus_comm_reduce (nexus_comm_t *comm, const void *input, void *output, size_t count,
                                 nexus_type_t type, nexus_reduction_t reduction, int root,
                                 nexus_error_t *error)
{
    const given_t given = {COMM_REDUCE,      type,          reduction, root, .input = input,
                           .output = output, .count = count};
    return start (comm, &given, error);
}

nexus_call_t *nexus_comm_reduce_scatter (nexus_comm_t *comm, const nexus_buffer_t *inputs,
                                         void *output, nexus_type_t type,
                                         nexus_reduction_t reduction, nexus_error_t *error)
{
    const given_t given = {COMM_REDUCE_SCATTER, type, reduction, .inputs = inputs,
                           .output = output};
    return start (comm, &given, error);
}

nexus_call_t *nexus_comm_broadcast (nexus_comm_t *comm, void *data, size_t count, nexus_type_t type,
                                    int root, nexus_error_t *error)
{
    const given_t given = {COMM_BROADCAST, type,           .root = root,
                           .input = data,  .output = data, .count = count};
    return start (comm, &given, error);
}

nexus_call_t *nexus_comm_all_gather (nexus_comm_t *comm, const void *input,
                                     const nexus_buffer_t *outputs, nexus_type_t type,
                                     nexus_error_t *error)
{
    const given_t given = {COMM_ALL_GATHER, type, .input = input, .outputs = outputs};
    return start (comm, &given, error);
}

nexus_call_t *nexus_comm_gather (nexus_comm_t *comm, const void *input, size_t count,
                                 const nexus_buffer_t *outputs, nexus_type_t type, int root,
                                 nexus_error_t *error)
{
    const given_t given = {COMM_GATHER,    type,           .root = root,
                           .input = input, .count = count, .outputs = outputs};
    return start (comm, &given, error);
}

nexus_call_t *nexus_comm_scatter (nexus_comm_t *comm, const nexus_buffer_t *inputs, void *output,
                                  size_t count, nexus_type_t type, int root, nexus_error_t *error)
{
    const given_t given = {COMM_SCATTER,     type,           .root = root,
                           .output = output, .count = count, .inputs = inputs};
    return start (comm, &given, error);
}

nexus_call_t *nexus_comm_all_to_all (nexus_comm_t *comm, const nexus_buffer_t *inputs,
                                     const nexus_buffer_t *outputs, nexus_type_t type,
                                     nexus_error_t *error)
{
    const given_t given = {COMM_ALL_TO_ALL, type, .inputs = inputs, .outputs = outputs};
    return start (comm, &given, error);
}

nexus_call_t *nexus_comm_barrier (nexus_comm_t *comm, nexus_error_t *error)
{
    return start (comm, &(given_t){COMM_BARRIER}, error);
}

nexus_call_t *nexus_comm_send (nexus_comm_t *comm, const void *data, size_t count,
                               nexus_type_t type, int peer, int tag, nexus_error_t *error)
{
    const given_t given = {COMM_SEND,  type,          .peer = peer,
                           .tag = tag, .input = data, .count = count};
    return start (comm, &given, error);
}

nexus_call_t *nexus_comm_receive (nexus_comm_t *comm, void *data, size_t count, nexus_type_t type,
                                  int peer, int tag, int *ret_peer, nexus_error_t *error)
{
    const given_t given = {COMM_RECEIVE,   type,           .peer = peer,        .tag = tag,
                           .output = data, .count = count, .ret_peer = ret_peer};
    return start (comm, &given, error);
}
