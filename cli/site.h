/*  site - nexus site list and set, and the cost of a job */
#pragma once

#include "actors/protocol/api_cost.h"
#include "cli/command.h"
#include "runtime/record/units.h"

extern const command_t command_site_list, command_site_set;

/*  Prints the line "Cost" of nexus job show; nothing for a job without prices and traffic. */
void site_print_cost (const cost_info_t *cost, bool ended);
