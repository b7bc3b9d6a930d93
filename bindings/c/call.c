/*  call - tensors and calls: the part of nexus.h that exchanges data

    A call is started by a message to the contributor, which reports its end from its own thread.
    The blocking functions are start and wait. */
#include "group_private.h"

#include "actors/aggregator/cuda/cuda.h"
#include "runtime/clock.h"
#include "runtime/memory.h"

#include <math.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

struct nexus_tensor {
    nexus_group_t *group;
    char name[TENSOR_NAME_MAX + 1];
    nexus_type_t type;
    int64_t shape[TENSOR_DIMENSIONS_MAX];
    size_t dimensions;
    uint64_t count;
    void *data;
    bool allocated;            /* in the memory that is shared with the worker */
    bool owned;                /* on the heap */
    const cuda_module_t *cuda; /* NULL: data is in main memory */
    int gpu;                   /* else: which GPU has it */
    void *stream;              /* of the program there */
};

struct nexus_call {
    contributor_call_t call;
    nexus_group_t *group;
    uint64_t session; /* of the group, which may end before the program waits for the call */
    pthread_mutex_t lock;
    pthread_cond_t changed;
    bool ended;
    bool listens;
    nexus_tensor_t tensor; /* of a blocking function */
    uint8_t *expected;     /* of a merge; or NULL */
};

/*  ---- tensors -------------------------------------------------------------------------------- */

static size_t size_of (nexus_type_t type)
{
    static const size_t sizes[] = {[NEXUS_FLOAT32] = 4,  [NEXUS_FLOAT64] = 8, [NEXUS_FLOAT16] = 2,
                                   [NEXUS_BFLOAT16] = 2, [NEXUS_INT32] = 4,   [NEXUS_INT64] = 8};
    return (unsigned)type < sizeof (sizes) / sizeof (*sizes) ? sizes[type] : 0;
}

static int set_shape (nexus_tensor_t *self, const size_t *shape, size_t dimensions,
                      nexus_error_t *error)
{
    if (dimensions > TENSOR_DIMENSIONS_MAX)
        return nexus_error_set (error, NEXUS_INVALID,
                                "tensor \"%s\": expected at most %d dimensions, found %zu",
                                self->name, TENSOR_DIMENSIONS_MAX, dimensions);
    self->count = 1;
    self->dimensions = dimensions;
    for (size_t i = 0; i < dimensions; i++) {
        if (shape[i] && self->count > TENSOR_COUNT_MAX / shape[i])
            return nexus_error_set (error, NEXUS_INVALID,
                                    "tensor \"%s\": expected at most 2^34 elements", self->name);
        self->shape[i] = (int64_t)shape[i];
        self->count *= shape[i];
    }
    return 0;
}

nexus_tensor_t *nexus_tensor_new (nexus_group_t *group, const char *name, nexus_type_t type,
                                  const size_t *shape, size_t dimensions, void *data,
                                  nexus_error_t *error)
{
    size_t length = name ? strlen (name) : 0;
    if (group_check (group, error) < 0)
        return NULL;
    if (type >= NEXUS_INT8 && type <= NEXUS_BOOL) {
        nexus_error_set (error, NEXUS_INVALID,
                         "tensor \"%.110s\": only communicators (nexus_comm.h) have the type %s",
                         name ? name : "", record_choice_name (&comm_type_choices, (int)type));
        return NULL;
    }
    if (length < 1 || length > TENSOR_NAME_MAX || !size_of (type)) {
        nexus_error_set (error, NEXUS_INVALID, "tensor \"%.110s\": expected %s", name ? name : "",
                         size_of (type) ? "a name of 1 to 100 characters" : "one of the types");
        return NULL;
    }
    nexus_tensor_t *self = memory_new (sizeof (*self));
    *self = (nexus_tensor_t){.group = group, .type = type, .data = data};
    memcpy (self->name, name, length);
    if (set_shape (self, shape, dimensions, error) < 0) {
        free (self);
        return NULL;
    }
    size_t size = self->count * size_of (type);
    if (!data && group->memory)
        self->data = memory_client_alloc (group->memory, size ? size : 1);
    self->allocated = !data && self->data;
    if (!self->data && !(self->data = memory_try (NULL, size ? size : 1))) {
        nexus_error_set (error, NEXUS_EXHAUSTED, "tensor \"%s\": there is no memory for %zu bytes",
                         self->name, size);
        free (self);
        return NULL;
    }
    if (!data)
        memset (self->data, 0, size);
    self->owned = !data && !self->allocated;
    return self;
}

nexus_tensor_t *nexus_tensor_new_on_gpu (nexus_group_t *group, const char *name, nexus_type_t type,
                                         const size_t *shape, size_t dimensions, void *data,
                                         void *stream, nexus_error_t *error)
{
    for (size_t i = 0; i < dimensions && dimensions <= TENSOR_DIMENSIONS_MAX; i++)
        if (!shape[i]) /* an empty array has no address, so it is on no GPU */
            return nexus_tensor_new (group, name, type, shape, dimensions, data, error);
    const cuda_module_t *cuda = cuda_load (error);
    int gpu = !cuda ? -1 : cuda->find_gpu (data, error);
    if (gpu < 0 || cuda->check_gpu (gpu, error) < 0)
        return NULL;
    nexus_tensor_t *self = nexus_tensor_new (group, name, type, shape, dimensions, data, error);
    if (!self)
        return NULL;
    self->cuda = cuda;
    self->gpu = gpu;
    self->stream = stream;
    return self;
}

int nexus_gpu_copy (void *to, const void *from, size_t size, void *stream, nexus_error_t *error)
{
    if (!size)
        return 0;
    const cuda_module_t *cuda = cuda_load (error);
    if (!cuda)
        return -1;
    int gpu = cuda->find_gpu (from, NULL);
    if (gpu < 0)
        gpu = cuda->find_gpu (to, error);
    return gpu < 0 ? -1 : cuda->copy_now (gpu, stream, to, from, size, error);
}

void *nexus_tensor_data (const nexus_tensor_t *tensor)
{
    return tensor->data;
}

void nexus_tensor_destroy (nexus_tensor_t **tensor_p)
{
    nexus_tensor_t *self = tensor_p ? *tensor_p : NULL;
    if (!self)
        return;
    *tensor_p = NULL;
    if (self->allocated)
        memory_client_free (self->group->memory, self->data);
    else if (self->owned)
        free (self->data);
    free (self);
}

/*  ---- the end of a call ---------------------------------------------------------------------- */

/*  Frees the marks of a call that were not needed. */
static void free_marks (contributor_call_t *call)
{
    if (call->cuda) {
        call->cuda->wait_for_mark (NULL, call->read_mark, NULL);
        call->cuda->wait_for_mark (NULL, call->write_mark, NULL);
    }
}

void call_end (nexus_call_t *self, const nexus_error_t *error)
{
    if (error && error->code != NEXUS_OK)
        self->call.error = *error;
    uint64_t one = 1;
    int fd = self->group->ended_fd; /* the program can free the call as soon as it has ended */
    pthread_mutex_lock (&self->lock);
    self->ended = true;
    pthread_cond_broadcast (&self->changed);
    pthread_mutex_unlock (&self->lock);
    if (write (fd, &one, sizeof (one)) < 0) {
        /* the counter is full, so the descriptor is readable */
    }
}

/*  Runs on the contributor's thread. */
static void end_call (contributor_call_t *call, context_t *ctx)
{
    (void)ctx;
    free_marks (call);
    call_end (call->context, NULL);
}

int nexus_call_ended (const nexus_call_t *call)
{
    nexus_call_t *self = (nexus_call_t *)call;
    pthread_mutex_lock (&self->lock);
    bool ended = self->ended;
    pthread_mutex_unlock (&self->lock);
    return ended;
}

int nexus_fd (const nexus_group_t *group)
{
    return group->ended_fd;
}

/*  These measure for how long at least one thread waits. */
static void begin_wait (contributor_shared_t *shared)
{
    atomic_fetch_add (&shared->waits, 1);
    if (atomic_fetch_add (&shared->waiters, 1) == 0)
        atomic_store (&shared->waits_since_ns, clock_now_ns ());
}

static void end_wait (contributor_shared_t *shared)
{
    int64_t since_ns = atomic_load (&shared->waits_since_ns);
    if (atomic_fetch_sub (&shared->waiters, 1) == 1)
        atomic_fetch_add (&shared->waited_ns, clock_now_ns () - since_ns);
}

static void measure (const nexus_call_t *self, void (*note) (contributor_shared_t *))
{
    if (self->listens || group_enter (self->session, NULL) < 0)
        return;
    note (&self->group->shared);
    group_exit ();
}

static bool wait_for_end (nexus_call_t *self, int64_t timeout_ms)
{
    struct timespec until;
    clock_gettime (CLOCK_MONOTONIC, &until);
    int64_t ns = until.tv_nsec + (timeout_ms > 0 ? timeout_ms : 0) * INT64_C (1000000);
    until.tv_sec += ns / 1000000000;
    until.tv_nsec = ns % 1000000000;
    pthread_mutex_lock (&self->lock);
    int rc = 0;
    while (!self->ended && rc == 0 && timeout_ms)
        rc = timeout_ms < 0 ? pthread_cond_wait (&self->changed, &self->lock)
                            : pthread_cond_timedwait (&self->changed, &self->lock, &until);
    bool ended = self->ended;
    pthread_mutex_unlock (&self->lock);
    return ended;
}

int nexus_wait_merge (nexus_call_t **call_p, int64_t timeout_ms, nexus_merged_t *ret_merged,
                      nexus_error_t *error)
{
    nexus_call_t *self = call_p ? *call_p : NULL;
    if (!self)
        return nexus_error_set (error, NEXUS_INVALID, "there is no call to wait for");
    if (group_check (self->group, error) < 0)
        return -1;
    measure (self, begin_wait);
    bool ended = wait_for_end (self, timeout_ms);
    measure (self, end_wait);
    if (!ended)
        return nexus_error_set (error, NEXUS_DEADLINE, "the call has not ended within %lld ms",
                                (long long)timeout_ms);
    *call_p = NULL;
    int rc = self->call.error.code == NEXUS_OK ? 0 : -1;
    if (rc < 0 && error)
        *error = self->call.error;
    else if (rc == 0 && ret_merged)
        *ret_merged = (nexus_merged_t){self->call.version, self->call.late, self->call.rejected};
    pthread_mutex_destroy (&self->lock);
    pthread_cond_destroy (&self->changed);
    free (self->expected);
    free (self);
    return rc;
}

int nexus_wait (nexus_call_t **call_p, int64_t timeout_ms, nexus_outcome_t *ret_outcome,
                nexus_error_t *error)
{
    nexus_merged_t merged = {0};
    if (nexus_wait_merge (call_p, timeout_ms, &merged, error) < 0)
        return -1;
    if (ret_outcome)
        *ret_outcome = (nexus_outcome_t){merged.version, merged.late};
    return 0;
}

/*  ---- starting a call ------------------------------------------------------------------------ */

nexus_call_t *call_new (nexus_group_t *group, bool listens)
{
    nexus_call_t *self = memory_new (sizeof (*self));
    pthread_condattr_t monotonic;
    pthread_condattr_init (&monotonic);
    pthread_condattr_setclock (&monotonic, CLOCK_MONOTONIC);
    pthread_mutex_init (&self->lock, NULL);
    pthread_cond_init (&self->changed, &monotonic);
    pthread_condattr_destroy (&monotonic);
    self->group = group;
    self->session = group->session;
    self->listens = listens;
    return self;
}

/*  Returns a call that contributes input and writes to output. Complete it, then start it. */
static nexus_call_t *make_call (const nexus_tensor_t *tensor, data_operation_t operation,
                                uint64_t step, const void *input, void *output)
{
    nexus_call_t *self = call_new (tensor->group, false);
    self->tensor = *tensor;
    self->call = (contributor_call_t){
        .terms = {.operation = (int)operation,
                  .tensor = self->tensor.name,
                  .step = step,
                  .type = (int)tensor->type,
                  .shape = {self->tensor.shape, tensor->dimensions},
                  .count = tensor->count,
                  .codec = CODEC_AUTO},
        .input = input,
        .output = output,
        .ended = end_call,
        .context = self,
    };
    return self;
}

/*  If a tensor is on a GPU, the call waits there for the program's work on it. */
static int use_gpu (nexus_call_t *self, const nexus_tensor_t *input, const nexus_tensor_t *output,
                    nexus_error_t *error)
{
    contributor_call_t *call = &self->call;
    const nexus_tensor_t *tensor = input->cuda ? input : output;
    if (!tensor->cuda)
        return 0;
    if (input->cuda && output->cuda && input->gpu != output->gpu)
        return nexus_error_set (error, NEXUS_INVALID,
                                "gradient \"%s\" is on GPU %d, and its parameters are on GPU %d",
                                input->name, input->gpu, output->gpu);
    call->cuda = tensor->cuda;
    call->gpu = tensor->gpu;
    call->input_on_gpu = input->cuda;
    call->output_on_gpu = output->cuda;
    if (input->cuda && !(call->read_mark = call->cuda->mark (call->gpu, input->stream, error)))
        return -1;
    if (output->cuda && !(call->write_mark = call->cuda->mark (call->gpu, output->stream, error)))
        return -1;
    return 0;
}

static nexus_call_t *start (nexus_call_t *self)
{
    call_start_t start = {.call = (uint64_t)(uintptr_t)&self->call};
    group_tell (self->group, "contributor", &call_start_record, &start);
    return self;
}

static int set_options (nexus_call_t *self, const nexus_options_t *options, nexus_error_t *error)
{
    self->call.terms.reduction = REDUCTION_MEAN;
    if (!options)
        return 0;
    if (options->reduction >= NEXUS_PRODUCT && options->reduction <= NEXUS_XOR)
        return nexus_error_set (
            error, NEXUS_INVALID,
            "tensor \"%s\": only communicators (nexus_comm.h) have the reduction \"%s\"",
            self->tensor.name,
            record_choice_name (&comm_reduction_choices, (int)options->reduction));
    if ((unsigned)options->reduction > NEXUS_MIN || (unsigned)options->codec > NEXUS_AS_INT2 ||
        !(options->weight >= 0 && isfinite (options->weight)))
        return nexus_error_set (error, NEXUS_INVALID,
                                "tensor \"%s\": an option has an unknown value, or the weight is "
                                "not a finite number from 0",
                                self->tensor.name);
    self->call.terms.reduction = (int)options->reduction;
    self->call.terms.codec = options->codec == NEXUS_AS_INT2 ? CODEC_INT4 : (int)options->codec;
    self->call.weight = options->weight;
    self->call.priority = options->priority;
    return 0;
}

static int check_tensor (const nexus_tensor_t *tensor, nexus_error_t *error)
{
    if (!tensor)
        return nexus_error_set (error, NEXUS_INVALID, "the tensor is NULL");
    return group_check (tensor->group, error);
}

/*  Starts the call, or frees it if rc is -1. */
static nexus_call_t *start_if (nexus_call_t *self, int rc)
{
    if (rc == 0)
        return start (self);
    free_marks (&self->call);
    free (self);
    return NULL;
}

nexus_call_t *nexus_start_all_reduce (nexus_tensor_t *tensor, uint64_t step,
                                      const nexus_options_t *options, nexus_error_t *error)
{
    if (check_tensor (tensor, error) < 0)
        return NULL;
    nexus_call_t *self = make_call (tensor, OPERATION_ALL_REDUCE, step, tensor->data, tensor->data);
    int rc = set_options (self, options, error);
    return start_if (self, rc < 0 ? rc : use_gpu (self, tensor, tensor, error));
}

nexus_call_t *nexus_start_broadcast (nexus_tensor_t *tensor, uint64_t step, int root,
                                     nexus_error_t *error)
{
    if (check_tensor (tensor, error) < 0)
        return NULL;
    nexus_call_t *self = make_call (tensor, OPERATION_BROADCAST, step, tensor->data, tensor->data);
    self->call.terms.root = (uint64_t)root;
    int rc = root >= 0 ? use_gpu (self, tensor, tensor, error)
                       : nexus_error_set (error, NEXUS_INVALID, "root: %d is not a rank", root);
    return start_if (self, rc);
}

static int check_parameters (const nexus_tensor_t *tensor, nexus_error_t *error)
{
    if (check_tensor (tensor, error) < 0)
        return -1;
    return tensor->type == NEXUS_FLOAT32
               ? 0
               : nexus_error_set (error, NEXUS_INVALID, "parameters \"%s\": expected float32",
                                  tensor->name);
}

nexus_call_t *nexus_start_parameters (nexus_tensor_t *parameters, nexus_error_t *error)
{
    if (check_parameters (parameters, error) < 0)
        return NULL;
    nexus_call_t *self =
        make_call (parameters, OPERATION_UPDATE, 0, parameters->data, parameters->data);
    self->call.reads = true;
    return start_if (self, use_gpu (self, parameters, parameters, error));
}

/*  Fills in the rule of an update: that of the program, or the job's. */
static int set_update (nexus_call_t *self, const nexus_update_t *update, nexus_error_t *error)
{
    if (!update) {
        self->call.uses_job = true;
        return 0;
    }
    const float numbers[] = {update->learning_rate, update->momentum, update->weight_decay,
                             update->beta2, update->epsilon};
    for (size_t i = 0; i < sizeof (numbers) / sizeof (*numbers); i++)
        if (!isfinite (numbers[i]))
            return nexus_error_set (error, NEXUS_INVALID, "update: expected finite numbers");
    if ((unsigned)update->optimizer > NEXUS_ADAMW)
        return nexus_error_set (error, NEXUS_INVALID, "update: unknown optimizer %d",
                                (int)update->optimizer);
    self->call.terms.update = (update_terms_t){.optimizer = (int)update->optimizer,
                                               .learning_rate = (double)update->learning_rate,
                                               .momentum = (double)update->momentum,
                                               .weight_decay = (double)update->weight_decay,
                                               .beta2 = (double)update->beta2,
                                               .epsilon = (double)update->epsilon};
    return 0;
}

nexus_call_t *nexus_start_update (nexus_tensor_t *gradient, nexus_tensor_t *parameters,
                                  const nexus_update_t *update, const nexus_options_t *options,
                                  nexus_error_t *error)
{
    if (check_parameters (gradient, error) < 0 || check_parameters (parameters, error) < 0)
        return NULL;
    if (gradient->count != parameters->count) {
        nexus_error_set (error, NEXUS_INVALID,
                         "gradient \"%s\" has %llu elements, and parameters \"%s\" have %llu",
                         gradient->name, (unsigned long long)gradient->count, parameters->name,
                         (unsigned long long)parameters->count);
        return NULL;
    }
    nexus_call_t *self =
        make_call (parameters, OPERATION_UPDATE, 0, gradient->data, parameters->data);
    int rc = set_options (self, options, error);
    self->call.terms.reduction = REDUCTION_MEAN;
    rc = rc < 0 ? rc : set_update (self, update, error);
    return start_if (self, rc < 0 ? rc : use_gpu (self, gradient, parameters, error));
}

/*  ---- merges --------------------------------------------------------------------------------- */

enum { GRACE_S_MAX = 3600 };

static int check_base (const nexus_tensor_t *base, nexus_error_t *error)
{
    if (check_parameters (base, error) < 0)
        return -1;
    return base->cuda
               ? nexus_error_set (error, NEXUS_INVALID,
                                  "base \"%s\": expected it in main memory, found it on a GPU",
                                  base->name)
               : 0;
}

static nexus_call_t *start_base (nexus_tensor_t *base, uint64_t timeline,
                                 const contributor_merge_t *merge, nexus_error_t *error)
{
    if (check_base (base, error) < 0)
        return NULL;
    nexus_call_t *self = make_call (base, OPERATION_UPDATE, 0, base->data, base->data);
    self->call.terms.timeline = timeline;
    self->call.reads = true;
    self->call.merge = *merge;
    self->call.priority = -1; /* other ranks wait for merges, but not for this */
    return start (self);
}

nexus_call_t *nexus_start_base (nexus_tensor_t *base, uint64_t timeline, int create,
                                nexus_error_t *error)
{
    return start_base (base, timeline,
                       &(contributor_merge_t){.has_base = true, .only_reads = !create}, error);
}

nexus_call_t *nexus_start_base_known (nexus_tensor_t *base, uint64_t timeline, int create,
                                      const uint8_t *known, nexus_error_t *error)
{
    _Static_assert (NEXUS_BASE_BLOCK == (int)CONTRIBUTOR_BLOCK, "one size");
    if (!known) {
        nexus_error_set (error, NEXUS_INVALID, "known: expected a byte for each block, not NULL");
        return NULL;
    }
    const contributor_merge_t merge = {.has_base = true,
                                       .only_reads = !create || timeline,
                                       .known = known,
                                       .offers = create,
                                       .wants_int2 = true};
    return start_base (base, timeline, &merge, error);
}

nexus_call_t *nexus_start_base_at (nexus_tensor_t *base, uint64_t version, nexus_error_t *error)
{
    if (version == UINT64_MAX) {
        nexus_error_set (error, NEXUS_INVALID, "version: expected a number below 2^64 - 1");
        return NULL;
    }
    contributor_merge_t merge = {.has_base = true, .only_reads = true, .version = version + 1};
    return start_base (base, 0, &merge, error);
}

/*  Returns what a merge should have and lacks, or NULL. */
static const char *find_merge_fault (const nexus_tensor_t *base, const float *sent,
                                     const nexus_merge_t *merge)
{
    uintptr_t first = (uintptr_t)base->data, other = (uintptr_t)sent;
    if (!sent || !merge || (merge->expected_count && !merge->expected))
        return "pointers that are not NULL";
    if ((first < other ? other - first : first - other) < base->count * sizeof (*sent))
        return "sent in other memory than the base";
    if (!isfinite (merge->learning_rate) || !isfinite (merge->momentum))
        return "a finite learning rate and momentum";
    if (merge->weight != 0 && !(merge->weight >= 1e-20 && merge->weight <= 1e20))
        return "a weight of 0, or from 1e-20 to 1e20";
    if ((unsigned)merge->codec > NEXUS_AS_INT2)
        return "one of the codecs";
    if (!(merge->grace_s >= 0 && merge->grace_s <= GRACE_S_MAX))
        return "a grace from 0 to 3600 s";
    if (merge->timeline && !merge->round)
        return "a round from 1";
    for (size_t i = 0; i < merge->expected_count; i++)
        if (merge->expected[i] < 0 || merge->expected[i] >= nexus_world_size (base->group))
            return "only ranks of the job in the list of those that the round waits for";
    return NULL;
}

nexus_call_t *nexus_start_merge (nexus_tensor_t *base, float *sent, const nexus_merge_t *merge,
                                 nexus_error_t *error)
{
    if (check_base (base, error) < 0)
        return NULL;
    const char *fault = find_merge_fault (base, sent, merge);
    if (fault) {
        nexus_error_set (error, NEXUS_INVALID, "merge of \"%s\": expected %s", base->name, fault);
        return NULL;
    }
    nexus_call_t *self = make_call (base, OPERATION_UPDATE, 0, NULL, base->data);
    size_t size = ((size_t)nexus_world_size (base->group) + 7) / 8;
    self->expected = memory_new (size);
    for (size_t i = 0; i < merge->expected_count; i++)
        self->expected[merge->expected[i] / 8] |= (uint8_t)(1 << merge->expected[i] % 8);
    self->call.terms.reduction = REDUCTION_MEAN;
    self->call.terms.codec = merge->codec == NEXUS_AS_INT2 ? CODEC_AUTO : (int)merge->codec;
    self->call.terms.timeline = merge->timeline;
    self->call.terms.update = (update_terms_t){.optimizer = OPTIMIZER_OUTER,
                                               .learning_rate = (double)merge->learning_rate,
                                               .momentum = (double)merge->momentum};
    self->call.weight = merge->weight;
    self->call.merge = (contributor_merge_t){.has_base = true,
                                             .sent = sent,
                                             .round = merge->round,
                                             .grace_us = (uint64_t)(merge->grace_s * 1e6),
                                             .expected = {self->expected, size},
                                             .wants_int2 = merge->codec == NEXUS_AS_INT2};
    return start (self);
}

/*  ---- blocking functions on plain arrays ----------------------------------------------------- */

/*  Describes the array of a blocking function: a tensor with an empty name. */
static int describe (nexus_group_t *group, const void *data, const void *other, size_t count,
                     nexus_tensor_t *ret_tensor, nexus_error_t *error)
{
    if (group_check (group, error) < 0)
        return -1;
    if (count > TENSOR_COUNT_MAX)
        return nexus_error_set (error, NEXUS_INVALID, "count is %zu: expected at most 2^34", count);
    if (count && (!data || !other))
        return nexus_error_set (error, NEXUS_INVALID, "a buffer is NULL");
    *ret_tensor = (nexus_tensor_t){.group = group,
                                   .type = NEXUS_FLOAT32,
                                   .shape = {(int64_t)count},
                                   .dimensions = 1,
                                   .count = count};
    return 0;
}

/*  Starts a call and waits for its end. */
static int run (nexus_call_t *self, nexus_outcome_t *ret_outcome, nexus_error_t *error)
{
    start (self);
    return nexus_wait (&self, -1, ret_outcome, error);
}

int nexus_parameters (nexus_group_t *group, float *parameters, size_t count, uint64_t *ret_version,
                      nexus_error_t *error)
{
    nexus_tensor_t tensor;
    nexus_outcome_t outcome;
    if (describe (group, parameters, parameters, count, &tensor, error) < 0)
        return -1;
    nexus_call_t *call = make_call (&tensor, OPERATION_UPDATE, 0, parameters, parameters);
    call->call.reads = true;
    if (run (call, &outcome, error) < 0)
        return -1;
    if (ret_version)
        *ret_version = outcome.version;
    return 0;
}

int nexus_push_pull (nexus_group_t *group, const float *gradient, float *parameters, size_t count,
                     const nexus_update_t *update, nexus_error_t *error)
{
    nexus_tensor_t tensor;
    if (describe (group, gradient, parameters, count, &tensor, error) < 0)
        return -1;
    nexus_call_t *call = make_call (&tensor, OPERATION_UPDATE, 0, gradient, parameters);
    call->call.terms.reduction = REDUCTION_MEAN;
    if (set_update (call, update, error) < 0) {
        free (call);
        return -1;
    }
    return run (call, NULL, error);
}

int nexus_all_reduce (nexus_group_t *group, uint64_t step, nexus_reduction_t reduction, float *data,
                      size_t count, nexus_error_t *error)
{
    nexus_tensor_t tensor;
    if ((unsigned)reduction > NEXUS_MIN)
        return nexus_error_set (error, NEXUS_INVALID,
                                "reduction: %d is not one of NEXUS_SUM, NEXUS_MEAN, NEXUS_MAX, "
                                "NEXUS_OR, NEXUS_MIN",
                                (int)reduction);
    if (describe (group, data, data, count, &tensor, error) < 0)
        return -1;
    nexus_call_t *call = make_call (&tensor, OPERATION_ALL_REDUCE, step, data, data);
    call->call.terms.reduction = (int)reduction;
    return run (call, NULL, error);
}

int nexus_broadcast (nexus_group_t *group, uint64_t step, int root, float *data, size_t count,
                     nexus_error_t *error)
{
    nexus_tensor_t tensor;
    if (root < 0)
        return nexus_error_set (error, NEXUS_INVALID, "root: %d is not a rank", root);
    if (describe (group, data, data, count, &tensor, error) < 0)
        return -1;
    nexus_call_t *call = make_call (&tensor, OPERATION_BROADCAST, step, data, data);
    call->call.terms.root = (uint64_t)root;
    return run (call, NULL, error);
}

int nexus_barrier (nexus_group_t *group, uint64_t step, nexus_error_t *error)
{
    nexus_tensor_t tensor;
    if (step == UINT64_MAX)
        return nexus_error_set (error, NEXUS_INVALID, "step: expected a number below 2^64 - 1");
    if (describe (group, NULL, NULL, 0, &tensor, error) < 0)
        return -1;
    return run (make_call (&tensor, OPERATION_BARRIER, step, NULL, NULL), NULL, error);
}
