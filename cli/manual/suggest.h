/*  suggest - finds the command that the user meant by an unknown one

    It knows the names that kubectl, docker and Slurm use, and corrects typing errors.
*/
#pragma once

#include "cli/common/command.h"

/*  Returns the command for the words that were typed ("jobs", "worker ls", "statsu"), or NULL. */
const command_t *suggest_command (const char *words);
