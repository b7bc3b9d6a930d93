/*  shown_files - which files of its machine an isolated task needs

    Each function adds some to a view. Add the hidden and the shared ones first: the others leave alone
    what these have decided.
*/
#pragma once

#include "actors/executor/sandbox/view.h"
#include "runtime/log.h"
#include "runtime/record/record.h"

/*  Where a task in an image finds the files of its worker. */
#define IMAGE_NEXUS  "/.nexus"             /* the program, libnexus, and python/ */
#define IMAGE_HOST   IMAGE_NEXUS "/host"   /* the libraries that these need, and their ld.so */
#define IMAGE_DRIVER IMAGE_NEXUS "/driver" /* the libraries and programs of the GPUs' driver */

/*  Where Nexus is installed. Each may be NULL. */
typedef struct {
    const char *program_dir, *python;
} installation_t;

/*  How tasks find the worker's Python although their home is another one. Each may be NULL. */
typedef struct {
    const char *path;      /* goes before their PATH, which has a wrapper such as that of pyenv */
    const char *user_base; /* PYTHONUSERBASE */
} python_places_t;

/*  Adds tasks.share. Returns -1 with an error if one cannot be shared, and adds the others all the same. */
int shown_files_add_shares (view_t *view, const record_strings_t *shares, nexus_error_t *error);
/*  Adds the system's folders and Nexus, or what an image lacks of them. */
void shown_files_add_system (view_t *view, const installation_t *nexus);
/*  Gives an image the machine's nccl.conf. */
void shown_files_add_nccl_conf (view_t *view);
/*  /etc/resolv.conf may be a link to a file that is replaced when the network changes. For Landlock, the first
    function adds the folder of that file, if a service has one in /run. For mounts, the second one puts a
    copy in its place. */
void shown_files_add_resolver_folder (view_t *view);
void shown_files_use_resolver (view_t *view, const char *copy);
/*  Runs the python3 of the PATH to find its files, and warns if it fails. The texts are in the view's arena. */
python_places_t shown_files_add_python (view_t *view, log_t *log);
/*  Adds a program of the PATH. Returns false if it is missing. */
bool shown_files_add_program (view_t *view, const char *name);
/*  gpus: the device files of the job's GPUs; NULL: they are not known, so it gets all. */
void shown_files_add_devices (view_t *view, const record_strings_t *gpus);
/*  For a task that sees all else: hides the device files of other GPUs. Returns false if there are none. */
bool shown_files_hide_gpus (view_t *view, const record_strings_t *gpus);
