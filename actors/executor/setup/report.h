/*  report - what the preparer tells its worker

    The preparer's standard input is a socket (SOCK_SEQPACKET). Each packet is a kind and a text. The
    preparer runs as a task, so the worker uses these texts only for that rank.
*/
#pragma once

#include <stdbool.h>

enum { REPORT_TEXT_MAX = 4200 };

typedef enum {
    REPORT_PHASE = 'p',    /* what the rank does now */
    REPORT_BUILD = 'b',    /* it adds an entry to the cache */
    REPORT_VARIABLE = 'v', /* NAME=value for the rank; the value of PATH goes before its own */
    REPORT_SCRIPT = 's',   /* the job's program is a script for the environment's Python */
    REPORT_PYTHON = 'y',   /* it is a Python, and that of the environment replaces it */
    REPORT_FAILURE = 'f',  /* why the set-up has failed */
    REPORT_IMAGE = 'i',    /* its digest, with a descriptor that keeps it in the cache */
    REPORT_LOCK = 'l'      /* with a descriptor that keeps the environment in the cache */
} report_kind_t;

typedef struct {
    char kind;
    char text[REPORT_TEXT_MAX];
    int fd; /* -1: none; the receiver closes it */
} report_t;

/*  Sends a report to the worker; fd may be -1. */
void report_send (report_kind_t kind, const char *text, int fd);
/*  Receives a report without waiting. Returns 1, 0 if there is none now, or -1 at the end. */
int report_receive (int socket, report_t *ret_report);
