/*  plan - who sends what to whom in a call, and in which order it is added */
#include "actors/collective/plan.h"

#include "actors/collective/combine.h"

enum {
    PIECE_BYTES_MIN = 4 << 10,
    WINDOW_MIN = 4,
    SLICE_BYTES_MIN = 16 << 10,
    DIRECT_BYTES_MAX = 32 << 10, /* to all others together */
};

typedef struct {
    plan_t *plan;
    const layout_t *layout;
    const comm_arguments_t *arguments;
    size_t size;    /* of an element */
    size_t divisor; /* of a complete reduction */
    size_t others;  /* where all other ranks are in plan->targets; LAYOUT_NONE: not yet */
} planner_t;

/*  A part of the data that takes its own path, with two streams: one before and one after the member
    that it goes through. */
typedef struct {
    size_t index;
    size_t count;
    const char *input;
    char *output;
} slice_t;

#define STREAM_IN(slice)  (2 * (slice)->index)
#define STREAM_OUT(slice) (2 * (slice)->index + 1)

/*  ---- tasks ---------------------------------------------------------------------------------- */

/*  The functions below add sources and targets to the last task. */
static plan_task_t *add_task (planner_t *self, plan_task_t task)
{
    plan_t *plan = self->plan;
    task.first_source = plan->sources.count;
    task.first_target = plan->targets.count;
    task.divisor = task.divisor ? task.divisor : 1;
    *array_add (&plan->tasks) = task;
    return &plan->tasks.items[plan->tasks.count - 1];
}

static plan_task_t *last_task (const planner_t *self)
{
    return &self->plan->tasks.items[self->plan->tasks.count - 1];
}

static void add_source (planner_t *self, size_t member, plan_source_t source)
{
    source.rank = self->layout->ranks[member];
    *array_add (&self->plan->sources) = source;
    last_task (self)->source_count++;
}

static void add_target (planner_t *self, size_t member)
{
    *array_add (&self->plan->targets) = self->layout->ranks[member];
    last_task (self)->target_count++;
}

static void add_all_targets (planner_t *self)
{
    const layout_t *layout = self->layout;
    if (self->others == LAYOUT_NONE) {
        self->others = self->plan->targets.count;
        for (size_t i = 0; i + 1 < layout->count; i++)
            *array_add (&self->plan->targets) = layout->others[i];
    }
    last_task (self)->first_target = self->others;
    last_task (self)->target_count = layout->count - 1;
}

/*  Adds a task whose only source is the caller's memory. */
static plan_task_t *add_reader (planner_t *self, const void *input, size_t count, size_t stream)
{
    plan_task_t *task =
        add_task (self, (plan_task_t){.input = input, .count = count, .stream = stream});
    add_source (self, self->layout->self, (plan_source_t){0});
    return task;
}

/*  Adds a task that only writes a stream to the caller's memory. */
static void add_writer (planner_t *self, size_t member, size_t stream, void *output, size_t count)
{
    add_task (self, (plan_task_t){.output = output, .count = count});
    add_source (self, member, (plan_source_t){.stream = stream});
}

/*  Adds this member's part of a copy from one member to another or to itself. */
static void add_copy (planner_t *self, size_t from, const comm_buffer_t *input, size_t to,
                      const comm_buffer_t *output)
{
    const size_t member = self->layout->self;
    if (from != member && to == member) {
        add_writer (self, from, 0, output->data, output->count);
    } else if (from == member && to == member) {
        add_reader (self, input->data, input->count, 0)->output = output->data;
    } else if (from == member) {
        add_reader (self, input->data, input->count, 0);
        add_target (self, to);
    }
}

/*  ---- slices --------------------------------------------------------------------------------- */

/*  Returns into how many slices the data is cut, so that some hosts get equal shares. */
static size_t count_slices (const planner_t *self, size_t host_count)
{
    const layout_t *layout = self->layout;
    size_t slices = self->arguments->terms.count * self->size / SLICE_BYTES_MIN;
    size_t most = host_count * ((layout->count + layout->host_count - 1) / layout->host_count);
    if (slices > host_count)
        slices -= slices % host_count;
    return slices < 1 ? 1 : slices > most ? most : slices;
}

static slice_t cut_slice (const planner_t *self, size_t index, size_t slices)
{
    const comm_arguments_t *arguments = self->arguments;
    const size_t align = 64 / self->size, count = arguments->terms.count;
    size_t first = count / slices * index / align * align;
    size_t end = index + 1 == slices ? count : count / slices * (index + 1) / align * align;
    const char *input = arguments->input.data;
    char *output = arguments->output.data;
    return (slice_t){.index = index,
                     .count = end - first,
                     .input = input ? input + first * self->size : NULL,
                     .output = output ? output + first * self->size : NULL};
}

/*  Returns the member that a slice goes through. Slices go to the hosts in turn, except to one. */
static size_t find_owner (const layout_t *layout, size_t index, size_t except)
{
    size_t host_count = layout->host_count - (except != LAYOUT_NONE);
    size_t host = index % host_count;
    return layout_member_on (layout, host + (host >= except), index / host_count);
}

/*  ---- reductions ----------------------------------------------------------------------------- */

static void add_host_sources (planner_t *self, size_t host, const slice_t *slice)
{
    for (size_t i = 0; i < layout_count_on (self->layout, host); i++)
        add_source (self, layout_member_on (self->layout, host, i),
                    (plan_source_t){.stream = STREAM_IN (slice), .paced = true});
}

static bool is_host_wide (const planner_t *self, size_t host)
{
    return combine_is_wide (&self->arguments->terms) && layout_count_on (self->layout, host) > 1;
}

static void add_contribution (planner_t *self, const slice_t *slice, size_t to)
{
    add_reader (self, slice->input, slice->count, STREAM_IN (slice))->paced = true;
    add_target (self, to);
}

/*  Adds this member's part of reducing a slice at its owner, without the members of one host. Each other
    host first reduces it at one of its own members. Returns the owner's task, or NULL on other
    members. */
static plan_task_t *reduce_slice (planner_t *self, const slice_t *slice, size_t owner,
                                  size_t except)
{
    const layout_t *layout = self->layout;
    const size_t host = layout->hosts[layout->self];
    const size_t collector =
        host == layout->hosts[owner] ? owner : layout_member_on (layout, host, slice->index);
    if (collector != layout->self) {
        add_contribution (self, slice, collector);
        return NULL;
    }
    plan_task_t *task =
        add_task (self, (plan_task_t){.input = slice->input, .count = slice->count});
    if (collector != owner) {
        task->stream = STREAM_IN (slice);
        task->wide = is_host_wide (self, host);
        task->paced = true;
        add_host_sources (self, host, slice);
        add_target (self, owner);
        return NULL;
    }
    task->stream = STREAM_OUT (slice);
    for (size_t other = 0; other < layout->host_count; other++)
        if (other == host)
            add_host_sources (self, host, slice);
        else if (other != except)
            add_source (self, layout_member_on (layout, other, slice->index),
                        (plan_source_t){.stream = STREAM_IN (slice),
                                        .wide = is_host_wide (self, other),
                                        .paced = true});
    return task;
}

/*  Reduces a slice into the memory of its owner. Returns whether that is this member. */
static bool reduce_to (planner_t *self, const slice_t *slice, size_t owner)
{
    plan_task_t *task = reduce_slice (self, slice, owner, LAYOUT_NONE);
    if (task) {
        task->output = slice->output;
        task->divisor = self->divisor;
    }
    return task;
}

/*  One hop: each member sends its data to all others, and adds all of it. */
static void plan_direct_all_reduce (planner_t *self)
{
    const slice_t all = cut_slice (self, 0, 1);
    if (self->layout->count > 1) {
        add_reader (self, all.input, all.count, 0)->copies = all.input == all.output;
        add_all_targets (self);
    }
    add_task (self, (plan_task_t){.input = all.input,
                                  .output = all.output,
                                  .count = all.count,
                                  .divisor = self->divisor});
    for (size_t i = 0; i < self->layout->count; i++)
        add_source (self, self->layout->by_host[i], (plan_source_t){0});
}

static void plan_all_reduce (planner_t *self)
{
    const layout_t *layout = self->layout;
    const size_t count = self->arguments->terms.count;
    if (layout->count <= PLAN_SMALL_GROUP && count <= self->plan->piece &&
        (layout->count == 2 || count * self->size * (layout->count - 1) <= DIRECT_BYTES_MAX)) {
        plan_direct_all_reduce (self);
        return;
    }
    const size_t slices = count_slices (self, layout->host_count);
    for (size_t i = 0; i < slices; i++) {
        const slice_t slice = cut_slice (self, i, slices);
        const size_t owner = find_owner (layout, i, LAYOUT_NONE);
        if (reduce_to (self, &slice, owner))
            add_all_targets (self);
        else
            add_writer (self, owner, STREAM_OUT (&slice), slice.output, slice.count);
    }
}

/*  Returns whether the other hosts should share the traffic of the root's host. */
static bool is_worth_sharing (const planner_t *self)
{
    return self->layout->host_count > 2 &&
           self->arguments->terms.count * self->size * self->layout->host_count > PLAN_PIECE_BYTES;
}

/*  On the root's host: one member adds the sum of all other hosts to those of its own. */
static void finish_slice (planner_t *self, const slice_t *slice, size_t owner, size_t collector)
{
    const layout_t *layout = self->layout;
    const size_t root = self->arguments->terms.root;
    const plan_source_t rest = {.stream = STREAM_OUT (slice),
                                .wide = combine_is_wide (&self->arguments->terms),
                                .paced = true};
    if (layout->self != collector) {
        add_contribution (self, slice, collector);
        if (layout->self == root)
            add_writer (self, collector, STREAM_OUT (slice), slice->output, slice->count);
        return;
    }
    add_task (self, (plan_task_t){.input = slice->input,
                                  .output = collector == root ? slice->output : NULL,
                                  .count = slice->count,
                                  .stream = STREAM_OUT (slice),
                                  .divisor = self->divisor});
    add_host_sources (self, layout->hosts[root], slice);
    add_source (self, owner, rest);
    if (collector != root)
        add_target (self, root);
}

static void plan_reduce (planner_t *self)
{
    const layout_t *layout = self->layout;
    const size_t root = self->arguments->terms.root, root_host = layout->hosts[root];
    if (!is_worth_sharing (self)) {
        const slice_t all = cut_slice (self, 0, 1);
        reduce_to (self, &all, root);
        return;
    }
    const size_t slices = count_slices (self, layout->host_count - 1);
    for (size_t i = 0; i < slices; i++) {
        const slice_t slice = cut_slice (self, i, slices);
        const size_t owner = find_owner (layout, i, root_host);
        const size_t collector = layout_member_on (layout, root_host, i);
        if (layout->hosts[layout->self] == root_host) {
            finish_slice (self, &slice, owner, collector);
        } else if (reduce_slice (self, &slice, owner, root_host)) {
            last_task (self)->wide = combine_is_wide (&self->arguments->terms);
            last_task (self)->paced = true;
            add_target (self, collector);
        }
    }
}

static void plan_reduce_scatter (planner_t *self)
{
    const comm_arguments_t *arguments = self->arguments;
    for (size_t owner = 0; owner < self->layout->count; owner++) {
        const comm_buffer_t *input = &arguments->inputs[owner];
        const slice_t slice = {owner, input->count, input->data, arguments->output.data};
        if (slice.count)
            reduce_to (self, &slice, owner);
    }
}

/*  ---- copies --------------------------------------------------------------------------------- */

/*  The root sends a slice to its own host and to the owner, which sends it to the remaining hosts. */
static void broadcast_slice (planner_t *self, const slice_t *slice, size_t root, size_t owner)
{
    const layout_t *layout = self->layout;
    const size_t root_host = layout->hosts[root];
    const bool is_near = layout->hosts[layout->self] == root_host;
    if (layout->self == root) {
        add_contribution (self, slice, owner);
    } else if (layout->self == owner) {
        add_task (self, (plan_task_t){.output = slice->output,
                                      .count = slice->count,
                                      .stream = STREAM_OUT (slice)});
        add_source (self, root, (plan_source_t){.stream = STREAM_IN (slice), .paced = true});
    } else {
        add_writer (self, is_near ? root : owner, is_near ? STREAM_IN (slice) : STREAM_OUT (slice),
                    slice->output, slice->count);
        return;
    }
    const size_t end = is_near ? layout->firsts[root_host + 1] : layout->count;
    for (size_t i = is_near ? layout->firsts[root_host] : 0; i < end; i++) {
        const size_t member = layout->by_host[i];
        if (member != layout->self && (layout->hosts[member] == root_host) == is_near)
            add_target (self, member);
    }
}

static void plan_broadcast (planner_t *self)
{
    const layout_t *layout = self->layout;
    const comm_buffer_t *data = &self->arguments->output;
    const size_t root = self->arguments->terms.root;
    if (is_worth_sharing (self)) {
        const size_t slices = count_slices (self, layout->host_count - 1);
        for (size_t i = 0; i < slices; i++) {
            const slice_t slice = cut_slice (self, i, slices);
            broadcast_slice (self, &slice, root, find_owner (layout, i, layout->hosts[root]));
        }
    } else if (layout->self == root) {
        add_reader (self, data->data, data->count, 0);
        add_all_targets (self);
    } else {
        add_writer (self, root, 0, data->data, data->count);
    }
}

static void plan_all_gather (planner_t *self)
{
    const comm_arguments_t *arguments = self->arguments;
    const size_t member = self->layout->self;
    if (arguments->input.count) {
        add_reader (self, arguments->input.data, arguments->input.count, 0);
        add_all_targets (self);
    }
    for (size_t from = 0; from < self->layout->count; from++)
        if (arguments->outputs[from].count)
            add_copy (self, from, &arguments->input, member, &arguments->outputs[from]);
}

static void plan_gather (planner_t *self)
{
    const comm_arguments_t *arguments = self->arguments;
    const size_t root = arguments->terms.root;
    if (self->layout->self != root)
        add_copy (self, self->layout->self, &arguments->input, root, &arguments->output);
    for (size_t from = 0; self->layout->self == root && from < self->layout->count; from++)
        add_copy (self, from, &arguments->input, root, &arguments->outputs[from]);
}

static void plan_scatter (planner_t *self)
{
    const comm_arguments_t *arguments = self->arguments;
    const size_t root = arguments->terms.root, count = self->layout->count;
    if (self->layout->self != root)
        add_copy (self, root, &arguments->input, self->layout->self, &arguments->output);
    for (size_t i = 1; self->layout->self == root && i <= count; i++)
        add_copy (self, root, &arguments->inputs[(root + i) % count], (root + i) % count,
                  &arguments->output);
}

/*  Each member begins with its successor, so that not all send to the same one first. */
static void plan_all_to_all (planner_t *self)
{
    const comm_arguments_t *arguments = self->arguments;
    const size_t member = self->layout->self, count = self->layout->count;
    for (size_t i = 1; i <= count; i++) {
        const size_t other = (member + i) % count;
        add_copy (self, member, &arguments->inputs[other], other, &arguments->outputs[other]);
        if (other != member)
            add_copy (self, other, &arguments->inputs[other], member, &arguments->outputs[other]);
    }
}

static void plan_barrier (planner_t *self)
{
    (void)self; /* each collective waits until all members have started it */
}

static void plan_message (planner_t *self)
{
    const comm_arguments_t *arguments = self->arguments;
    const size_t member = self->layout->self, peer = (size_t)arguments->peer;
    const bool sends = arguments->terms.operation == COMM_SEND;
    if (peer != member)
        add_copy (self, sends ? member : peer, &arguments->input, sends ? peer : member,
                  &arguments->output);
}

/*  ---- plans ---------------------------------------------------------------------------------- */

void plan_make (plan_t *self, const layout_t *layout, const comm_arguments_t *arguments)
{
    static void (*const planners[]) (planner_t *) = {[COMM_ALL_REDUCE] = plan_all_reduce,
                                                     [COMM_REDUCE] = plan_reduce,
                                                     [COMM_REDUCE_SCATTER] = plan_reduce_scatter,
                                                     [COMM_BROADCAST] = plan_broadcast,
                                                     [COMM_ALL_GATHER] = plan_all_gather,
                                                     [COMM_GATHER] = plan_gather,
                                                     [COMM_SCATTER] = plan_scatter,
                                                     [COMM_ALL_TO_ALL] = plan_all_to_all,
                                                     [COMM_BARRIER] = plan_barrier,
                                                     [COMM_SEND] = plan_message,
                                                     [COMM_RECEIVE] = plan_message};
    const comm_terms_t *terms = &arguments->terms;
    planner_t planner = {.plan = self,
                         .layout = layout,
                         .arguments = arguments,
                         .size = terms_size (terms->type),
                         .divisor = terms->reduction == COMM_MEAN ? layout->count : 1,
                         .others = LAYOUT_NONE};
    /*  A member gets about one stream for each member. */
    const size_t share = PLAN_WINDOW_BYTES / (terms_is_collective (terms) ? layout->count : 1);
    size_t piece_bytes = PLAN_PIECE_BYTES;
    while (piece_bytes > PIECE_BYTES_MIN && piece_bytes * WINDOW_MIN > share)
        piece_bytes /= 2;
    /*  A wide piece has at most twice the bytes. */
    self->piece = piece_bytes / (combine_is_wide (&arguments->terms)
                                     ? combine_size (arguments->terms.type, true) / 2
                                     : planner.size);
    self->window = share / piece_bytes < WINDOW_MIN ? WINDOW_MIN : share / piece_bytes;
    if (layout->host_count == 1)
        self->window = WINDOW_MIN; /* so the pieces are still in a cache when they are used */
    planners[terms->operation](&planner);
}

void plan_free (plan_t *self)
{
    array_free (&self->tasks);
    array_free (&self->sources);
    array_free (&self->targets);
}

size_t plan_count_pieces (const plan_t *self, const plan_task_t *task)
{
    return task->count ? (task->count + self->piece - 1) / self->piece : 1;
}
