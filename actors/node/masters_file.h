/*  masters_file - the list of masters in a node's directory

    A master's DIR/founders contains the initial masters of its cluster, or says that the master
    joined an existing cluster. It is written at the first start and never changes, even if the
    configuration file does.

    A worker's DIR/masters contains the newest list of masters that it received. So it finds the
    masters after a restart, even if its configuration file is old.

    transport/record_file.h describes the format of both files.
*/
#pragma once

#include "actors/protocol/messages/cluster.h"
#include "runtime/behaviour.h"

/* clang-format off */
#define MASTERS_FILE(F) \
    F (BOOL, joined, _, .doc = "The node joined an existing cluster.") \
    F (UINT, index, _, .doc = "Log index of the configuration that the list is from; 0: from the configuration file.") \
    F (RECORDS, masters, master, .max = 96, .doc = "The masters.")
/* clang-format on */
RECORD_DECLARE (masters_file, MASTERS_FILE)

/*  Reads the file into *value; its memory is in the arena. Returns -1 with NEXUS_NOT_FOUND if
    the file does not exist, or with another reason if it is damaged or cannot be read. */
int masters_file_load (const char *path, arena_t *arena, masters_file_t *value,
                       nexus_error_t *error);
/*  Writes the file. The file is durable when this returns 0. */
int masters_file_save (const char *path, const masters_file_t *value, nexus_error_t *error);

/*  "masters_file": an I/O actor that writes each master_list from a local actor to the file. Its
    argument is the path. If it cannot write the file, it only logs the error, because the
    configuration file names masters, too. */
extern const behaviour_t masters_file_behaviour;
