/*  compiler_probe - asks the python3 on the PATH whether Triton can compile its modules (nexus/_compiler.py)

    torch.compile and TRL use Triton on a GPU. Most other programs run without it, so a lack is only a warning.
*/
#pragma once

#include "runtime/record/record.h"

/*  The messages of a worker's log. The first one has the answer as its reason. */
#define COMPILER_LACKS  "jobs with torch.compile or TRL cannot use this machine's GPUs"
#define COMPILER_RETURN "jobs with torch.compile or TRL can use this machine's GPUs now"

typedef struct {
    char text[200]; /* what is lacking, and the remedy; empty: nothing, or Python has not answered */
} compiler_lack_t;

/*  Waits for the answer, usually for less than a second, and at most for 45. package: the folder with the Python
    package. variables: PATH, and CC if there is one, as jobs get them; empty: as this process has them. */
compiler_lack_t compiler_probe_run (const char *package, record_strings_t variables);
