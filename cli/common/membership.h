/*  membership - prints the size of an elastic job, the shares of its ranks, and who came and went */
#pragma once

#include "actors/protocol/messages/api.h"
#include "cli/client/client.h"
#include "cli/common/table.h"

/*  Returns "4", or for an elastic job "2 to 16". */
figure_t membership_name_range (const gang_t *gang);
/*  Returns "5 (min 2, max 16)". */
figure_t membership_name_size (const job_membership_t *membership);

/*  Prints at most so many ranks, those with the largest share first. */
void membership_print_shares (const job_membership_t *membership, size_t most);

/*  Reads the last events in which ranks of a job joined or left. Returns none after a failure. */
event_list_t membership_fetch_changes (client_t *client, const char *job_id, arena_t *arena);
void membership_print_changes (const event_list_t *changes, const char *job_id, size_t most);
