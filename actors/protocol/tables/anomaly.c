/*  anomaly - what the rules have found, and the networks of each key */
#include "actors/protocol/tables/anomaly.h"

#include <stdio.h>

/* clang-format off */
RECORD_ENUM_DEFINE (anomaly_rule, ANOMALY_RULES)
#define RECORD_SELF anomaly_t
RECORD_DEFINE (anomaly, 0, 0, "Something unusual in the traffic or the connections of the cluster.", ANOMALY)
#undef RECORD_SELF
#define RECORD_SELF finding_t
RECORD_DEFINE (finding, 0, 0, "An anomaly and its cause.", FINDING)
#undef RECORD_SELF
#define RECORD_SELF known_networks_t
RECORD_DEFINE (known_networks, 0, 0, "The networks from which a node has connected.", KNOWN_NETWORKS)
#undef RECORD_SELF
#define RECORD_SELF anomaly_query_t
RECORD_DEFINE (anomaly_query, 0, 0, "Which anomalies.", ANOMALY_QUERY)
#undef RECORD_SELF
#define RECORD_SELF anomaly_list_t
RECORD_DEFINE (anomaly_list, 0, 0, "Anomalies.", ANOMALY_LIST)
#undef RECORD_SELF
#define RECORD_SELF refusals_t
RECORD_DEFINE (refusals, 645, 0, "Keys and tokens that a master has refused.", REFUSALS)
#undef RECORD_SELF
#define RECORD_SELF raise_anomalies_t
RECORD_DEFINE (raise_anomalies, 650, 0, "Record anomalies.", RAISE_ANOMALIES)
#undef RECORD_SELF
#define RECORD_SELF sighting_t
RECORD_DEFINE (sighting, 0, 0, "From where a node has connected.", SIGHTING)
#undef RECORD_SELF
#define RECORD_SELF note_networks_t
RECORD_DEFINE (note_networks, 651, 0, "Record from where nodes have connected.", NOTE_NETWORKS)
#undef RECORD_SELF
/* clang-format on */

ledger_key_t anomaly_counter_key (const char *rule)
{
    char text[80];
    snprintf (text, sizeof text, "anomalies/%s", rule);
    return ledger_key_text (text);
}

const char *known_networks_master (const record_key_t *master, char text[KNOWN_MASTER_SIZE])
{
    for (size_t i = 0; i < KNOWN_MASTER_SIZE / 2; i++)
        snprintf (text + 2 * i, 3, "%02x", master->bytes[i]);
    return text;
}
