/*  api_paths - the records of the operation that lists the paths between workers */
#include "actors/protocol/messages/api_paths.h"

/* clang-format off */
#define RECORD_SELF path_query_t
RECORD_DEFINE (path_query, 0, 0, "Which paths.", PATH_QUERY)
#undef RECORD_SELF
#define RECORD_SELF worker_path_t
RECORD_DEFINE (worker_path, 0, 0, "The way from a worker to another one.", WORKER_PATH)
#undef RECORD_SELF
#define RECORD_SELF worker_paths_t
RECORD_DEFINE (worker_paths, 0, 0, "Paths between workers.", WORKER_PATHS)
#undef RECORD_SELF
/* clang-format on */
