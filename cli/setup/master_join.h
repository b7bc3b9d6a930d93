/*  master_join - what a new master asks the cluster, with an invitation (invitation.h) */
#pragma once

#include "actors/protocol/messages/invitation.h"
#include "cli/client/cluster_access.h"
#include "cli/common/options.h"

typedef struct {
    invitation_t invitation;
    cluster_access_t masters;
    const char *authority; /* PEM, with the fingerprint of the invitation */
    bool refused;          /* the cluster has answered that it does not accept the request */
} master_join_t;

/*  Reads --master and --token. */
int master_join_read (master_join_t *self, const options_t *options, nexus_error_t *error);

/*  Finds a master whose authority has the fingerprint of the invitation. Sends no request. */
int master_join_find (master_join_t *self, arena_t *arena, nexus_error_t *error);

/*  Makes own a learner, and gets the root key. Call master_join_find first. It can be repeated with
    the same key. dir is for a temporary file. */
int master_join_ask (master_join_t *self, const char *dir, const keypair_t *key,
                     const peer_config_t *own, arena_t *arena, master_join_result_t *result,
                     cluster_root_t *ret_root, nexus_error_t *error);
