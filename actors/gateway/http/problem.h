/*  problem - an error as the body of an HTTP response (RFC 9457) */
#pragma once

#include "actors/protocol/messages/api.h"

#define PROBLEM_TYPE "application/problem+json"

/*  Returns the standard text of an HTTP status, for example "Not Found". */
const char *problem_title (int status);

/*  Returns the error as JSON text, to be released with free; NULL if memory runs out. faults may
    be NULL. */
char *problem_json (int status, const char *code, const char *detail,
                    const record_faults_t *faults);
