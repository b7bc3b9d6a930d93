/*  worker_terms - what the owner of a worker lets jobs and their users do */
#include "actors/protocol/messages/worker_terms.h"

/* clang-format off */
#define RECORD_SELF terms_get_t
RECORD_DEFINE (terms_get, 1110, 0, "Asks a worker what its owner permits.", TERMS_GET)
#undef RECORD_SELF
#define RECORD_SELF worker_terms_t
RECORD_DEFINE (worker_terms, 1111, 0, "What the owner of a worker permits.", WORKER_TERMS)
#undef RECORD_SELF
#define RECORD_SELF users_check_t
RECORD_DEFINE (users_check, 1112, 0, "Asks a master which of these users it does not know.", USERS_CHECK)
#undef RECORD_SELF
#define RECORD_SELF unknown_users_t
RECORD_DEFINE (unknown_users, 1113, 0, "The names that no user has.", USERS_CHECK)
#undef RECORD_SELF
#define RECORD_SELF worker_terms_query_t
RECORD_DEFINE (worker_terms_query, 0, 0, "Asks what the owner of a worker permits.", WORKER_TERMS_QUERY)
#undef RECORD_SELF
/* clang-format on */
