/*  status_raft - nexus status --raft: the consensus state of each master */
#include "cli/cluster/status_raft.h"

#include "cli/common/client_options.h"
#include "cli/common/command.h"
#include "cli/common/table.h"

#include <inttypes.h>

static figure_t of_limit (uint64_t used, uint64_t limit)
{
    figure_t text;
    snprintf (text.text, sizeof (text.text), "%.12s of %.12s", figure_bytes (used).text,
              figure_bytes (limit).text);
    return text;
}

static figure_t milliseconds (uint64_t p50_us, uint64_t p99_us)
{
    figure_t text;
    snprintf (text.text, sizeof (text.text), "%.2f / %.2f ms", (double)p50_us / 1e3,
              (double)p99_us / 1e3);
    return text;
}

static void print_masters (const raft_overview_t *raft)
{
    static const char titles[] = "master,role,>term,leader,>commit,>applied,>log,>on disk,"
                                 ">timeout,>flush p50/p99,>space,>elections";
    enum { COLUMNS = 12 };
    table_t *table = table_new ("elections,space,flush p50/p99,on disk,timeout,log,leader");
    table_headers (table, titles);
    for (size_t i = 0; i < raft->masters.count; i++) {
        const raft_master_t *master = &raft->masters.items[i];
        const raft_view_t *view = &master->view;
        table_cell (table, "%s", master->name);
        if (!master->answered) {
            table_cell (table, "no answer");
            for (size_t j = 2; j < COLUMNS; j++)
                table_cell (table, "%s", "");
            continue;
        }
        table_cell (
            table, "%s%s%s",
            *view->refused ? "refused" : record_choice_name (&raft_view_role_choices, view->role),
            view->voter || *view->refused ? "" : " (learner)", view->damaged ? " (impaired)" : "");
        table_cell (table, "%" PRIu64, view->term);
        table_cell (table, "%s", master->leader);
        table_cell (table, "%" PRIu64, view->commit);
        table_cell (table, "%" PRIu64, view->applied);
        table_cell (table, "%" PRIu64 "-%" PRIu64, view->first, view->last);
        table_cell (table, "%" PRIu64, view->durable);
        table_cell (table, "%" PRIu64 " ms", view->election_timeout_ms);
        table_cell (table, "%s", milliseconds (view->flush_p50_us, view->flush_p99_us).text);
        table_cell (table, "%s", of_limit (view->log_used_bytes, view->log_limit_bytes).text);
        table_cell (table, "%" PRIu64, view->elections);
    }
    table_show (&table, 0);
}

static void print_peers (const raft_master_t *leader)
{
    table_t *table = table_new ("size in flight,in flight,on disk,round trip p50/p99");
    table_headers (table, "peer,state,>on disk,>lag,>in flight,>size in flight,"
                          ">round trip p50/p99,>last contact");
    for (size_t i = 0; i < leader->view.peers.count; i++) {
        const raft_peer_view_t *peer = &leader->view.peers.items[i];
        table_cell (table, "%s", peer->name);
        table_cell (table, "%s%s",
                    peer->active ? record_choice_name (&raft_view_state_choices, peer->state)
                                 : "no answer",
                    peer->learner ? " (learner)" : "");
        table_cell (table, "%" PRIu64, peer->match);
        table_cell (table, "%" PRIu64, peer->lag);
        table_cell (table, "%" PRIu64, peer->in_flight);
        table_cell (table, "%s", figure_bytes (peer->in_flight_bytes).text);
        table_cell (table, "%s", milliseconds (peer->round_trip_us, peer->round_trip_p99_us).text);
        table_cell (table, "%s",
                    peer->last_contact_ms < 0 ? "never"
                                              : figure_duration (peer->last_contact_ms).text);
    }
    printf ("\nReplication from the leader %s (term %" PRIu64 ", heartbeat every %" PRIu64
            " ms):\n",
            leader->name, leader->view.term, leader->view.heartbeat_ms);
    table_show (&table, 0);
}

static void print_raft (const void *value)
{
    const raft_overview_t *raft = value;
    print_masters (raft);
    for (size_t i = 0; i < raft->masters.count; i++)
        if (raft->masters.items[i].view.role == RAFT_VIEW_LEADER && raft->masters.items[i].answered)
            print_peers (&raft->masters.items[i]);
    for (size_t i = 0; i < raft->masters.count; i++)
        if (*raft->masters.items[i].view.refused)
            printf ("\n%s: %s\n", raft->masters.items[i].name, raft->masters.items[i].view.refused);
    if (*raft->message)
        printf ("\n%s knows no leader: %s\n", raft->answered_by, raft->message);
}

int status_raft (client_t *client, const options_t *options)
{
    return client_print (client, options, "/api/v1/raft", NULL, &raft_overview_record, print_raft);
}
