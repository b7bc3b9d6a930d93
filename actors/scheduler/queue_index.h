/*  queue_index - the queued jobs that have never run, by owner, shape, priority and age

    The shape of a job is the part of its job file on which a plan depends. The jobs of one owner with one
    shape are a line. A line has a level for each priority, and a level has its jobs in the order of their
    arrival. If a job does not fit, those behind it in its line do not fit either. So a plan passes over
    lines, not over jobs.

    A job is an entry of about 100 bytes. To add or remove one does not depend on the length of the queue.
*/
#pragma once

#include "actors/protocol/messages/job.h"
#include "actors/scheduler/wait_reason.h"
#include "runtime/array.h"

typedef struct queue_line queue_line_t;
typedef struct queue_entry queue_entry_t;
typedef struct queue_question queue_question_t;

struct queue_entry {
    queue_entry_t *previous, *next; /* in its level */
    queue_entry_t *chained;         /* in the table of numbers */
    queue_line_t *line;
    queue_question_t *question; /* during a plan (queue.h); or NULL */
    uint64_t number;
    uint64_t changed; /* log index of its last change */
    int64_t since_ms; /* its waiting_clock_ms; 0: it is undated, and comes after all others */
    int64_t submitted_ms;
    int32_t priority;
    wait_reason_t reason; /* in its record */
    char id[];
};

typedef struct {
    int64_t priority;
    int64_t since_ms; /* of first: a plan reads all levels, but few entries */
    uint64_t number;  /* of first */
    queue_entry_t *first, *last;
    size_t count;
} queue_level_t;

struct queue_line {
    const char *owner;
    uint64_t hash;         /* of the shape */
    queue_level_t *levels; /* the highest priority first */
    size_t level_count;
    size_t count; /* of jobs */
    job_spec_t shape;
    arena_t arena;
    char memory[128];
};

typedef ARRAY (queue_entry_t *) queue_entries_t;

/*  All zero: empty. */
typedef struct {
    ARRAY (queue_line_t *) lines; /* by hash */
    size_t count;                 /* of jobs */
    size_t secret_lines;          /* lines whose jobs need secrets */
    queue_entries_t undated;      /* by number */
    queue_entries_t table;        /* of numbers */
    queue_entries_t added;        /* not in their levels yet */
} queue_index_t;

/*  Adds a job. Call queue_index_settle before you read lines or remove this job. Returns -1 if memory is
    short. */
int queue_index_add (queue_index_t *self, const job_t *job, uint64_t changed);
/*  Puts the added jobs into their levels. */
void queue_index_settle (queue_index_t *self);
void queue_index_remove (queue_index_t *self, queue_entry_t *entry);
void queue_index_clear (queue_index_t *self);
/*  Returns NULL if there is none. */
queue_entry_t *queue_index_find (const queue_index_t *self, const char *id);

/*  Returns the number at the end of a job's ID. */
uint64_t queue_number_of (const char *id);
/*  Returns when a job that has waited since then has arrived: an undated one last. */
int64_t queue_arrival (int64_t since_ms);
/*  Returns a priority with what a job has gained in that time: one point a minute, 100 at most. */
int64_t queue_age (int64_t priority, int64_t waited_ms);

/*  ---- cursors --------------------------------------------------------------------------- */

typedef struct cluster_job cluster_job_t;

/*  The next job of a line, or one job alone. */
typedef struct {
    int64_t priority;   /* with ageing */
    int64_t arrival_ms; /* decides among equal priorities, and then number does */
    uint64_t number;
    int64_t highest; /* priority without ageing, of this job and those behind it */
    int64_t since_ms;
    const char *owner;
    queue_entry_t *entry; /* NULL: the job is not in the index ... */
    cluster_job_t *job;   /* ... but this one */

    const queue_line_t *line; /* NULL: the job is alone */
    size_t left;              /* jobs of the line from this one on, with skipped ones */
    size_t level, level_count;
    queue_entry_t **heads; /* by level; NULL: those of the line */
} queue_cursor_t;

/*  Returns true if the job of a goes before that of b, which has the same owner. */
bool queue_cursor_is_ahead (const queue_cursor_t *a, const queue_cursor_t *b);
/*  Returns a cursor at the first job of a line. */
queue_cursor_t queue_cursor_begin (const queue_line_t *line, int64_t clock_ms);
/*  Returns the most that a job of a new cursor has gained by waiting. */
int64_t queue_cursor_most_gained (const queue_cursor_t *self, int64_t clock_ms);
/*  Moves on to the next job with a priority above floor, without ageing. Returns false if there is
    none, or if the arena is full. */
bool queue_cursor_advance (queue_cursor_t *self, int64_t floor, int64_t clock_ms, arena_t *arena);
