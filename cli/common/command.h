/*  command - what the commands of the nexus program have in common

    Each command is one of these structs, in its own file, and one line of the table in main.c. The
    program uses the table to find the command, to check the arguments, and to write --help and
    docs/reference.md. A name of two words ("job submit") is a command of a group.
*/
#pragma once

#include "cli/common/options.h"
#include "runtime/buffer.h"

typedef struct {
    const char *section;   /* in nexus --help: a heading above this command; or NULL */
    const char *name;      /* "job submit" */
    const char *arguments; /* "KEY [VALUE...]": one word each, optional ones in brackets; or NULL */
    const char *summary;   /* begins with a verb; at most 50 characters, without a full stop */
    const char *details;   /* more help, in lines of at most 80 characters; or NULL */
    const char *example;   /* command lines, at most 78 characters each */
    const option_t *options;
    size_t options_end;              /* after so many arguments; 0: only at "--" */
    int (*run) (options_t *options); /* prints errors; returns the exit code */
    int (*run_words) (int argc,
                      char **argv); /* instead of run: reads its options and --help itself */
} command_t;

extern const command_t command_up;
extern const command_t command_down;
extern const command_t command_invite;
extern const command_t command_master;
extern const command_t command_worker;
extern const command_t command_doctor;
extern const command_t command_login;
extern const command_t command_logout;
extern const command_t command_context;
extern const command_t command_context_use;
extern const command_t command_fingerprint;
extern const command_t command_authority;
extern const command_t command_token_create;
extern const command_t command_token_list;
extern const command_t command_token_revoke;
extern const command_t command_token_rotate;
extern const command_t command_master_list;
extern const command_t command_master_invite;
extern const command_t command_master_add;
extern const command_t command_master_promote;
extern const command_t command_master_remove;
extern const command_t command_master_transfer;
extern const command_t command_key;
extern const command_t command_root;
extern const command_t command_status;
extern const command_t command_top;
extern const command_t command_job_submit;
extern const command_t command_job_rehearse;
extern const command_t command_job_list;
extern const command_t command_job_show;
extern const command_t command_job_watch;
extern const command_t command_job_logs;
extern const command_t command_job_top;
extern const command_t command_job_stack;
extern const command_t command_job_metrics;
extern const command_t command_job_fetch;
extern const command_t command_job_model;
extern const command_t command_job_exec;
extern const command_t command_job_forward;
extern const command_t command_job_stop;
extern const command_t command_job_resume;
extern const command_t command_job_purge;
extern const command_t command_storage;
extern const command_t command_worker_list;
extern const command_t command_worker_show;
extern const command_t command_worker_paths;
extern const command_t command_scaling;
extern const command_t command_worker_drain;
extern const command_t command_worker_undrain;
extern const command_t command_worker_trust;
extern const command_t command_worker_status;
extern const command_t command_worker_pause;
extern const command_t command_worker_resume;
extern const command_t command_worker_restart;
extern const command_t command_worker_reload;
extern const command_t command_worker_rotate;
extern const command_t command_worker_remove;
extern const command_t command_worker_token;
extern const command_t command_secret_set;
extern const command_t command_secret_list;
extern const command_t command_secret_remove;
extern const command_t command_kv_put;
extern const command_t command_kv_get;
extern const command_t command_kv_delete;
extern const command_t command_kv_list;
extern const command_t command_plugin_add;
extern const command_t command_plugin_run;
extern const command_t command_plugin_list;
extern const command_t command_plugin_remove;
extern const command_t command_events;
extern const command_t command_anomalies;
extern const command_t command_drill_cut;
extern const command_t command_drill_show;
extern const command_t command_drill_list;
extern const command_t command_site_list;
extern const command_t command_site_set;
extern const command_t command_user_list;
extern const command_t command_user_set;
extern const command_t command_dashboard;
extern const command_t command_audit_list;
extern const command_t command_audit_export;
extern const command_t command_audit_verify;
extern const command_t command_api;
extern const command_t command_api_list;
extern const command_t command_cluster_roots;
extern const command_t command_cluster_rotate_root;
extern const command_t command_cluster_retire_root;
extern const command_t command_backup;
extern const command_t command_restore;
extern const command_t command_reference;
extern const command_t command_completion;
extern const command_t command_simulate;
extern const command_t command_check_history;

/*  The commands, in the order of nexus --help. */
extern const command_t *const commands[];
extern const size_t commands_count;

/*  Prints what can stand in place of the last word, and its summary after a tab: a line for each. */
void completion_print (int argc, char **argv);

/*  If this is process 1 of a container, continues in a child process. The first process then
    only passes on signals and reaps orphaned processes. */
void init_if_first (void);

/*  Returns whether the last argument may be repeated. */
bool command_takes_any_number (const command_t *command);
/*  Checks the number of arguments, and that no required one is empty. Prints the warnings (options.h).
    After an error, prints it and returns EX_USAGE (64). */
int command_check_arguments (const command_t *command, const options_t *options);

/*  Prints "nexus: TEXT" on standard error. Returns the error's exit code (sysexits.h). */
int command_fail (const nexus_error_t *error);
/*  Does the same for a file that the user named. Damaged data in it is wrong input (65). */
int command_fail_input (const nexus_error_t *error);
/*  Does the same for options and arguments that cannot be combined. Returns EX_USAGE (64). */
int command_fail_usage (const char *text);

/*  Records what the command has created. Call this before that is printed on standard output. If
    the output cannot be written, command_finish prints it on standard error. */
void command_created (const char *what, const char *id);

/*  Call this before a secret is printed. If standard output is a file that others can read,
    makes it readable only by its owner, or prints a warning. */
void command_hide_output (void);
/*  Does the same for standard error. */
void command_hide_errors (void);

/*  Closes standard output at the end of every command. Returns the command's exit code. If the
    command succeeded but its output could not be written, prints an error and returns EX_IOERR. */
int command_finish (int code);

/*  Returns whether to use colours: on a terminal, unless NO_COLOR is set (no-color.org). */
bool command_colours (int fd);

/*  Exit codes that report the result of a job. */
enum {
    EXIT_JOB_SUCCEEDED = 0,
    EXIT_JOB_FAILED = 1,
    EXIT_JOB_NOT_PLACED = 2, /* accepted, but still waits for free resources */
    EXIT_JOB_CANCELLED = 3,
    EXIT_JOB_TIMED_OUT = 4
};
