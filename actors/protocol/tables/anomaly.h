/*  anomaly - what the rules of actors/anomalies have found, and the networks of each key

    Both are in the ledger. It decides whether an anomaly is new, so all masters agree, also after a
    change of leader.
    Ids: 645-659.
*/
#pragma once

#include "actors/protocol/tables/ledger.h"
#include "transport/refusal.h"

enum {
    ANOMALY_REPEAT_MS = 3600000, /* a cause is raised once in this time */
    ANOMALIES_PER_RULE_MAX = 50, /* in that time */
    ANOMALIES_MAX = 1000,        /* the newest are kept */
    ANOMALY_BATCH_MAX = 256,
    KNOWN_NETWORKS_MAX = 16 /* of a key; the newest are kept */
};

/* clang-format off */

/*  Records have a rule as its name, so that a later release can add rules. */
#define ANOMALY_RULES(E) \
    E (ANOMALY_TRAFFIC, "unexplained_traffic") \
    E (ANOMALY_GUESSING, "guessing") \
    E (ANOMALY_NEW_PLACE, "new_place") \
    E (ANOMALY_WORSE_PATH, "worse_path") \
    E (ANOMALY_FLAPPING, "flapping")
RECORD_ENUM (anomaly_rule, ANOMALY_RULES)

#define ANOMALY(F) \
    F (STRING, rule, _, .max = 63, .doc = "unexplained_traffic, guessing, new_place, worse_path or flapping. Later releases may have more.") \
    F (STRING, subject, _, .max = 63, .doc = "The site that sends, the address that guesses, or the node.") \
    F (INT, time_ms, _, .unit = "ms since 1970", .doc = "When it was raised.") \
    F (STRING, message, _, .max = 500, .doc = "What was seen, and what to check.")
RECORD_DECLARE (anomaly, ANOMALY)

/*  A row of LEDGER_ANOMALIES. */
#define FINDING(F) \
    F (RECORD, anomaly, anomaly, .doc = "What users see.") \
    F (STRING, detail, _, .max = 100, .doc = "With the rule and the subject, it names the cause.") \
    F (INT, clock_ms, _, .unit = "ms of the cluster clock", .doc = "When it was raised.")
RECORD_DECLARE (finding, FINDING)

/*  A row of LEDGER_NETWORKS. */
#define KNOWN_NETWORKS(F) \
    F (STRINGS, networks, _, .max = KNOWN_NETWORKS_MAX, .doc = "From which the node has connected, the oldest first.") \
    F (STRINGS, masters, _, .max = 96, .doc = "To which it has connected: 16 digits of each key.")
RECORD_DECLARE (known_networks, KNOWN_NETWORKS)

/*  ---- the API ---------------------------------------------------------------------------- */

#define ANOMALY_QUERY(F) \
    F (STRING, rule, _, .max = 200, .doc = "Only anomalies of this rule.") \
    F (STRING, subject, _, .max = 200, .doc = "Only anomalies of this site, address or node.") \
    F (UINT, since_ms, _, .name = "since", .max = 9007199254740991, .unit = "ms", .doc = "Only anomalies that are at most this old; 0: all.") \
    F (UINT, limit, _, .def = "100", .min = 1, .max = ANOMALIES_MAX, .doc = "How many at most.")
RECORD_DECLARE (anomaly_query, ANOMALY_QUERY)

#define ANOMALY_LIST(F) \
    F (RECORDS, anomalies, anomaly, .max = ANOMALIES_MAX, .doc = "The newest first.") \
    F (STRING, note, _, .max = 300, .doc = "Always empty.")
RECORD_DECLARE (anomaly_list, ANOMALY_LIST)

/*  ---- between masters -------------------------------------------------------------------- */

/*  From "anomalies" to the same actor on the other masters, so that each one knows the sums. */
#define REFUSALS(F) F (RECORDS, refusals, refusal, .max = 1024, .doc = "What the sender has refused since its last message.")
RECORD_DECLARE (refusals, REFUSALS)

/*  ---- commands of the ledger ------------------------------------------------------------- */

/*  Stores those that are new, each with an event. */
#define RAISE_ANOMALIES(F) \
    F (RECORDS, findings, finding, .max = ANOMALY_BATCH_MAX, .doc = "Without their times.") \
    F (INT, time_ms, _, .doc = "When.") \
    F (INT, clock_ms, _, .doc = "The cluster clock.")
RECORD_DECLARE (raise_anomalies, RAISE_ANOMALIES)

#define SIGHTING(F) \
    F (KEY, node, _, .doc = "A worker, a master or a plugin.") \
    F (STRING, network, _, .min = 1, .max = 63, .doc = "The /16 or /32 from which it has connected.") \
    F (STRING, address, _, .max = 63, .doc = "Its address there.")
RECORD_DECLARE (sighting, SIGHTING)

/*  Stores the networks of nodes, and raises new_place for an unknown one. Masters may see one node at
    different addresses, so its first connection to each master raises nothing. */
#define NOTE_NETWORKS(F) \
    F (KEY, master, _, .doc = "The master that has seen the nodes.") \
    F (RECORDS, sightings, sighting, .max = ANOMALY_BATCH_MAX, .doc = "What the ledger did not have.") \
    F (INT, time_ms, _, .doc = "When.") \
    F (INT, clock_ms, _, .doc = "The cluster clock.")
RECORD_DECLARE (note_networks, NOTE_NETWORKS)

/* clang-format on */

/*  Returns the key, in the table meta, of the number of all anomalies of a rule. */
ledger_key_t anomaly_counter_key (const char *rule);

enum { KNOWN_MASTER_SIZE = 17 };
/*  Writes a master as known_networks names it. Returns text. */
const char *known_networks_master (const record_key_t *master, char text[KNOWN_MASTER_SIZE]);
