/*  event - what has happened to jobs, ranks, workers, masters and sites

    The ledger adds events while it applies a command, so all masters have the same ones. They are
    numbered by the log index of that command. The newest EVENTS_MAX are kept.
*/
#pragma once

#include "runtime/record/record.h"

enum { EVENTS_MAX = 50000 };

/* clang-format off */
#define EVENT_TOPICS(E) \
    E (EVENT_JOB, "job") E (EVENT_RANK, "rank") E (EVENT_WORKER, "worker") E (EVENT_MASTER, "master") \
    E (EVENT_ANOMALY, "anomaly") /* the state is the rule */ \
    E (EVENT_SITE, "site")       /* prices and drills */ \
    E (EVENT_SCALING, "scaling") /* the document of scaling.h has changed */
RECORD_ENUM (event_topic, EVENT_TOPICS)

#define EVENT(F) \
    F (UINT, index, _, .flags = RECORD_COLUMN, .doc = "Log index. Several events can have the same one.") \
    F (INT, time_ms, _, .doc = "When.") \
    F (ENUM, topic, event_topic, .flags = RECORD_COLUMN, .doc = "What the event is about.") \
    F (STRING, name, _, .flags = RECORD_COLUMN, .max = 63, .doc = "The job, the worker, the master or the site; of an anomaly, its subject.") \
    F (INT, rank, _, .min = -1, .def = "-1", .doc = "The rank; -1: it is not about a rank.") \
    F (STRING, state, _, .flags = RECORD_COLUMN, .max = 63, .doc = "The new phase or state; of an anomaly, its rule.") \
    F (STRING, message, _, .flags = RECORD_COLUMN, .max = 500, .doc = "Why.")
RECORD_DECLARE (event, EVENT)
/* clang-format on */
