/*  simulation - builds a cluster, and runs it with faults and then without */
#include "cli/simulate/simulation_private.h"

#include "cli/simulate/fault_kinds.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

void simulation_fail (simulation_t *self, const char *format, ...)
{
    if (self->failed)
        return;
    self->failed = true;
    char text[400];
    va_list args;
    va_start (args, format);
    vsnprintf (text, sizeof text, format, args);
    va_end (args);
    nexus_error_set (&self->error, NEXUS_CORRUPT, "%s", text);
}

record_key_t simulation_new_key (simulation_t *self)
{
    record_key_t key;
    for (size_t i = 0; i < sizeof key.bytes; i++)
        key.bytes[i] = (uint8_t)random_next (&self->random);
    return key;
}

const election_t *simulation_election (const simulation_t *self, unsigned master)
{
    const election_t *election = simulator_state (self->sim, master, "election", 0);
    return election && election->raft && !election->failed ? election : NULL;
}

/*  ---- after every step ------------------------------------------------------------------ */

static void watch (simulator_t *sim, void *context, unsigned node, bool received,
                   const message_t *message)
{
    (void)sim;
    simulation_t *self = context;
    if (node < self->master_count && received)
        raft_checks_received (self, &self->masters[node], message);
    else if (node < self->master_count)
        raft_checks_sent (self, &self->masters[node], message);
}

/*  Writes the state of a master's election to the trace when it changes. */
static void trace_election (simulation_t *self, simulated_master_t *master)
{
    static const char *const roles[] = {"follower", "pre-candidate", "candidate", "leader"};
    const election_t *election = simulation_election (self, master->number);
    if (!election)
        return;
    const raft_t *raft = election->raft;
    const char *vote = "-", *leader = "-";
    for (unsigned i = 0; i < self->master_count; i++) {
        uint64_t id = election_id (&self->keys[i]);
        vote = id == raft->vote ? self->masters[i].name : vote;
        leader = id == raft->leader ? self->masters[i].name : leader;
    }
    char text[sizeof master->traced];
    snprintf (text, sizeof text, "%s term=%" PRIu64 " vote=%s leader=%s commit=%" PRIu64,
              roles[raft->role], raft->term, vote, leader, raft->journal.committed);
    if (strcmp (text, master->traced) == 0)
        return;
    memcpy (master->traced, text, sizeof text);
    simulator_note (self->sim, "step %" PRIu64 ": %s is %s", simulator_steps (self->sim),
                    master->name, text);
}

static int observe (simulator_t *sim, void *context, nexus_error_t *error)
{
    simulation_t *self = context;
    unsigned node = simulator_last_node (sim);
    if (node < self->master_count) {
        simulated_master_t *master = &self->masters[node];
        for (unsigned i = raft_checks_turn (self, master, simulator_last_actor (sim)->actor); i;
             i--)
            master_faults_tempt (self, master);
        if (self->options.trace)
            trace_election (self, master);
    }
    if (!self->failed)
        return 0;
    *error = self->error;
    return -1;
}

/*  ---- the run --------------------------------------------------------------------------- */

int simulation_error (const simulation_t *self, nexus_error_t *error)
{
    const char *text = simulator_error (self->sim), *seed_end = strchr (text, ',');
    return nexus_error_set (error, NEXUS_CORRUPT, "%s", seed_end ? seed_end + 2 : text);
}

static int run (simulation_t *self, nexus_error_t *error)
{
    const simulation_options_t *options = &self->options;
    int64_t end_ns = options->faults_ms ? MS_TO_NS (options->faults_ms) : INT64_MAX / 2;
    uint64_t steps = options->steps ? options->steps : UINT64_MAX;
    simulator_result_t result = SIMULATOR_TIME;
    master_faults_begin (self);
    while (simulator_steps (self->sim) < steps && simulator_now (self->sim) < end_ns &&
           result != SIMULATOR_FAILED) {
        int64_t next_ns = master_faults_next (self), left_ns = end_ns - simulator_now (self->sim);
        result = simulator_run (self->sim, next_ns < left_ns ? next_ns : left_ns,
                                steps - simulator_steps (self->sim), master_faults_due, self);
    }
    if (result == SIMULATOR_FAILED)
        return simulation_error (self, error);
    return simulation_recover (self, error) ? -1
           : self->scenario->judge          ? self->scenario->judge (self, error)
                                            : 0;
}

static void fill_report (simulation_t *self, simulation_report_t *report)
{
    unsigned nodes = self->master_count + self->options.workers;
    *report = (simulation_report_t){.digest = simulator_digest (self->sim),
                                    .steps = simulator_steps (self->sim),
                                    .virtual_ms = NS_TO_MS (simulator_now (self->sim)),
                                    .terms = self->checks.terms,
                                    .entries = self->checks.committed,
                                    .restarts = self->boots > nodes ? self->boots - nodes : 0,
                                    .changes = self->checks.changes,
                                    .restored = self->checks.restored,
                                    .rotten = self->faults.rotten,
                                    .copies = self->faults.copies};
    self->scenario->report (self, report);
}

int simulation_complete (simulation_options_t *options, nexus_error_t *error)
{
    options->masters = options->masters ? options->masters : options->workers ? 3 : 5;
    options->profile = options->profile ? options->profile : "swarm";
    options->jobs = options->jobs ? options->jobs : 8;
    options->rest_ms = options->rest_ms ? options->rest_ms : 160000;
    if (!options->steps && !options->faults_ms && options->workers)
        options->faults_ms = 60000;
    else if (!options->steps && !options->faults_ms)
        options->steps = 20000;
    if (options->masters > SIMULATION_MASTERS_MAX || options->workers > SIMULATION_WORKERS_MAX ||
        options->jobs > SIMULATION_JOBS_MAX || options->clients > SIMULATION_CLIENTS_MAX ||
        options->faults_ms < 0 || options->rest_ms < 0)
        return nexus_error_set (error, NEXUS_INVALID,
                                "a simulation has at most %d masters, %d workers, %d jobs and %d "
                                "clients, and no negative times",
                                SIMULATION_MASTERS_MAX, SIMULATION_WORKERS_MAX, SIMULATION_JOBS_MAX,
                                SIMULATION_CLIENTS_MAX);
    if (!simulator_profile (options->profile))
        return nexus_error_set (error, NEXUS_NOT_FOUND,
                                "unknown profile \"%s\"; use calm, lan, wan or swarm",
                                options->profile);
    return 0;
}

static void build (simulation_t *self)
{
    uint64_t without = 0; /* known names can't fail */
    random_seed (&self->random, self->options.seed);
    self->sim = simulator_new (self->options.seed, simulator_profile (self->options.profile));
    fault_kinds_parse (self->scenario->without, &without, NULL);
    fault_kinds_leave_out (self->sim, self->options.without | without);
    if (self->options.workers && !self->options.wrong_clocks) {
        simulator_set (self->sim, SIMULATOR_SKEW_MS, 0);
        simulator_set (self->sim, SIMULATOR_JUMP_INTERVAL_MS, 0);
    }
    simulator_trace (self->sim, self->options.trace);
    /* With small messages, only some of the entries may arrive. */
    if (random_below (&self->random, 2))
        self->message_bytes_max = 1 + random_below (&self->random, 1000);
    simulated_masters_add (self);
    self->scenario->begin (self);
    simulated_master_add_copy (self);
    simulator_watch (self->sim, watch, self);
    simulator_observe (self->sim, observe, self);
}

int simulation_run (const simulation_options_t *options, simulation_report_t *ret_report,
                    nexus_error_t *error)
{
    simulation_options_t checked = *options;
    if (simulation_complete (&checked, error) == -1)
        return -1;
    simulation_t *self = memory_new (sizeof *self);
    self->options = checked;
    self->scenario = checked.scenario  ? checked.scenario
                     : checked.workers ? &job_scenario
                                       : &key_value_scenario;
    build (self);
    int rc = run (self, error);
    fill_report (self, ret_report);
    simulator_destroy (&self->sim);
    self->scenario->end (self);
    simulated_masters_free (self);
    raft_checks_free (&self->checks);
    free (self);
    return rc;
}
