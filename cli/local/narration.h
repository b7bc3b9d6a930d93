/*  narration - says in plain sentences what a node does, for a person who watches its terminal

    News are lines that stay on the screen. The status is one line that the next one replaces, so a long
    training takes no more room than a short one. The texts have no escapes yet. The functions are pure.
*/
#pragma once

#include "actors/agent/activity.h"
#include "actors/protocol/messages/event.h"
#include "runtime/array.h"
#include "runtime/log.h"

enum { NARRATION_TOPICS = 64, NARRATION_VARIANTS = 3 };

/*  Gets one line of news, without a newline. */
typedef void (narration_say_fn) (void *context, const char *line);

typedef struct {
    char id[64];
    uint64_t attempt;
    unsigned told; /* a bit for each stage of this attempt */
    int stage;
    int64_t stage_ns; /* when that has begun */
    bool is_present;
} narrated_job_t;

/*  The sentences that one message of the log has given lately. */
typedef struct {
    uint64_t message, variants[NARRATION_VARIANTS]; /* hashes */
    size_t count;
    int64_t since_ns;
} narrated_topic_t;

typedef struct {
    /*  The owner sets these, which are borrowed. The rest is zero at first. */
    narration_say_fn *say;
    void *context;
    const char *name, *cluster; /* of the worker, and the address of its cluster */
    const char *command;        /* runs nexus in the owner's shell */
    const char *options;        /* make that command find this worker; empty, or with a leading space */
    const char *log_file;
    record_strings_t shares;

    /*  What it has told. */
    bool has_greeted, is_paused, is_closing, is_unanswered;
    char lack[200]; /* for the greeting: what the log has said about the compiler */
    uint64_t gpus;
    int64_t answered_ns;
    ARRAY (narrated_job_t) jobs;
    narrated_topic_t topics[NARRATION_TOPICS];
} narration_t;

typedef struct {
    char text[900];
} narration_status_t;

/*  Says what has changed on a worker since the last call. Returns its status. */
narration_status_t narration_take_activity (narration_t *self, const activity_t *now);
/*  Says what has happened to the workers, jobs and masters of a cluster. */
void narration_take_events (narration_t *self, const event_t *events, size_t count);
/*  Says a line of the node's log, if it is a problem or concerns the owner. Within an hour, it says each
    sentence once, and at most NARRATION_VARIANTS for each message. */
void narration_take_log (narration_t *self, int64_t now_ns, log_level_t level, const char *message,
                         const log_field_t *fields, size_t count);
void narration_free (narration_t *self);
