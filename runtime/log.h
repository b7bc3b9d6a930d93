/*  log - a node's log: one line for each event, as logfmt or JSON

        log_info (log, "became leader", LOG_UINT ("term", 4), LOG_TEXT ("site", "berlin"));

        time=2026-01-31T12:00:00.123Z level=info node=m1 actor=election msg="became leader" term=4 site=berlin

    The message is a constant text that says what happened. Everything that varies is a field, so
    that lines can be searched and counted.

    Levels. error: something does not work until an operator acts. warning: something failed, and
    the node tries again or works without it. info: a change that operators want to see. debug: the
    rest.

    Log an event once, in the layer that decides what to do about it. For a condition that lasts,
    use log_repeat.h.

    A line has at most 4,096 bytes and is written with one system call, so lines of several threads
    and processes never mix. Longer values are cut, and end in "...". All functions are thread-safe.
*/
#pragma once

#include "runtime/record/record.h"

/*  syslog.h, which CZMQ includes, defines LOG_INFO and so on with other values. */
typedef enum { LOG_LEVEL_DEBUG, LOG_LEVEL_INFO, LOG_LEVEL_WARNING, LOG_LEVEL_ERROR } log_level_t;

typedef struct log log_t;

/*  Makes a log that writes to a file descriptor, which stays open. json selects JSON lines. node is
    the name of the node, and appears in each line. */
log_t *log_new (int fd, bool json, log_level_t level, const char *node);
/*  Makes a log for the output of a user's program. A line has "nexus: ", the message and the
    fields. */
log_t *log_new_plain (int fd, log_level_t level);
/*  Makes a log that calls a function for each line, on the thread that logs. For the simulator and
    for tests. */
typedef struct log_field log_field_t;
typedef void (log_sink_fn) (void *context, log_level_t level, const char *actor, const char *msg,
                            const log_field_t *fields, size_t count);
log_t *log_new_sink (log_level_t level, log_sink_fn *sink, void *context);
void log_destroy (log_t **self_p);
/*  Makes a log that writes to the same place, with the name of an actor in each line. Destroy it
    before its parent. Returns NULL if parent is NULL. */
log_t *log_derive (const log_t *parent, const char *actor);
/*  Returns whether lines of that level are written. A NULL log writes none. */
bool log_enabled (const log_t *self, log_level_t level);

struct log_field {
    const char *key;
    enum { LOG_FIELD_TEXT, LOG_FIELD_INT, LOG_FIELD_UINT, LOG_FIELD_REAL, LOG_FIELD_KEY } type;
    union {
        const char *text;
        int64_t i;
        uint64_t u;
        double real;
        const record_key_t *node;
    };
};

#define LOG_TEXT(k, v) ((log_field_t){.key = k, .type = LOG_FIELD_TEXT, .text = (v)})
#define LOG_INT(k, v)  ((log_field_t){.key = k, .type = LOG_FIELD_INT, .i = (int64_t)(v)})
#define LOG_UINT(k, v) ((log_field_t){.key = k, .type = LOG_FIELD_UINT, .u = (uint64_t)(v)})
#define LOG_REAL(k, v) ((log_field_t){.key = k, .type = LOG_FIELD_REAL, .real = (v)})
/*  A node's public key; the log shows its first 8 hex digits. */
#define LOG_NODE(k, v) ((log_field_t){.key = k, .type = LOG_FIELD_KEY, .node = (v)})

/*  Writes a line. The macros below are shorter. If actor is NULL, the name from log_derive is
    used. */
void log_write (log_t *self, log_level_t level, const char *actor, const char *msg,
                const log_field_t *fields, size_t count);
#define log_at(log, level, msg, ...)                                                 \
    log_write (log, level, NULL, msg, (const log_field_t[]){{0}, ##__VA_ARGS__} + 1, \
               sizeof ((const log_field_t[]){{0}, ##__VA_ARGS__}) / sizeof (log_field_t) - 1)
#define log_debug(log, msg, ...)   log_at (log, LOG_LEVEL_DEBUG, msg, ##__VA_ARGS__)
#define log_info(log, msg, ...)    log_at (log, LOG_LEVEL_INFO, msg, ##__VA_ARGS__)
#define log_warning(log, msg, ...) log_at (log, LOG_LEVEL_WARNING, msg, ##__VA_ARGS__)
#define log_error(log, msg, ...)   log_at (log, LOG_LEVEL_ERROR, msg, ##__VA_ARGS__)
