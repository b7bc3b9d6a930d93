/*  api_sites - the records of the operations on sites */
#include "actors/protocol/tables/api_sites.h"

/* clang-format off */
#define RECORD_SELF site_request_t
RECORD_DEFINE (site_request, 0, 0, "New prices of a site.", SITE_REQUEST)
#undef RECORD_SELF
#define RECORD_SELF site_query_t
RECORD_DEFINE (site_query, 0, 0, "Which paths between sites to list.", SITE_QUERY)
#undef RECORD_SELF
#define RECORD_SELF site_info_t
RECORD_DEFINE (site_info, 0, 0, "A site, with its prices and its nodes.", SITE_INFO)
#undef RECORD_SELF
#define RECORD_SELF site_list_t
RECORD_DEFINE (site_list, 0, 0, "The sites, and the paths between them.", SITE_LIST)
#undef RECORD_SELF
/* clang-format on */
