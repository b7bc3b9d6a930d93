/*  model - defines the records of models, and reads the paths of their checkpoints */
#include "actors/protocol/messages/model.h"

#include <stdlib.h>

/* clang-format off */
#define RECORD_SELF saved_model_t
RECORD_DEFINE (saved_model, 0, 0, "A model of a training on the masters.", SAVED_MODEL)
#undef RECORD_SELF
#define RECORD_SELF model_list_t
RECORD_DEFINE (model_list, 0, 0, "The models of a job.", MODEL_LIST)
#undef RECORD_SELF
/* clang-format on */

enum { ORDER_DIGITS = 18 };

static bool is_in_folder (const char *path)
{
    return strncmp (path, GROUP_FOLDER "/", strlen (GROUP_FOLDER "/")) == 0;
}

int64_t model_path_order (const char *path)
{
    if (!is_in_folder (path))
        return -1;
    const char *name = path + strlen (GROUP_FOLDER "/");
    const size_t digits = strspn (name, "0123456789");
    if (!digits || digits > ORDER_DIGITS || name[digits] != '-')
        return -1;
    const char *rank = name + digits + 1;
    return strcmp (rank + strspn (rank, "0123456789"), ".state") == 0 ? strtoll (name, NULL, 10)
                                                                      : -1;
}

bool model_part_has (const char *part, const char *path)
{
    if (!part || !*part)
        return true;
    return strcmp (part, PART_OWN) == 0 ? !is_in_folder (path) : strcmp (part, path) == 0;
}
