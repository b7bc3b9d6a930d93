/*  pace - decides how fast each connection of a worker may send */
#include "transport/pace/pace.h"

#include <math.h>

enum {
    SAMPLE_MS = 300,      /* a measurement counts for so long */
    SOCKET_MS = 5000,     /* a socket without measurements is closed */
    PATH_MS = 600000,     /* a path without sockets is remembered for so long */
    PEAK_MS = 30000,      /* for so long, the rate of a path shows what the uplink can carry */
    WAIT_MS = 200,        /* tensors still count as waiting */
    BURSTS_MS = 10000,    /* after a burst has ended, more are expected ... */
    GAP_MS = 2000,        /* ... unless no tensors have waited for so long */
    BURSTS_RATE = 6250000, /* on a faster link, a burst causes no long queue */
    WITNESS_STEPS = 3,    /* with data in the last second, before a path tells of a queue ... */
    WITNESS_RATE = 64000, /* ... and its rate, unless the uplink carries little more */
    FLOWS_MIN = 4,        /* that share the lowest limit */
    START_STEPS = 5       /* after these, the rate of a full socket shows what it can use */
};
#define BULK_PART 0.2
/*  Tensors keep room for so many times their highest rate, which fades to a half in a second. */
#define TENSOR_ROOM 1.5
#define TENSOR_FADE 0.93

typedef struct {
    record_key_t owner;
    pace_sample_t sample;
    int64_t noted_ms;
    double rate;         /* smoothed */
    unsigned full_steps; /* in a row */
    bool expected;       /* it was full lately, so it will be in the next round */
    int64_t full_ms;
    double demand;     /* what it would send without the limit of the uplink */
    double path_limit; /* its part of the limit of its path */
    double limit;      /* in force */
} paced_socket_t;

typedef struct {
    ARRAY (paced_socket_t) sockets;
    int64_t used_ms;
    bool far;                      /* it leaves the site, or has shown a queue */
    int64_t queues_us[PACE_STEPS]; /* in the last steps, newest first; -1: no data arrived */
    int64_t base_us;               /* of the sockets that have carried data last */
    pace_step_t step;
    pace_limit_t limit;
    bool tensors;    /* they wait */
    int64_t ended_ms; /* when they last ceased to wait; 0: never */
    double peak;     /* the highest rate ... */
    int64_t peak_ms; /* ... at this time */
    pace_speed_t speed;
} paced_path_t;

typedef ARRAY (paced_socket_t *) sockets_t;

static bool is_bulk (const paced_socket_t *socket)
{
    return socket->sample.kind == PACE_FILES || socket->sample.kind == PACE_LOGS;
}

/*  ---- the tables ---------------------------------------------------------------------------- */

static paced_socket_t *find_socket (const paced_path_t *path, const record_key_t *owner,
                                    uint64_t id)
{
    for (size_t i = 0; path && i < path->sockets.count; i++) {
        paced_socket_t *socket = &path->sockets.items[i];
        if (socket->sample.id == id && record_key_equal (&socket->owner, owner))
            return socket;
    }
    return NULL;
}

void pace_note (pace_t *self, const record_key_t *owner, const pace_sample_t *sample,
                int64_t now_ms)
{
    paced_path_t *path = key_table_find (&self->paths, &sample->peer);
    paced_socket_t *socket = find_socket (path, owner, sample->id);
    if (sample->loopback || (!socket && (self->socket_count == PACE_SOCKETS_MAX ||
                                         (!path && self->paths.count == PACE_SOCKETS_MAX))))
        return;
    if (!path) {
        key_table_add (&self->paths, &sample->peer, path = memory_new (sizeof *path));
        memset (path->queues_us, -1, sizeof path->queues_us);
    }
    if (!socket) {
        socket = array_add (&path->sockets);
        *socket = (paced_socket_t){.owner = *owner, .limit = INFINITY};
        self->socket_count++;
    }
    socket->sample = *sample;
    socket->noted_ms = path->used_ms = now_ms;
}

static void remove_path (pace_t *self, size_t i)
{
    record_key_t peer = self->paths.items[i].key;
    paced_path_t *path = key_table_remove (&self->paths, &peer);
    self->socket_count -= path->sockets.count;
    array_free (&path->sockets);
    free (path);
}

static void forget (pace_t *self, int64_t now_ms)
{
    for (size_t i = self->paths.count; i-- > 0;) {
        paced_path_t *path = self->paths.items[i].value;
        for (size_t k = path->sockets.count; k-- > 0;) {
            paced_socket_t *socket = &path->sockets.items[k];
            pace_sample_t *sample = &socket->sample;
            if (now_ms - socket->noted_ms > SOCKET_MS) {
                array_remove_unordered (&path->sockets, k);
                self->socket_count--;
            } else if (now_ms - socket->noted_ms > SAMPLE_MS)
                *sample = (pace_sample_t){.id = sample->id,
                                          .kind = sample->kind,
                                          .base_us = sample->base_us,
                                          .address = sample->address};
        }
        if (now_ms - path->used_ms > PATH_MS)
            remove_path (self, i);
    }
}

void pace_free (pace_t *self)
{
    while (self->paths.count)
        remove_path (self, self->paths.count - 1);
    key_table_free (&self->paths);
    tally_free (&self->rates);
}

/*  ---- what one path shows ------------------------------------------------------------------- */

/*  A connection that was opened behind a queue takes it for the distance, and further flows always
    are. So the shortest round trip of all sockets to an address counts. A tunnel has the address of
    its host. */
static uint64_t find_base (const paced_path_t *path, uint64_t address)
{
    uint64_t base_us = 0;
    for (size_t i = 0; i < path->sockets.count; i++) {
        const pace_sample_t *sample = &path->sockets.items[i].sample;
        if ((sample->address == address || sample->kind == PACE_CONTROL) && sample->base_us &&
            (!base_us || sample->base_us < base_us))
            base_us = sample->base_us;
    }
    return base_us;
}

/*  Returns the queue that the bytes of this step have seen, or -1. A quiet flow reports an old round
    trip, so it has little weight. */
static int64_t measure_queue (paced_path_t *path)
{
    double sum = 0, weights = 0;
    uint64_t address = 0, base_us = 0;
    for (size_t i = 0; i < path->sockets.count; i++) {
        const pace_sample_t *sample = &path->sockets.items[i].sample;
        if (sample->kind == PACE_CONTROL || !sample->round_trip_us)
            continue;
        if (weights == 0 || sample->address != address)
            base_us = find_base (path, address = sample->address);
        double weight = (double)sample->bytes_per_s + 1;
        sum += weight * fmax ((double)sample->round_trip_us - (double)base_us, 0);
        weights += weight;
        path->base_us = (int64_t)base_us;
    }
    return weights > 0 ? (int64_t)(sum / weights) : -1;
}

static pace_queue_t recent_queue (const paced_path_t *path)
{
    pace_queue_t queue = {.base_us = path->base_us};
    int count = 0;
    for (int i = PACE_STEPS; i-- > 0;) {
        if (path->queues_us[i] < 0)
            continue;
        queue.now_us = path->queues_us[i];
        if (!count++ || queue.now_us < queue.lowest_us)
            queue.lowest_us = queue.now_us;
    }
    queue.known = count >= WITNESS_STEPS;
    return queue;
}

static bool is_pressing (const paced_socket_t *socket)
{
    return socket->sample.full && socket->rate >= 0.6 * socket->limit;
}

static void observe (paced_path_t *path, int64_t now_ms)
{
    pace_step_t *step = &path->step;
    memmove (path->queues_us + 1, path->queues_us, (PACE_STEPS - 1) * sizeof (int64_t));
    path->queues_us[0] = measure_queue (path);
    *step = (pace_step_t){.queue = recent_queue (path),
                          .clear = path->queues_us[0] >= 0 && path->queues_us[0] <= PACE_QUEUE_US};
    double tensor_bytes = 0; /* on their way; each of many flows has only few */
    const bool had_tensors = path->tensors;
    path->tensors = false;
    for (size_t i = 0; i < path->sockets.count; i++) {
        paced_socket_t *socket = &path->sockets.items[i];
        const pace_sample_t *sample = &socket->sample;
        if (sample->kind == PACE_CONTROL)
            continue;
        socket->rate += ((double)sample->bytes_per_s - socket->rate) / 3;
        socket->full_steps = sample->full ? socket->full_steps + 1 : 0;
        socket->full_ms = sample->full ? now_ms : socket->full_ms;
        socket->expected = socket->full_ms && now_ms - socket->full_ms < PEAK_MS;
        if (!is_bulk (socket))
            tensor_bytes += (double)sample->bytes_per_s * (double)sample->round_trip_us / 1e6;
        step->rate += (double)sample->bytes_per_s;
        step->busy |= sample->busy;
        step->pressing |= is_pressing (socket) && socket->path_limit <= socket->limit;
        path->far |= sample->base_us >= PACE_FAR_US;
        path->tensors |= sample->busy && !is_bulk (socket);
    }
    path->tensors |= tensor_bytes >= PACE_BUSY_BYTES;
    path->ended_ms = had_tensors && !path->tensors ? now_ms : path->ended_ms;
    step->busy |= path->tensors;
    path->far |= step->busy && step->queue.known && step->queue.now_us > 2 * PACE_QUEUE_US;
    double rate = pace_limit_rate (&path->limit);
    if (step->busy && (rate > path->peak || now_ms - path->peak_ms > PEAK_MS)) {
        path->peak = rate;
        path->peak_ms = now_ms;
    }
}

/*  ---- the uplink ---------------------------------------------------------------------------- */

static int64_t shorter (int64_t a, int64_t b)
{
    return a < b ? a : b;
}

/*  TCP smooths over eight acknowledgements, so a path with few packets reports a queue late. */
static bool is_witness (const pace_t *self, const paced_path_t *path)
{
    double rate = 0;
    for (size_t i = 0; i < path->sockets.count; i++)
        rate += path->sockets.items[i].rate;
    return path->step.queue.known &&
           (rate >= WITNESS_RATE || rate >= pace_limit_rate (&self->uplink) / 16);
}

/*  The queue of the uplink is at most the shortest one of all far paths. There is none if a path
    that is idle now has lately carried much more than all others do. */
static pace_step_t observe_uplink (const pace_t *self, int64_t now_ms)
{
    pace_step_t uplink = {
        .queue = {.now_us = INT64_MAX, .lowest_us = INT64_MAX, .base_us = INT64_MAX}};
    double idle_peak = 0;
    for (size_t i = 0; i < self->paths.count; i++) {
        const paced_path_t *path = self->paths.items[i].value;
        const pace_queue_t *queue = &path->step.queue;
        if (!path->far)
            continue;
        uplink.rate += path->step.rate;
        uplink.busy |= path->step.busy;
        uplink.clear |= path->step.clear;
        for (size_t k = 0; k < path->sockets.count; k++) {
            const paced_socket_t *socket = &path->sockets.items[k];
            uplink.pressing |= is_pressing (socket) && socket->limit < socket->path_limit;
        }
        if (is_witness (self, path))
            uplink.queue = (pace_queue_t){true, shorter (uplink.queue.now_us, queue->now_us),
                                          shorter (uplink.queue.lowest_us, queue->lowest_us),
                                          shorter (uplink.queue.base_us, queue->base_us)};
        else if (now_ms - path->peak_ms <= PEAK_MS)
            idle_peak = fmax (idle_peak, path->peak);
    }
    if (!uplink.queue.known || idle_peak > 3 * fmax (pace_limit_rate (&self->uplink), uplink.rate))
        uplink.queue.now_us = uplink.queue.lowest_us = 0;
    return uplink;
}

/*  An exchange among several workers consists of bursts to each peer, which wait for one another. */
static bool has_bursts (const pace_t *self, int64_t now_ms)
{
    if (now_ms - self->tensors_ms > GAP_MS || pace_limit_rate (&self->uplink) > BURSTS_RATE)
        return false;
    for (size_t i = 0; i < self->paths.count; i++) {
        const paced_path_t *path = self->paths.items[i].value;
        if (path->far && path->ended_ms && now_ms - path->ended_ms <= BURSTS_MS)
            return true;
    }
    return false;
}

/*  Leaves the part of a path's queue that the uplink does not explain. Sockets notice a change at
    different times, so the uplink counts twice. */
static void subtract (pace_queue_t *queue, const pace_queue_t *uplink)
{
    queue->now_us -= shorter (queue->now_us, 2 * uplink->now_us);
    queue->lowest_us -= shorter (queue->lowest_us, 2 * uplink->lowest_us);
}

/*  ---- shares -------------------------------------------------------------------------------- */

static double demand_of (const paced_socket_t *socket)
{
    return socket->sample.full && socket->full_steps < START_STEPS ? INFINITY : 1.25 * socket->rate;
}

static double sum_up_to (const sockets_t *sockets, double level)
{
    double sum = 0;
    for (size_t i = 0; i < sockets->count; i++)
        sum += fmin (sockets->items[i]->demand, level);
    return sum;
}

/*  Returns the limit for each socket at which all together send the total (max-min fairness). */
static double share (const sockets_t *sockets, double total)
{
    double low = 0, high = total, largest = 0, full = 0, expected = 0;
    if (isinf (total))
        return total;
    for (size_t i = 0; i < sockets->count; i++) {
        largest = fmax (largest, sockets->items[i]->demand);
        full += sockets->items[i]->sample.full;
        expected += sockets->items[i]->expected;
    }
    double spare = total - sum_up_to (sockets, INFINITY);
    if (spare >= 0)
        return largest + spare / fmax (full > 0 ? full : expected, 1);
    while (high - low > total / 65536) {
        double middle = (low + high) / 2;
        *(sum_up_to (sockets, middle) > total ? &high : &low) = middle;
    }
    return high;
}

static double total_of (const pace_limit_t *limit)
{
    return limit->limit > 0 ? limit->limit : INFINITY;
}

/*  Divides the limit of a path, and adds its sockets to those of the uplink. */
static void divide_path (paced_path_t *path, sockets_t *tensors, sockets_t *bulk)
{
    sockets_t sockets = {0};
    for (size_t i = 0; i < path->sockets.count; i++) {
        paced_socket_t *socket = &path->sockets.items[i];
        socket->demand = demand_of (socket);
        if (socket->sample.kind != PACE_CONTROL)
            *array_add (&sockets) = socket;
    }
    double limit = share (&sockets, total_of (&path->limit));
    for (size_t i = 0; i < sockets.count; i++) {
        paced_socket_t *socket = sockets.items[i];
        sockets_t *list = is_bulk (socket) ? bulk : tensors;
        socket->path_limit = limit;
        socket->demand = fmin (socket->demand, limit);
        *array_add (list) = socket;
    }
    array_free (&sockets);
}

static void divide (const sockets_t *sockets, double total)
{
    double limit = share (sockets, total);
    for (size_t i = 0; i < sockets->count; i++)
        sockets->items[i]->limit = fmin (limit, sockets->items[i]->path_limit);
}

/*  An uplink with a small queue gets no limit. Then the part of files and logs is one of what
    arrives. */
static double bulk_part (const pace_t *self)
{
    const pace_limit_t *uplink = &self->uplink;
    return fmax (BULK_PART * (uplink->limit > 0 ? uplink->limit : pace_limit_rate (uplink)),
                 PACE_SLOWEST);
}

uint64_t pace_bulk_rate (const pace_t *self, int64_t now_ms)
{
    bool training = self->tensors_ms && now_ms - self->tensors_ms < PEAK_MS;
    return (uint64_t)(training ? bulk_part (self) : self->uplink.limit);
}

static double capacity_of (const pace_limit_t *limit)
{
    return limit->limit > 0 ? limit->limit : limit->best;
}

/*  Tensors that begin to wait may need all of the uplink. */
static void note_waiting (pace_t *self, const sockets_t *tensors, int64_t now_ms)
{
    double rate = 0;
    for (size_t i = 0; i < tensors->count; i++)
        rate += tensors->items[i]->rate;
    const bool begins = !self->tensors_ms || now_ms - self->tensors_ms > GAP_MS;
    self->tensor_rate = fmax (rate, begins ? capacity_of (&self->uplink) : TENSOR_FADE * self->tensor_rate);
    self->tensors_ms = now_ms;
}

static void divide_uplink (const pace_t *self, sockets_t *tensors, sockets_t *bulk, bool waiting)
{
    double total = total_of (&self->uplink), part = bulk_part (self);
    const double unused = capacity_of (&self->uplink) - TENSOR_ROOM * self->tensor_rate;
    divide (bulk, waiting ? fmax (part, unused) : total);
    divide (tensors, total - fmin (part, sum_up_to (bulk, part)));
    array_free (tensors);
    array_free (bulk);
}

/*  ---- the load ------------------------------------------------------------------------------ */

static void count_load (pace_t *self)
{
    for (size_t i = 0; i < self->paths.count; i++) {
        paced_path_t *path = self->paths.items[i].value;
        pace_sample_t tensors = {0};
        for (size_t k = 0; k < path->sockets.count; k++) {
            const paced_socket_t *socket = &path->sockets.items[k];
            const pace_sample_t *sample = &socket->sample;
            if (is_bulk (socket))
                self->sent[sample->kind] += (double)sample->bytes_per_s / PACE_STEPS;
            else if (sample->kind != PACE_CONTROL)
                pace_load_merge (&tensors, sample);
        }
        pace_load_add (&self->load, &path->speed, &tensors);
        tally_row_t row = {.peer = self->paths.items[i].key,
                           .counts = pace_load_rates (&path->speed, &tensors)};
        if (row.counts.burst_us)
            tally_add (&self->rates, &row);
    }
    self->sent[PACE_TENSORS] += pace_load_step (&self->load);
}

bool pace_is_slow (const pace_t *self, const record_key_t *peer)
{
    const paced_path_t *path = key_table_find (&self->paths, peer);
    return path && path->speed.slow;
}

/*  ---- a step -------------------------------------------------------------------------------- */

void pace_decide (pace_t *self, int64_t now_ms)
{
    sockets_t tensors = {0}, bulk = {0};
    bool tensors_wait = false;
    forget (self, now_ms);
    for (size_t i = 0; i < self->paths.count; i++)
        observe (self->paths.items[i].value, now_ms);
    pace_step_t uplink = observe_uplink (self, now_ms);
    uplink.queue.of_bursts = has_bursts (self, now_ms);
    pace_limit_step (&self->uplink, &uplink, now_ms);
    for (size_t i = 0; i < self->paths.count; i++) {
        paced_path_t *path = self->paths.items[i].value;
        if (!path->far)
            continue;
        subtract (&path->step.queue, &uplink.queue);
        path->step.queue.of_bursts = uplink.queue.of_bursts;
        pace_limit_step (&path->limit, &path->step, now_ms);
        divide_path (path, &tensors, &bulk);
        tensors_wait |= path->tensors;
    }
    if (tensors_wait)
        note_waiting (self, &tensors, now_ms);
    divide_uplink (self, &tensors, &bulk, self->tensors_ms && now_ms - self->tensors_ms <= WAIT_MS);
    count_load (self);
}

uint64_t pace_limit_of (const pace_t *self, const record_key_t *owner, const pace_sample_t *sample)
{
    const paced_path_t *path = key_table_find (&self->paths, &sample->peer);
    const paced_socket_t *socket = find_socket (path, owner, sample->id);
    if (!socket || isinf (socket->limit))
        return 0;
    double flows = is_bulk (socket) ? 1 : fmin ((double)path->sockets.count, FLOWS_MIN);
    return (uint64_t)fmax (socket->limit, PACE_SLOWEST / flows);
}
