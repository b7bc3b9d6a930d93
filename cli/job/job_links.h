/*  job_links - shows what each site of a job sends in an exchange, and so why its aggregators are where they are */
#pragma once

#include "actors/protocol/tables/api_sites.h"
#include "cli/client/client.h"

/*  Returns the sites of the cluster; none if the job's ranks are at one site, or if the request fails. */
site_list_t job_links_fetch (client_t *client, const job_detail_t *detail, arena_t *arena);
/*  Prints nothing unless each part has a ready copy, and the link of each of the job's sites is known. */
void job_links_print (const job_detail_t *detail, const site_list_t *sites);
