/*  pages - prints a list that the API returns page by page */
#pragma once

#include "cli/common/options.h"
#include "cli/common/table.h"

enum { PAGES_ITEMS_MAX = 1000000 }; /* for --limit: all rows are in memory until they are printed */

typedef struct {
    const char *route;
    const char
        *filters[6][2];     /* names and values of parameters; those without a value are omitted */
    const char *cursor;     /* the parameter that takes the field next; NULL: one page */
    const char *start;      /* its value for the first page */
    uint64_t limit;         /* of items */
    const record_t *record; /* of a page; its first field has the items */
    void (*add_rows) (table_t *table, const void *page);
    /*  Prints remarks after the table, or is NULL. next is empty if no more items exist. */
    void (*explain) (uint64_t count, const char *next);
} pages_t;

/*  Runs a whole command: reads pages up to the limit, and prints them as rows of the table, or with
    --json as one page. After an error it prints no item. Destroys the table, and returns the exit
    code. */
int pages_run (const options_t *options, const pages_t *pages, table_t **table_p);
