/*  nexus.h - the public C API of Nexus

    It has three parts: training, for programs that run as ranks of a job; plugins, for programs
    that add endpoints to the API of a cluster; and embedding, for programs that run a master or a
    worker themselves.

    TRAINING

    A Nexus job starts one process for each rank. The process joins the job's group and exchanges
    arrays with the other ranks: push_pull (gradients against parameters), all_reduce, broadcast,
    barrier. The arrays go through aggregators, which hold the parameters. A rank can also report
    metrics and save checkpoints. nexus_comm.h has the collectives of MPI and messages, between any
    subset of the ranks.

    There are two ways to exchange arrays. Functions such as nexus_push_pull take arrays of float32,
    and return when the exchange is complete. Functions such as nexus_start_update take tensors of
    any type, and return at once: the program continues, and calls nexus_wait later.

        nexus_error_t error;
        nexus_group_t *group = nexus_join (&error);
        if (!group)
            return fprintf (stderr, "%s\n", error.text), 1;
        uint64_t version;
        if (nexus_parameters (group, parameters, count, &version, &error))
            ...                        // at first those of rank 0, later those of the group
        for (uint64_t step = version; step < steps; step++) {
            compute_gradient (step, parameters, gradient);
            if (nexus_push_pull (group, gradient, parameters, count, NULL, &error))
                ...
        }
        nexus_leave (&group);

    Failures. Ranks, aggregators, workers and masters may fail at any time. Calls of the other ranks
    wait until the group is complete again, and then continue (docs/use/failures.md has the limits).
    No gradient is counted twice. Nexus restarts the failed rank. It joins again, and
    nexus_parameters returns the parameters and their version, which is the number of completed
    push_pulls. Derive all progress (epoch, position in the data) from the version, and give every
    other collective a step number: a restarted rank repeats the call with the same number and gets
    the same result.

    Determinism. Contributions are summed in a fixed order, not in the order of arrival. The same
    inputs give the same bits, also after a failure, if the job has aggregation.codec: none and no
    quorum. If ranks move to other workers or NCCL adds their tensors, it also needs
    aggregation.exact.

    Memory. The caller owns all buffers. Nexus reads and writes them only during a call. It
    also reads lent tensors and bases between calls.

    Threads. Any thread may use the group, several at the same time. But two threads must not
    exchange the same tensor at the same time; all plain arrays of one function count as the same
    tensor. Call nexus_leave when no other thread uses the group. A process has at most one group.

    Forks. The parent may fork children (for example data loaders) at any time. A forked child can
    read the group's rank, world size, attempt, epoch and job. All other functions fail in it with
    NEXUS_INVALID, nexus_join too, and nexus_leave only sets its pointer to NULL.

    Time limits. Two environment variables have seconds from 1 to 43200, default 300:
    NEXUS_JOIN_TIMEOUT    how long nexus_join waits for the group to become complete
    NEXUS_TIMEOUT         how long a call waits without any progress
    The defaults stand still while the job waits for a lost worker, a path or a master. A limit that
    is set always applies, except while an elastic job has too few ranks for an update.

    Elastic jobs (gang.elastic). Ranks come and go, so nexus_join and nexus_leave wait for no other
    rank. An update needs gang.min ranks, and a merge none. Collectives and communicators fail with
    NEXUS_INVALID.

    PLUGINS

        nexus_plugin_t *plugin = nexus_plugin_new ("plugin.key", &error);
        nexus_request_t *request;
        if (!plugin || nexus_plugin_start (plugin, openapi, &error))
            ...
        while ((request = nexus_plugin_receive (plugin, -1, &error)))
            nexus_plugin_answer (plugin, &request, &(nexus_response_t){.status = 204}, NULL);
        nexus_plugin_destroy (&plugin);

    EMBEDDING

    nexus_master and nexus_worker are CZMQ actors:

        nexus_node_t node = {.config = "m1.yaml"};
        zactor_t *master = zactor_new (nexus_master, &node);

    ERRORS

    A function that can fail returns -1 or NULL and fills the nexus_error_t, which may be NULL: a
    code, and a text that says what failed and what to do. Other outputs do not change. After
    NEXUS_UNAVAILABLE and NEXUS_DEADLINE the same call may succeed later; after other codes it will
    not.

    RELEASES

    A compiled program works with the next release of libnexus.so.0, unless the changelog says otherwise.
    So structs keep their size and layout, and enums keep their values.
*/
#ifndef NEXUS_H
#define NEXUS_H

#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

#include "nexus_error.h"
#include "nexus_plugin.h"

/*  Returns the version of this library, for example "0.2.0". Static. */
NEXUS_EXPORT const char *nexus_version_text (void);

/*  ---- the group ------------------------------------------------------------------------- */

typedef struct nexus_group nexus_group_t;

/*  Joins the group of the job that started this process. Blocks until all ranks and aggregators are
    there, within the time limit above. Returns NULL on failure, with NEXUS_NOT_FOUND if no
    Nexus job started the process (NEXUS_TASK_FILE is not set). Release the group with
    nexus_leave. Only one process of a rank can be in the group at a time; in a job with the field
    processes, only process 0. */
NEXUS_EXPORT nexus_group_t *nexus_join (nexus_error_t *error);

/*  Delivers what was sent, closes the connections, frees the group and sets *group_p to NULL.
    Accepts NULL. */
NEXUS_EXPORT void nexus_leave (nexus_group_t **group_p);

/*  Returns the rank of this process, from 0 to the world size - 1. It stays the same after a
    restart. */
NEXUS_EXPORT int nexus_rank (const nexus_group_t *group);
/*  Returns the number of ranks in the job. */
NEXUS_EXPORT int nexus_world_size (const nexus_group_t *group);
/*  Returns how many times this rank was started before: 0 at first. */
NEXUS_EXPORT int nexus_attempt (const nexus_group_t *group);
/*  Returns the membership epoch. It grows when a rank or an aggregator is replaced. */
NEXUS_EXPORT uint64_t nexus_epoch (const nexus_group_t *group);
/*  Returns how many ranks complete an update of the parameters: aggregation.quorum, or all. */
NEXUS_EXPORT int nexus_quorum (const nexus_group_t *group);
/*  Returns gang.min of an elastic job, or 0 if the job is not elastic. The world size of an elastic
    job is gang.max. */
NEXUS_EXPORT int nexus_min_ranks (const nexus_group_t *group);
/*  Returns the oldest release of the cluster's workers when the job began: 5 for 0.5.0. It is 4 for earlier
    ones, and in a job without aggregators. */
NEXUS_EXPORT int nexus_oldest_release (const nexus_group_t *group);
/*  Returns the bytes a second that this worker can send to others, or 0 if tensors have not waited for the
    network. In an elastic job it is the usual rate of the ranks, if that is known. */
NEXUS_EXPORT uint64_t nexus_link_rate (const nexus_group_t *group);
/*  Returns the share of the parameters whose aggregators serve on the worker of this rank, from 0 to 1. */
NEXUS_EXPORT double nexus_served_share (const nexus_group_t *group);
/*  Returns the id of the job. The text belongs to the group. */
NEXUS_EXPORT const char *nexus_job (const nexus_group_t *group);

/*  ---- tensors and calls ----------------------------------------------------------------- */

/*  A tensor is an array with a name. A call exchanges it with the other ranks, in the background:

        size_t shape[] = {784, 512};
        nexus_tensor_t *weight = nexus_tensor_new (group, "fc1.weight", NEXUS_FLOAT32, shape, 2,
                                                   NULL, &error);
        float *gradient = nexus_tensor_data (weight);
        for (uint64_t step = 1; step <= steps; step++) {
            ...                                          // the backward pass has computed gradient
            nexus_call_t *call = nexus_start_all_reduce (weight, step, NULL, &error);
            ...                                          // continues with the layer before
            if (nexus_wait (&call, -1, NULL, &error))    // gradient is the mean of all ranks'
                ...
        }

    Many calls can be open at once, and any thread may start them and wait for them. Ranks may start
    them in different orders. A tensor's buffer belongs to its call from the start to the end. */

typedef enum {
    NEXUS_FLOAT32, /* sums of the 16-bit types are computed in float32, too */
    NEXUS_FLOAT64,
    NEXUS_FLOAT16,
    NEXUS_BFLOAT16,
    NEXUS_INT32,
    NEXUS_INT64,
    NEXUS_INT8, /* this one and the following: only for communicators */
    NEXUS_UINT8,
    NEXUS_INT16,
    NEXUS_BOOL /* one byte, 0 or 1 */
} nexus_type_t;

/*  NEXUS_OR joins the bits, so data of any type can be gathered: each rank fills its own part of
    the buffer and leaves zeros in the others. */
typedef enum {
    NEXUS_SUM,
    NEXUS_MEAN,
    NEXUS_MAX,
    NEXUS_OR,
    NEXUS_MIN,
    NEXUS_PRODUCT, /* this one and the following: only for communicators */
    NEXUS_AND,
    NEXUS_XOR
} nexus_reduction_t;

/*  How values are encoded on a connection to another worker. All but NEXUS_RAW lose precision. What
    a rank's values lose is added to its next ones (error feedback). */
typedef enum {
    NEXUS_AUTO, /* as the job file says; by default raw, unless the link is too slow for that */
    NEXUS_RAW,
    NEXUS_AS_BFLOAT16,
    NEXUS_AS_FLOAT16,
    NEXUS_AS_INT8,
    NEXUS_AS_INT4,
    NEXUS_AS_TOP_K, /* the 1 % of the values that are the largest */
    /*  A merge sends 2 bits, and so has its result if all ranks say so; but if the job file names another codec,
        that one counts. All other calls use NEXUS_AS_INT4. */
    NEXUS_AS_INT2
} nexus_codec_t;

/*  Returns aggregation.codec of the job: NEXUS_AUTO if it names none. */
NEXUS_EXPORT nexus_codec_t nexus_job_codec (const nexus_group_t *group);

/*  Tells the masters the size of the model, so that they plan the memory of the job's aggregators. Call
    it once, before the first exchange. merges is 1 for a training with nexus_start_merge, and 0 for one
    that adds its gradients with all_reduce.

    Blocks until the aggregators fit. Fails with NEXUS_CANCELLED if the rank must stop instead: the job
    starts again with other aggregators, or the cluster cannot hold it. It does not wait for that with a
    small model. Of several models, the largest one counts. */
NEXUS_EXPORT int nexus_announce_model (nexus_group_t *group, uint64_t parameters, int merges,
                                       nexus_error_t *error);

/*  Tells the masters not to move the aggregators of a fixed job to better workers. A rank does not encode
    what stays on its worker, so a move would change the bits of a result. Call it before the first exchange
    if the program names a codec, and two runs must give the same bits. */
NEXUS_EXPORT int nexus_pin_aggregators (nexus_group_t *group, nexus_error_t *error);

/*  Returns nexus_link_rate, or else the tested uplink of this site if tensors leave it. If neither is
    known and aggregators are far, it first sends them at most so many bytes, which takes about 2 s. */
NEXUS_EXPORT uint64_t nexus_measure_link (nexus_group_t *group, uint64_t bytes);

typedef struct nexus_tensor nexus_tensor_t;
typedef struct nexus_call nexus_call_t;

/*  Registers a tensor. Does not block.

    name         1 to 100 characters, the same on all ranks
    shape        dimensions numbers (at most 8), equal on all ranks; together at most 2^34 elements
    data         the caller's buffer; or NULL: Nexus allocates one. The aggregators of this machine
                 read such a buffer without a copy, so it is faster.

    Release it with nexus_tensor_destroy. */
NEXUS_EXPORT nexus_tensor_t *nexus_tensor_new (nexus_group_t *group, const char *name,
                                               nexus_type_t type, const size_t *shape,
                                               size_t dimensions, void *data, nexus_error_t *error);
/*  Registers a tensor in the memory of an NVIDIA GPU.

    data         GPU memory: from cudaMalloc or cudaMallocManaged, or of a tensor of PyTorch, for example
    stream       the cudaStream_t that computes the tensor; NULL: the default stream. Calls wait for the
                 work that it has when they start, and the program continues at once. When nexus_wait
                 has returned, all streams can use the result.

    Values are encoded and decoded on the GPU, so few bytes cross the bus. Fails with NEXUS_UNAVAILABLE if
    this machine lacks something, or if the GPU is too old; the text says what. */
NEXUS_EXPORT nexus_tensor_t *nexus_tensor_new_on_gpu (nexus_group_t *group, const char *name,
                                                      nexus_type_t type, const size_t *shape,
                                                      size_t dimensions, void *data, void *stream,
                                                      nexus_error_t *error);
/*  Copies size bytes between main memory and an NVIDIA GPU, after the work that stream has now, and waits
    for that. For bindings of languages that cannot call CUDA. Fails like nexus_tensor_new_on_gpu. */
NEXUS_EXPORT int nexus_gpu_copy (void *to, const void *from, size_t size, void *stream,
                                 nexus_error_t *error);
/*  Returns the tensor's buffer. */
NEXUS_EXPORT void *nexus_tensor_data (const nexus_tensor_t *tensor);
/*  Releases a tensor without open calls, and the buffer that Nexus has allocated. Sets *tensor_p to
    NULL; accepts NULL. */
NEXUS_EXPORT void nexus_tensor_destroy (nexus_tensor_t **tensor_p);

/*  Options of a call: equal on all ranks, except for weight and priority. NULL: the mean of all
    ranks, with equal weights. */
typedef struct {
    nexus_reduction_t reduction; /* of an all-reduce */
    double weight;               /* of this rank in a mean; 0: 1 */
    int priority;                /* calls with a higher one go first */
    nexus_codec_t codec;
} nexus_options_t;

/*  Starts to replace the tensor of each rank by the reduction of all ranks' tensors. step names the
    call together with the tensor's name: use growing numbers, the same on all ranks. A rank that
    restarts repeats its last step and gets the same result. options NULL: the mean. */
NEXUS_EXPORT nexus_call_t *nexus_start_all_reduce (nexus_tensor_t *tensor, uint64_t step,
                                                   const nexus_options_t *options,
                                                   nexus_error_t *error);

/*  Starts to copy the tensor of rank root to all ranks. */
NEXUS_EXPORT nexus_call_t *nexus_start_broadcast (nexus_tensor_t *tensor, uint64_t step, int root,
                                                  nexus_error_t *error);

/*  Saves memory. If an aggregator is lost, a rank may have to hand a result to the others. So Nexus
    keeps copies of the last two results of each name. After nexus_lend, it keeps the result of an
    all-reduce or a broadcast in the tensor instead, if that is in main memory and begins at data.

    Do not change or free the tensor until nexus_reclaim has returned. Call that when all ranks have
    the result: after another call that each rank starts only when it has waited for this one. */
NEXUS_EXPORT int nexus_lend (nexus_group_t *group, const void *data, nexus_error_t *error);
NEXUS_EXPORT int nexus_reclaim (nexus_group_t *group, const void *data, nexus_error_t *error);

typedef enum {
    NEXUS_SGD,      /* with momentum; as torch.optim.SGD */
    NEXUS_NESTEROV, /* the same with Nesterov momentum: the outer step of DiLoCo */
    NEXUS_ADAM,     /* momentum is beta1 */
    NEXUS_ADAMW
} nexus_optimizer_t;

/*  What the aggregators do with the mean gradient. The formulas are those of PyTorch. For SGD with
    momentum m (Sutskever et al. 2013):
        m = momentum * m + g + weight_decay * p
        p = p - learning_rate * m */
typedef struct {
    float learning_rate;
    float momentum;
    float weight_decay;
    nexus_optimizer_t optimizer;
    float beta2;   /* of Adam; 0: 0.999 */
    float epsilon; /* of Adam; 0: 1e-8 */
} nexus_update_t;

/*  Starts to give all ranks the same parameters. Do this once for each tensor of parameters, before
    its first update. At the first start of the group, all ranks get those of rank 0. Later, they
    get those that the aggregators hold. The outcome has their version: the number of updates. */
NEXUS_EXPORT nexus_call_t *nexus_start_parameters (nexus_tensor_t *parameters,
                                                   nexus_error_t *error);

/*  Starts one step of training: sends this rank's gradient, and replaces the parameters by the
    updated ones. gradient has the type and shape of parameters, which are float32. Between the
    calls, do not change the parameters. options NULL, codec and weight apply; the mean is used
    always. update NULL: as the job file says. */
NEXUS_EXPORT nexus_call_t *nexus_start_update (nexus_tensor_t *gradient, nexus_tensor_t *parameters,
                                               const nexus_update_t *update,
                                               const nexus_options_t *options,
                                               nexus_error_t *error);

/*  What has become of a call. */
typedef struct {
    uint64_t version; /* of the parameters */
    int late;         /* 1: the round was complete without this rank (aggregation.quorum). Its
                         contribution goes into the next one. */
} nexus_outcome_t;

/*  Waits for the end of a call, at most timeout_ms (-1: as long as NEXUS_TIMEOUT permits). Then
    returns 0, frees the call and sets *call_p to NULL. ret_outcome may be NULL. If the call has
    failed, does the same and returns -1. If it is still open after timeout_ms, returns -1 with
    NEXUS_DEADLINE and changes nothing: wait again.

    After a failed call, its tensor may contain parts of the result. */
NEXUS_EXPORT int nexus_wait (nexus_call_t **call_p, int64_t timeout_ms,
                             nexus_outcome_t *ret_outcome, nexus_error_t *error);
/*  Returns 1 if the call has ended, so that nexus_wait returns at once. */
NEXUS_EXPORT int nexus_call_ended (const nexus_call_t *call);
/*  Returns a descriptor for poll () and epoll. It is readable after a call has ended: read 8 bytes
    from it, then look for calls that have ended. It belongs to the group. */
NEXUS_EXPORT int nexus_fd (const nexus_group_t *group);

/*  ---- merging models -------------------------------------------------------------------- */

/*  Ranks train alone for some steps, and merge their models in the background (DiLoCo). The *base*
    is a tensor of float32 in main memory with the last common parameters. A large model has several.

        call = nexus_start_base (base, 0, 1, &error);        // once; wait, then model = base
        ...                                                  // train, then sent = model
        call = nexus_start_merge (base, sent, &merge, &error);
        ...                                                  // train on
        nexus_wait_merge (&call, -1, &merged, &error);       // then model += base - sent

    Nexus keeps no other copy of the parameters. It gives the base to an aggregator that has lost
    them, also between calls. So do not change or free the base's buffer until nexus_reclaim has
    returned for it, or nexus_leave. Read it only between calls. A base has one open call at most.

    In an elastic job, timeline is the coordinator's (nexus_elastic.h): at least 1, and higher after each
    restore from a checkpoint. A call with a lower one than the aggregators have fails with
    NEXUS_CONFLICT. Otherwise timeline is 0. */

/*  Starts to read the parameters of this name into a tensor, which becomes their base. The outcome has
    their version. If the aggregators have none and create is 1, they take those of rank 0; in an
    elastic job those of the caller. If create is 0, the call fails with NEXUS_NOT_FOUND unless a rank
    offers them within 5 s. In an elastic job each chunk has a version, and the outcome the lowest. */
NEXUS_EXPORT nexus_call_t *nexus_start_base (nexus_tensor_t *base, uint64_t timeline, int create,
                                             nexus_error_t *error);
/*  Does the same for a rank that has the first parameters already, or some of them, for example from a
    pretrained model. These do not travel to this rank. known has a byte for each NEXUS_BASE_BLOCK elements,
    and stays valid until the call ends. The byte is not 0 if the tensor has the first parameters there.

    With create 1, each aggregator takes a block from the nearest rank that knows it, so ranks must not claim
    different values. In a job that is not elastic, all ranks must call this. The second copy may get the
    parameters only later: keep the base until all ranks have read it. */
#define NEXUS_BASE_BLOCK 65536
NEXUS_EXPORT nexus_call_t *nexus_start_base_known (nexus_tensor_t *base, uint64_t timeline,
                                                   int create, const uint8_t *known,
                                                   nexus_error_t *error);
/*  Reads one version, in a job that is not elastic. So a rank that has restarted can
    repeat its last merge, which counts once. The aggregators keep two versions; the call fails with
    NEXUS_NOT_FOUND for others. */
NEXUS_EXPORT nexus_call_t *nexus_start_base_at (nexus_tensor_t *base, uint64_t version,
                                                nexus_error_t *error);

typedef struct {
    float learning_rate; /* of Nesterov's method. 1 with momentum 0: the mean of the models */
    float momentum;
    double weight; /* of this rank in the mean; 0: it only gets the result */
    nexus_codec_t codec;
    /*  Only in an elastic job. The round ends when the expected ranks have delivered, or grace_s
        seconds (at most 3600) after the first one. */
    uint64_t timeline;
    uint64_t round; /* grows from merge to merge; the same on the ranks that merge together */
    double grace_s;
    const int *expected;
    size_t expected_count;
} nexus_merge_t;

/*  Starts to send base - sent. The aggregators update the parameters with the mean of all ranks'
    differences, and the result replaces the base. sent has as many elements as the base, and belongs
    to the call. If the difference is encoded, sent changes by the error of that, which so stays in the
    model for the next merge. learning_rate and momentum are equal on all ranks. So is codec, unless
    the job is elastic.

    If sent contains NaN or infinity, the call fails with NEXUS_INVALID and changes nothing. After
    other failures, start the base again. */
NEXUS_EXPORT nexus_call_t *nexus_start_merge (nexus_tensor_t *base, float *sent,
                                              const nexus_merge_t *merge, nexus_error_t *error);

typedef struct {
    uint64_t version; /* of the base */
    int late;         /* 1: a part of the difference counts only in the next round */
    int rejected;     /* 1: a part does not count, because the base was over 4 versions old */
} nexus_merged_t;

/*  As nexus_wait, with the outcome of a merge. */
NEXUS_EXPORT int nexus_wait_merge (nexus_call_t **call_p, int64_t timeout_ms,
                                   nexus_merged_t *ret_merged, nexus_error_t *error);

/*  ---- the same for plain arrays of float32, blocking ---------------------------------------- */

/*  Gives all ranks the same parameters. Call it once on every rank, before the first push_pull.

    parameters   count floats, read and written. At the first start of the group, all ranks get
                 those of rank 0. Later, they get those that the aggregators hold.
    count        equal on all ranks, at most 2^34; NEXUS_INVALID otherwise
    ret_version  gets the number of push_pulls that these parameters include: 0 at first. May be
                 NULL. */
NEXUS_EXPORT int nexus_parameters (nexus_group_t *group, float *parameters, size_t count,
                                   uint64_t *ret_version, nexus_error_t *error);

/*  Does one synchronous training step: sends this rank's gradient, waits for those of all ranks,
    and returns the updated parameters.

    gradient    count floats, only read. Do not change them before the call returns.
    parameters  count floats, only written. May be the buffer of the gradient.
    count       as in nexus_parameters
    update      equal on all ranks, finite numbers; NULL: as the job file says

    If an aggregator is lost, its second copy continues. If there is none, the ranks give the
    parameters to a new one, whose momentum starts at 0. */
NEXUS_EXPORT int nexus_push_pull (nexus_group_t *group, const float *gradient, float *parameters,
                                  size_t count, const nexus_update_t *update, nexus_error_t *error);

/*  ---- collectives with a step number ---------------------------------------------------- */

/*  step names a call. All ranks pass the same number, use it once, and use growing numbers. Each of
    the three functions has numbers of its own. The results of the last 2 steps are kept for a rank
    that restarts; of small buffers, those of the last 8. */

/*  Reduces the buffers of all ranks element by element. Each rank's data (count floats, count equal
    on all ranks) is replaced by the result. */
NEXUS_EXPORT int nexus_all_reduce (nexus_group_t *group, uint64_t step, nexus_reduction_t reduction,
                                   float *data, size_t count, nexus_error_t *error);

/*  Copies the buffer of rank root to all ranks. data has count floats, count is equal on all
    ranks. */
NEXUS_EXPORT int nexus_broadcast (nexus_group_t *group, uint64_t step, int root, float *data,
                                  size_t count, nexus_error_t *error);

/*  Blocks until every rank has called it with this step. */
NEXUS_EXPORT int nexus_barrier (nexus_group_t *group, uint64_t step, nexus_error_t *error);

/*  ---- metrics, checkpoints, stopping ---------------------------------------------------- */

/*  Reports a measured value of this rank, for example "train/loss". `nexus job metrics` and the
    dashboard show it. name is one line of UTF-8 text, 1 to 63 bytes. A value that is not finite is
    left out, and the log warns once. Does not block. If a name is reported more than once a second,
    some values may be dropped, but never the newest. */
NEXUS_EXPORT int nexus_report (nexus_group_t *group, const char *name, uint64_t step, double value,
                               nexus_error_t *error);

/*  Counts further steps of this rank. Then `nexus job show` says whether further machines help. done
    and total say how far the whole training is, in any unit; total is 0 if the length is not known.
    Does not block. */
NEXUS_EXPORT void nexus_count_steps (nexus_group_t *group, uint64_t steps, uint64_t done,
                                     uint64_t total);

/*  Says in which epoch the training is, and how many steps it has made. Both count from 1; 0: not
    known. `nexus job show` prints them while the length is not known. Does not block. */
NEXUS_EXPORT void nexus_note_position (nexus_group_t *group, uint64_t epoch, uint64_t step);

/*  Says how far the training is, in the unit of its models' progress. common: the model of the last
    exchange has at least this progress; 0: not known. Then Nexus warns of a model that is further
    behind. Does not block. */
NEXUS_EXPORT void nexus_note_progress (nexus_group_t *group, uint64_t progress, uint64_t common);

/*  Says which share of this rank's recent steps reaches the common model, from 0 to 1. At first it is
    1. With an uplink of needed_rate bytes a second, all of them would; 0: they do, or it is not known.
    `nexus job show` counts only that share. Does not block. */
NEXUS_EXPORT void nexus_note_merged (nexus_group_t *group, double share, uint64_t needed_rate);

/*  Says how many times sooner than one machine the job will probably be done on its slow links; 0
    withdraws the estimate. While it is below 1, `nexus job show` warns. Does not block. */
NEXUS_EXPORT void nexus_note_speed_up (nexus_group_t *group, double speed_up);

/*  Waits for at most a second until the worker has all values and counts of this rank. Call it
    before the process ends without nexus_leave. */
NEXUS_EXPORT void nexus_deliver_reports (nexus_group_t *group);

typedef enum {
    NEXUS_IN_STEPS,      /* it loads data and computes, as it would alone. This is so at first. */
    NEXUS_IN_EXCHANGE,   /* it works or waits for an exchange */
    NEXUS_BETWEEN_STEPS, /* it does other things, such as a test of the model */
    NEXUS_SKIPPING       /* it passes through a step that another rank computes */
} nexus_activity_t;

/*  Says what the thread that counts the steps does from now on. Only that thread calls it. Does not
    block. */
NEXUS_EXPORT void nexus_set_activity (nexus_group_t *group, nexus_activity_t activity);

/*  Writes a checkpoint of this rank, size bytes, into its checkpoint directory. It is on
    disk, with a checksum, when the call returns. Deletes old ones: the job file says how many are
    kept. */
NEXUS_EXPORT int nexus_checkpoint_save (nexus_group_t *group, uint64_t step, const void *data,
                                        size_t size, nexus_error_t *error);

/*  Reads this rank's newest checkpoint that is intact: up to size bytes of it into data. *ret_size
    gets its whole size, so a call with size 0 finds out how much memory is needed. ret_step and
    ret_size may be NULL. Fails with NEXUS_NOT_FOUND if there is none. */
NEXUS_EXPORT int nexus_checkpoint_load (nexus_group_t *group, uint64_t *ret_step, void *data,
                                        size_t size, size_t *ret_size, nexus_error_t *error);

/*  Returns 1 if the job is being stopped: save what you need, call nexus_leave and exit. Otherwise
    returns 0. */
NEXUS_EXPORT int nexus_stopping (const nexus_group_t *group);

/*  Counts the bytes sent to and received from aggregators and other ranks since nexus_join. Both
    outputs may be NULL. */
NEXUS_EXPORT void nexus_traffic (const nexus_group_t *group, uint64_t *ret_pushed,
                                 uint64_t *ret_pulled);

/*  ---- plugins ---------------------------------------------------------------------------- */

/*  Serves endpoints behind every master of a cluster (docs/api/plugins.md). Any thread may receive and
    answer requests, several at the same time. */
typedef struct nexus_plugin nexus_plugin_t;

/*  Reads the file that `nexus plugin add` has written. Release the plugin with
    nexus_plugin_destroy. */
NEXUS_EXPORT nexus_plugin_t *nexus_plugin_new (const char *key_file, nexus_error_t *error);

/*  Returns the name of the plugin. The text belongs to the plugin. */
NEXUS_EXPORT const char *nexus_plugin_name (const nexus_plugin_t *plugin);

/*  Connects to the masters, in the background. openapi is an OpenAPI document (JSON, at most 256
    KiB) that describes the endpoints. Their paths begin with /api/v1/custom/. An operation may have
    the member "x-nexus-role": the role that callers need. Call it once. */
NEXUS_EXPORT int nexus_plugin_start (nexus_plugin_t *plugin, const char *openapi,
                                     nexus_error_t *error);

/*  Waits for the next request, at most timeout_ms (-1: forever). Answer it with
    nexus_plugin_answer within 30 s. Returns NULL with NEXUS_DEADLINE if there is none in time.
    After any other error there are no more requests: for example, a master has refused the
    endpoints, or another process uses the key. */
NEXUS_EXPORT nexus_request_t *nexus_plugin_receive (nexus_plugin_t *plugin, int64_t timeout_ms,
                                                    nexus_error_t *error);

/*  Answers a request, frees it, and sets *request_p to NULL. Copies the response, but does not call
    its release function. Returns -1 if the response is not valid; then the client gets the status
    502. */
NEXUS_EXPORT int nexus_plugin_answer (nexus_plugin_t *plugin, nexus_request_t **request_p,
                                      const nexus_response_t *response, nexus_error_t *error);

/*  Asks the masters to send no more requests. nexus_plugin_receive returns those that they have sent,
    and then fails with NEXUS_CANCELLED, after two seconds at most. So a plugin can stop without an
    error for its callers. Does not block. */
NEXUS_EXPORT void nexus_plugin_stop (nexus_plugin_t *plugin);

/*  Disconnects, frees the plugin, and sets *plugin_p to NULL. Accepts NULL. All requests must be
    answered, and no other thread may use the plugin. */
NEXUS_EXPORT void nexus_plugin_destroy (nexus_plugin_t **plugin_p);

/*  ---- embedding ------------------------------------------------------------------------- */

/*  Arguments of the actors below. They are read during zactor_new only.

    alone: if this process starts no children of its own, a worker in it can become a child
    subreaper (prctl), and so finds processes that tasks try to hide from it. */
typedef struct {
    const char *config; /* path of a YAML file (docs/reference.md: master_config, worker_config) */
    const char *text;   /* or the text of such a file; then config is only its name in errors */
    int alone;          /* 1: this process starts no other children. See below. */
} nexus_node_t;

/*  Makes the key file of a node, or reads the existing one. hex gets the public key as 64
    hexadecimal digits, as other nodes' configurations need it; it may be NULL. */
NEXUS_EXPORT int nexus_key_file (const char *path, char hex[65], nexus_error_t *error);

/*  Makes the file of a cluster's root key, or checks the existing one. Each master needs a copy of
    the same file. */
NEXUS_EXPORT int nexus_root_file (const char *path, nexus_error_t *error);

struct _zsock_t;

/*  CZMQ actors that run a master and a worker. zactor_new returns when the node runs or has failed
    to start.

    Send a command as one message of strings. The reply is "OK" and a result, or "ERROR" and the
    reason. If the node failed to start or has ended, every command gets that reason.

        "STARTED"                     "0 " if the node runs; else "ERROR", and the nexus_code_t, a
                                      blank and the reason
        "STATUS"                      JSON
    To a master:
        "TOKEN", site, uses           a join token for workers; it expires after an hour
        "SUBMIT", text of a job file  the job's id
        "WAIT", job id, milliseconds  the phase in which the job ended, for example "succeeded"
        "LOGS", job id, rank          the output of that rank
    To a worker:
        "STOP"                        ""

    "STOP" asks the worker's tasks to stop, each with the signal and the grace of its job. When the
    last one has ended, the node ends by itself. A second "STOP" kills them.

    A node that ends by itself sends one message: "DOWN", the reason, the nexus_code_t.

    zactor_destroy stops the node. It waits for the tasks of a worker in the same way as "STOP". */
NEXUS_EXPORT void nexus_master (struct _zsock_t *pipe, void *args);
NEXUS_EXPORT void nexus_worker (struct _zsock_t *pipe, void *args);

#ifdef __cplusplus
}
#endif

#include "nexus_comm.h"
#include "nexus_elastic.h"

#endif
