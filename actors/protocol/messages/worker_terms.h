/*  worker_terms - what the owner of a worker lets jobs and their users do

    The terms are not in the ledger: a master asks the worker. So the owner's paths are in no event and no
    backup, and each caller gets only those that its jobs could list. Ids: 1110-1113.
*/
#pragma once

#include "runtime/record/record.h"

#define OWNER_ACTOR "owner"

/* clang-format off */

#define TERMS_GET(F) F (BOOL, unused, _, .since = 4, .doc = "Not used.")
RECORD_DECLARE (terms_get, TERMS_GET)

#define WORKER_TERMS_QUERY(F) F (STRING, worker_id, _, .since = 4, .max = 511, .doc = "The worker's name.")
RECORD_DECLARE (worker_terms_query, WORKER_TERMS_QUERY)

#define WORKER_TERMS(F) \
    F (BOOL, known, _, .since = 4, .doc = "The worker has answered. False: it is silent, and only unknown_users is set.") \
    F (STRINGS, shares, _, .since = 4, .max = 64, .doc = "The paths that isolated jobs may read. With :rw at its end, they may also write there.") \
    F (BOOL, shares_hidden, _, .since = 4, .doc = "It has shares, but the caller may run no job there, and is no admin.") \
    F (BOOL, no_exec, _, .since = 4, .doc = "It refuses nexus job exec.") \
    F (BOOL, no_forward, _, .since = 4, .doc = "It refuses nexus job forward.") \
    F (STRINGS, unknown_users, _, .since = 4, .max = 256, .doc = "The names in its tasks.users that no token of the cluster has.")
RECORD_DECLARE (worker_terms, WORKER_TERMS)

/*  A request of a worker to "gateway". The reply is an unknown_users. */
#define USERS_CHECK(F) F (STRINGS, names, _, .since = 4, .max = 256, .doc = "Names of users.")
RECORD_DECLARE (users_check, USERS_CHECK)
RECORD_DECLARE (unknown_users, USERS_CHECK)

/* clang-format on */
