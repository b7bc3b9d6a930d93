/*  shared_memory - the worker's side: the segments of each task, and the results in them */
#include "transport/shared_memory_private.h"

#include "runtime/clock.h"

#include <arpa/inet.h>
#include <assert.h>
#include <errno.h>
#include <netinet/in.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

enum {
    OFFERS_MAX =
        16, /* for each task: descriptors that it does not receive count against the worker */
    OFFER_MS = 10000,
    ALIGNMENT = 8,       /* of places */
    GIVE_BACK_S = 30,    /* memory without results goes back after one to two times this */
    GIVE_BACK_MIB = 32,  /* at once, because shards wait for the lock */
    RESULTS_BEGIN = 4096 /* a place is above 0 */
};

#define RECORD_SELF memory_ask_t
RECORD_DEFINE (memory_ask, 126, 0, "A task asks for shared memory.", MEMORY_ASK)
#undef RECORD_SELF
#define RECORD_SELF memory_offer_t
RECORD_DEFINE (memory_offer, 127, 0, "How the task gets it.", MEMORY_OFFER)
#undef RECORD_SELF
#define RECORD_SELF adopted_results_t
RECORD_DEFINE (adopted_results, 0, 0, "The segment for the results of a job.", ADOPTED_RESULTS)
#undef RECORD_SELF
#define RECORD_SELF adopted_segment_t
RECORD_DEFINE (adopted_segment, 0, 0, "The segment of a task.", ADOPTED_SEGMENT)
#undef RECORD_SELF

/*  ---- segments ---------------------------------------------------------------------------- */

static shared_segment_t *new_segment (shared_memory_t *owner, const char *results_of,
                                      nexus_error_t *error)
{
    shared_segment_t *self = memory_new (sizeof (*self));
    if (memory_segment_init (&self->memory, results_of != NULL, error)) {
        free (self);
        return NULL;
    }
    self->owner = owner;
    self->references = 1;
    if (results_of) {
        snprintf (self->job_id, sizeof (self->job_id), "%s", results_of);
        ranges_init (&self->ranges, RESULTS_BEGIN, self->memory.size);
    }
    return self;
}

static void free_segment (shared_segment_t *self)
{
    memory_segment_clear (&self->memory);
    ranges_clear (&self->ranges);
    free (self);
}

/*  Unmaps segments without users. */
static void free_unused (shared_memory_t *self)
{
    for (;;) {
        pthread_mutex_lock (&self->lock);
        shared_segment_t *segment =
            self->unused.count ? self->unused.items[--self->unused.count] : NULL;
        pthread_mutex_unlock (&self->lock);
        if (!segment)
            return;
        free_segment (segment); /* this can take a second, so without the lock */
    }
}

static shared_segment_t *retain_segment (shared_segment_t *self)
{
    self->references++;
    return self;
}

void shared_segment_release (shared_segment_t *self)
{
    if (!self || --self->references)
        return;
    shared_memory_t *owner = self->owner;
    for (size_t i = 0; i < owner->results.count; i++)
        if (owner->results.items[i] == self) {
            array_remove_unordered (&owner->results, i);
            break;
        }
    *array_add (&owner->unused) = self;
}

static shared_segment_t *find_results (const shared_memory_t *self, const char *job_id)
{
    for (size_t i = 0; i < self->results.count; i++)
        if (!strcmp (self->results.items[i]->job_id, job_id))
            return self->results.items[i];
    return NULL;
}

/*  ---- creation ---------------------------------------------------------------------------- */

static int open_port (uint16_t *ret_port)
{
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr = {htonl (INADDR_LOOPBACK)}};
    socklen_t size = sizeof (address);
    int fd = socket (AF_INET, SOCK_DGRAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd >= 0 && (bind (fd, (struct sockaddr *)&address, size) ||
                    getsockname (fd, (struct sockaddr *)&address, &size))) {
        close (fd);
        fd = -1;
    }
    *ret_port = ntohs (address.sin_port);
    return fd;
}

shared_memory_t *shared_memory_new (void)
{
    shared_memory_t *self = memory_new (sizeof (*self));
    int rc = sodium_init ();
    assert (rc >= 0);
    pthread_mutex_init (&self->lock, NULL);
    self->port_fd = open_port (&self->port);
    self->sender_fd = socket (AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    return self;
}

void shared_memory_destroy (shared_memory_t **self_p)
{
    shared_memory_t *self = *self_p;
    *self_p = NULL;
    if (!self)
        return;
    while (self->tasks.count)
        shared_memory_forget (self, &self->tasks.items[0].key);
    assert (!self->results.count); /* else a payload is left */
    free_unused (self);
    array_free (&self->unused);
    array_free (&self->results);
    array_free (&self->offers);
    key_table_free (&self->tasks);
    if (self->port_fd >= 0)
        close (self->port_fd);
    if (self->sender_fd >= 0)
        close (self->sender_fd);
    pthread_mutex_destroy (&self->lock);
    free (self);
}

/*  ---- tasks ------------------------------------------------------------------------------- */

void shared_offer_remove (shared_memory_t *self, size_t i)
{
    shared_segment_release (self->offers.items[i].own);
    shared_segment_release (self->offers.items[i].results);
    sodium_memzero (self->offers.items[i].ticket, sizeof (self->offers.items[i].ticket));
    array_remove_unordered (&self->offers, i);
}

static void remove_offers (shared_memory_t *self, const record_key_t *task)
{
    for (size_t i = self->offers.count; i-- > 0;)
        if (record_key_equal (&self->offers.items[i].task, task))
            shared_offer_remove (self, i);
}

static shared_task_t *find_or_add_task (shared_memory_t *self, const record_key_t *key)
{
    shared_task_t *task = key_table_find (&self->tasks, key);
    if (!task)
        key_table_add (&self->tasks, key, task = memory_new (sizeof (*task)));
    return task;
}

/*  Returns the results of the job with one more use, or NULL. */
static shared_segment_t *find_or_add_results (shared_memory_t *self, const char *job_id,
                                              nexus_error_t *error)
{
    shared_segment_t *results = find_results (self, job_id);
    if (results)
        return retain_segment (results);
    results = new_segment (self, job_id, error);
    if (results)
        *array_add (&self->results) = results;
    return results;
}

static int add_offer (shared_memory_t *self, const record_key_t *key, const char *job_id,
                      memory_offer_t *ret_offer, nexus_error_t *error)
{
    shared_task_t *task = find_or_add_task (self, key);
    if (task->offers == OFFERS_MAX)
        return nexus_error_set (
            error, NEXUS_EXHAUSTED,
            "the task has asked for shared memory %d times, which is the maximum", OFFERS_MAX);
    remove_offers (self, key);
    shared_segment_t *own = new_segment (self, NULL, error);
    shared_segment_t *results = own ? find_or_add_results (self, job_id, error) : NULL;
    if (!results) {
        shared_segment_release (own);
        return -1;
    }
    task->offers++;
    shared_offer_t *offer = array_add (&self->offers);
    *offer = (shared_offer_t){.task = *key,
                              .expires_ns = clock_now_ns () + MS_TO_NS (OFFER_MS),
                              .own = own,
                              .results = results};
    randombytes_buf (offer->ticket, sizeof (offer->ticket));
    *ret_offer = (memory_offer_t){.port = self->port};
    memcpy (ret_offer->ticket.bytes, offer->ticket, sizeof (offer->ticket));
    return 0;
}

int shared_memory_offer (shared_memory_t *self, const record_key_t *task, const char *job_id,
                         memory_offer_t *ret_offer, nexus_error_t *error)
{
    if (self->port_fd < 0 || self->sender_fd < 0)
        return nexus_error_set (error, NEXUS_IO, "cannot open the sockets for shared memory");
    pthread_mutex_lock (&self->lock);
    int rc = add_offer (self, task, job_id, ret_offer, error);
    pthread_mutex_unlock (&self->lock);
    return rc;
}

void shared_memory_forget (shared_memory_t *self, const record_key_t *key)
{
    pthread_mutex_lock (&self->lock);
    remove_offers (self, key);
    shared_task_t *task = key_table_remove (&self->tasks, key);
    if (task) {
        shared_segment_release (task->own);
        shared_segment_release (task->results);
    }
    pthread_mutex_unlock (&self->lock);
    if (!task)
        return;
    for (size_t i = 0; i < task->kept.count; i++)
        payload_release (&task->kept.items[i]); /* takes the lock */
    array_free (&task->kept);
    free (task);
}

void shared_memory_keep (shared_memory_t *self, const record_key_t *key, payload_t *payload)
{
    pthread_mutex_lock (&self->lock);
    shared_task_t *task = key_table_find (&self->tasks, key);
    if (task)
        *array_add (&task->kept) = payload_retain (payload);
    pthread_mutex_unlock (&self->lock);
}

/*  ---- payloads ---------------------------------------------------------------------------- */

/*  A payload in a segment. */
typedef struct {
    shared_segment_t *segment;
    uint64_t begin;
    size_t size;
} part_t;

static void release_part (void *context)
{
    part_t *part = context;
    shared_memory_t *owner = part->segment->owner;
    pthread_mutex_lock (&owner->lock);
    if (part->segment->memory.writable)
        ranges_free (&part->segment->ranges, part->begin, part->size);
    shared_segment_release (part->segment);
    pthread_mutex_unlock (&owner->lock);
    free (part);
}

/*  Takes over one use of the segment. Returns NULL if there is no memory for the pages. */
static payload_t *new_payload (shared_segment_t *segment, uint64_t begin, size_t size)
{
    part_t *part = memory_new (sizeof (*part));
    *part = (part_t){segment, begin, size};
    if (memory_segment_prepare (&segment->memory, begin, size)) {
        release_part (part);
        return NULL;
    }
    return payload_new (segment->memory.data + begin, size, release_part, part);
}

payload_t *shared_memory_read (shared_memory_t *self, const record_key_t *key, uint64_t place,
                               size_t size)
{
    pthread_mutex_lock (&self->lock);
    const shared_task_t *task = key_table_find (&self->tasks, key);
    shared_segment_t *segment = task ? task->own : NULL;
    if (!segment || !size || !place || place % ALIGNMENT || place >= segment->memory.size ||
        size > segment->memory.size - place)
        segment = NULL;
    else
        retain_segment (segment);
    pthread_mutex_unlock (&self->lock);
    return segment ? new_payload (segment, place, size) : NULL;
}

payload_t *shared_memory_alloc (shared_memory_t *self, const char *job_id, size_t size,
                                uint8_t **ret_data)
{
    pthread_mutex_lock (&self->lock);
    shared_segment_t *results = self->has_left ? NULL : find_results (self, job_id);
    uint64_t begin = results ? ranges_alloc (&results->ranges, size) : 0;
    if (begin) {
        uint64_t end = ranges_used_end (&results->ranges);
        results->peak = end > results->peak ? end : results->peak;
        results->used = end > results->used ? end : results->used;
        retain_segment (results);
    }
    pthread_mutex_unlock (&self->lock);
    payload_t *payload = begin ? new_payload (results, begin, size) : NULL;
    if (payload)
        *ret_data = results->memory.data + begin;
    return payload;
}

uint64_t shared_memory_place (shared_memory_t *self, const record_key_t *key,
                              const payload_t *payload)
{
    pthread_mutex_lock (&self->lock);
    const shared_task_t *task = key_table_find (&self->tasks, key);
    const memory_segment_t *memory = task && task->results ? &task->results->memory : NULL;
    uint64_t place = memory ? (uintptr_t)payload->data - (uintptr_t)memory->data : 0;
    if (memory && (place >= memory->size || payload->size > memory->size - place))
        place = 0;
    pthread_mutex_unlock (&self->lock);
    return place;
}

/*  ---- a restart of the worker ------------------------------------------------------------- */

void shared_memory_leave (shared_memory_t *self, adoption_t *adoption)
{
    pthread_mutex_lock (&self->lock);
    self->has_left = true;
    for (size_t i = 0; i < self->results.count; i++) {
        const shared_segment_t *results = self->results.items[i];
        const record_bytes_t gaps = {(const uint8_t *)results->ranges.free.items,
                                     results->ranges.free.count * sizeof (range_t)};
        const adopted_results_t item = {
            results->job_id, adoption_put_fd (adoption, results->memory.fd), results->used};
        adoption_put_data (adoption, &adopted_results_record, &item, 0, &gaps, 1);
    }
    for (size_t i = 0; i < self->tasks.count; i++) {
        const shared_task_t *task = self->tasks.items[i].value;
        if (task->own)
            adoption_put (adoption, &adopted_segment_record,
                          &(adopted_segment_t){self->tasks.items[i].key,
                                               adoption_put_fd (adoption, task->own->memory.fd),
                                               task->results ? task->results->job_id : ""});
    }
    pthread_mutex_unlock (&self->lock);
}

static shared_segment_t *adopt_segment (shared_memory_t *owner, int fd, bool writable)
{
    shared_segment_t *self = memory_new (sizeof (*self));
    if (memory_segment_adopt (&self->memory, fd, writable)) {
        free (self);
        return NULL;
    }
    self->owner = owner;
    self->references = 1;
    return self;
}

/*  If that fails, the results of the job travel in messages. */
static void adopt_results (shared_memory_t *self, const adoption_t *adoption, const message_t *item)
{
    const adopted_results_t *former = item->body;
    const range_t *gaps = (const void *)item->payload->data;
    shared_segment_t *results = adopt_segment (self, adoption_take_fd (adoption, former->fd), true);
    if (!results)
        return;
    snprintf (results->job_id, sizeof (results->job_id), "%s", former->job_id);
    results->ranges.end = results->memory.size;
    for (size_t i = 0; i < item->payload->size / sizeof (range_t); i++)
        *array_add (&results->ranges.free) = gaps[i];
    results->used = results->peak = former->used;
    *array_add (&self->results) = results;
}

int shared_memory_adopt (shared_memory_t *self, const adoption_t *adoption, nexus_error_t *error)
{
    int rc = 0;
    ADOPTION_EACH (item, adoption, adopted_results, 0)
        adopt_results (self, adoption, item);
    ADOPTION_EACH (item, adoption, adopted_segment, 0) {
        const adopted_segment_t *former = item->body;
        shared_task_t *task = find_or_add_task (self, &former->task);
        shared_segment_t *results = find_results (self, former->job_id);
        task->own = adopt_segment (self, adoption_take_fd (adoption, former->fd), false);
        task->results = results ? retain_segment (results) : NULL;
        if (!task->own)
            rc = nexus_error_set (error, NEXUS_IO, "cannot map the shared memory of a rank: %s",
                                  strerror (errno));
    }
    for (size_t i = self->results.count; i-- > 0;) /* only tasks keep them */
        shared_segment_release (self->results.items[i]);
    return rc;
}

/*  ---- unused memory ----------------------------------------------------------------------- */

/*  Returns the next part of the results that had no use in the last period. Returns true if more is
    left. */
static bool give_back (shared_segment_t *results)
{
    uint64_t keep = results->peak > results->last_peak ? results->peak : results->last_peak;
    if (results->used <= keep)
        return false;
    uint64_t size = results->used - keep, step = (uint64_t)GIVE_BACK_MIB << 20;
    uint64_t begin = results->used - (size < step ? size : step);
    memory_segment_give_back (&results->memory, begin, results->used);
    results->used = begin;
    return begin > keep;
}

void shared_memory_tidy (shared_memory_t *self)
{
    bool more = true;
    free_unused (self);
    pthread_mutex_lock (&self->lock);
    for (size_t i = self->offers.count; i-- > 0;)
        if (self->offers.items[i].expires_ns < clock_now_ns ())
            shared_offer_remove (self, i);
    bool due = ++self->seconds % GIVE_BACK_S == 0;
    for (size_t i = 0; due && i < self->results.count; i++) {
        shared_segment_t *results = self->results.items[i];
        results->last_peak = results->peak;
        results->peak = ranges_used_end (&results->ranges);
    }
    pthread_mutex_unlock (&self->lock);
    while (due && more) {
        more = false;
        pthread_mutex_lock (&self->lock);
        for (size_t i = 0; i < self->results.count; i++)
            more |= give_back (self->results.items[i]);
        pthread_mutex_unlock (&self->lock);
    }
}
