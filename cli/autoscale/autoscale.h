/*  autoscale - nexus autoscale: adds and removes machines as the queue changes */
#pragma once

#include "cli/common/command.h"

extern const command_t command_autoscale;
