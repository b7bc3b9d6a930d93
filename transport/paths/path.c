#include "transport/paths/path.h"

/* clang-format off */
RECORD_ENUM_DEFINE (path_kind, PATH_KINDS)

#define RECORD_SELF path_find_t
RECORD_DEFINE (path_find, 320, 0, "Asks how to reach a peer.", PATH_FIND)
#undef RECORD_SELF
#define RECORD_SELF path_found_t
RECORD_DEFINE (path_found, 321, 0, "The endpoints of a peer.", PATH_FOUND)
#undef RECORD_SELF
#define RECORD_SELF path_changed_t
RECORD_DEFINE (path_changed, 322, 0, "The addresses of a peer have changed.", PATH_CHANGED)
#undef RECORD_SELF
#define RECORD_SELF path_report_t
RECORD_DEFINE (path_report, 323, 0, "How a link reaches a peer.", PATH_REPORT)
#undef RECORD_SELF
#define RECORD_SELF path_t
RECORD_DEFINE (path, 0, 0, "The way to another worker.", PATH)
#undef RECORD_SELF
#define RECORD_SELF paths_get_t
RECORD_DEFINE (paths_get, 324, 0, "Asks a worker for its paths.", PATHS_GET)
#undef RECORD_SELF
#define RECORD_SELF path_list_t
RECORD_DEFINE (path_list, 325, 0, "The paths of a worker.", PATH_LIST)
#undef RECORD_SELF
/* clang-format on */
