/*  drill - nexus drill: cuts a site off for a time, and shows what that has done */
#pragma once

#include "cli/command.h"

extern const command_t command_drill_cut;
extern const command_t command_drill_show;
extern const command_t command_drill_list;
