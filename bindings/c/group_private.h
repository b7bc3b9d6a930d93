/*  group_private - what the files of a group share */
#pragma once

#include "nexus.h"

#include "actors/aggregator/contributor/contributor.h"
#include "actors/aggregator/coordinator/participant_actor.h"
#include "actors/collective/communicator.h"
#include "runtime/host.h"
#include "runtime/supervisor.h"
#include "transport/link.h"

struct nexus_group {
    arena_t arena; /* of task */
    task_file_t task;
    keypair_t key;
    keyring_t *keyring;
    log_t *log;
    runtime_t *runtime;
    zactor_t *link;
    zactor_t *data; /* a supervisor with the lane, the communicator and the participant */
    zactor_t *contributor;
    link_config_t link_config;
    link_config_t lane_config;
    child_t data_actors[3];
    supervisor_spec_t data_spec;
    communicator_args_t communicator_args;
    participant_shared_t *participant;
    uint64_t session; /* how many groups this process has joined before */
    contributor_args_t args;
    contributor_shared_t shared;
    memory_client_t *memory; /* shared with the worker; or NULL */
    int ended_fd;            /* an eventfd: counts calls that have ended */
    char name[64];
    int64_t join_ms;
    atomic_bool has_left_out_value; /* nexus_report has warned of that */
};

/*  What a process has only once. A simulation of several processes exchanges it. */
typedef struct {
    atomic_bool has_joined;
    _Atomic (nexus_group_t *) group;
    pthread_rwlock_t lock; /* readers keep the group alive */
    uint64_t sessions;     /* groups that the process has joined */
} group_process_t;
extern group_process_t group_process;

/*  Returns -1 with an error if this process can't use the group. */
int group_check (const nexus_group_t *group, nexus_error_t *error);
/*  Keeps the group of that session alive until group_exit. Returns -1 with an error if the process has
    left it, or can't use it. For objects that may outlive their group. */
int group_enter (uint64_t session, nexus_error_t *error);
void group_exit (void);

/*  Sends a message to a local actor. */
void group_tell (const nexus_group_t *self, const char *actor, const record_t *kind,
                 const void *body);
/*  Sends a request to a local actor and waits. ret_reply may be NULL. */
int group_ask (const nexus_group_t *self, const char *actor, const record_t *kind, const void *body,
               message_t **ret_reply, nexus_error_t *error);

/*  Returns a call for nexus_wait. The time in which a call listens is not counted as waiting. */
nexus_call_t *call_new (nexus_group_t *group, bool listens);
/*  Ends it, on any thread. error may be NULL. */
void call_end (nexus_call_t *self, const nexus_error_t *error);
