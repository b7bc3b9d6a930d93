/*  settings - which settings of its machine a worker gives to jobs

    One table says what becomes of each variable. It serves ranks, set-ups, images and the worker's service.
    other_variables.h decides by the value about those that it lacks.
    An isolated task has another home, and an image also another /etc. So it gets what the files of pip, uv,
    conda and NCCL say there as variables (tool_files.h).

    A password in a variable is the owner's gift. One in a file is not, and never reaches a job.
*/
#pragma once

#include "actors/executor/sandbox/view.h"
#include "runtime/log.h"

typedef enum {
    SETTING_UNKNOWN,
    SETTING_OF_LIBRARY, /* as unknown, but its words are no secrets */
    SETTING_OF_LAUNCH,  /* it describes the worker's own process: its launcher, its terminal, its cores */
    SETTING_SECRET,
    SETTING_PERSONAL,    /* a habit of the owner, such as the cache of an installer */
    SETTING_UNSUPPORTED, /* it says where packages come from, but no variable can give it to a job */

    /*  A service keeps this kind and all later ones. */
    SETTING_OF_WORKER,
    SETTING_OF_USER,
    SETTING_OF_SYSTEM, /* not for an image */
    SETTING_OF_TMP,    /* not for an isolated task */

    /*  A task gets these if it sees their paths. */
    SETTING_PLAIN,
    SETTING_FILE,   /* isolated tasks see the file */
    SETTING_SOURCE, /* for installers; an image's own value stays */
    SETTING_STORE,  /* a folder for downloads, which is of use also if it is read-only */
    SETTING_CACHE   /* a folder that is of no use then */
} setting_kind_t;

typedef struct {
    const char *name, *value;
    setting_kind_t kind;
    const char *file, *key; /* where it is written; NULL: it is a variable of the worker */
    const char *whole;      /* with file: the variable that gives jobs such a file */
    bool has_password;
} setting_t;

typedef struct {
    setting_t *items;
    size_t count;
} settings_t;

/*  The variable that names the user of the cluster who has started the worker. */
#define SETTINGS_OWNER_VARIABLE "NEXUS_WORKER_OWNER"

setting_kind_t setting_find_kind (const char *name);
/*  Returns true if other_variables.h decides about it. */
bool setting_is_other (const setting_t *self);
/*  Returns true if the worker's variables belong to this user of the cluster. Accepts NULL. */
bool settings_is_owner (const char *user);

/*  Returns the settings of this process. view: of an isolated task, or NULL. The arena must have no limit. */
settings_t settings_read (const view_t *view, arena_t *arena);

typedef struct {
    bool passes;
    const char *note; /* why it does not work as in the owner's shell, and the remedy; or NULL */
} setting_verdict_t;

/*  Decides about a setting of the last group for a task with this view, or NULL. A note has neither a value nor a
    path, so the job's user may read it. */
setting_verdict_t setting_judge (const setting_t *self, const view_t *view, arena_t *arena);

/*  Tells the machine's owner what tasks with this view, or NULL, get from files, and what they do not get. */
void settings_log (const view_t *view, log_t *log);
