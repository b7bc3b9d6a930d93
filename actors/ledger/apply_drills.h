/*  apply_drills - commands that start a drill and store its report */
#pragma once

#include "actors/ledger/application.h"
#include "actors/protocol/tables/drill.h"

int apply_start_drill (application_t *self, const void *body);
int apply_advance_drill (application_t *self, const void *body);
