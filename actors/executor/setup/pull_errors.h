/*  pull_errors - what an error of skopeo means */
#pragma once

typedef enum {
    PULL_MAY_RECOVER, /* also each error that is not known */
    PULL_OF_WORKER,   /* it stays, but another worker may succeed */
    PULL_REFUSED      /* no other attempt can mend it */
} pull_outlook_t;

typedef struct {
    const char *words;
    pull_outlook_t outlook;
    const char *advice; /* it follows the error; or empty */
} pull_error_t;

const pull_error_t *pull_error_find (const char *output);
