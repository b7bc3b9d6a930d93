/*  table - prints columns of text on a terminal

    A column is as wide as its widest cell; numbers are aligned right. If the terminal is too
    narrow, optional columns are dropped first, then the widest column is cut. A pipe and --wide
    always get all columns. For a record, the columns are the fields that have the flag
    RECORD_COLUMN.
*/
#pragma once

#include "runtime/record/record.h"
#include "runtime/record/units.h"

#include <stdio.h>

typedef struct table table_t;

/*  Creates an empty table. optional has the titles of the columns that a narrow terminal does
    not need, separated by commas, in the order in which they are dropped. It must outlive the
    table. */
table_t *table_new (const char *optional);
void table_destroy (table_t **self_p);

/*  These add the columns, before any cell. Commas separate the titles; ">" before a title marks
    a column of numbers. */
void table_headers (table_t *self, const char *titles);
void table_record_headers (table_t *self, const record_t *record);

/*  These add cells, row by row. Text is copied. Control characters become escapes. An empty cell
    is shown as "-". */
void table_cell (table_t *self, const char *format, ...) __attribute__ ((format (printf, 2, 3)));
void table_record (table_t *self, const record_t *record, const void *value);

/*  Prints the table on standard output, as wide as the terminal allows, and destroys it. An
    empty table prints nothing. */
void table_show (table_t **self_p, int indent);
/*  Prints lines of at most width characters (0: no limit), each after indent spaces. The last
    row must be complete. */
void table_print (const table_t *self, FILE *file, int indent, int width);

/*  Makes table_show always print all columns (--wide). */
void table_set_wide (void);
/*  Returns the width of the terminal, or 0 if standard output is not a terminal. */
int terminal_width (void);

/*  ---- numbers (runtime/record/units.h has sizes and times) ---------------------------------- */

figure_t figure_count (double value); /* "12,345" */
figure_t figure_real (double value);  /* "0.1234", "1.2e-06" */
figure_t figure_date (int64_t ms);    /* "2025-01-31 17:05", local time */
