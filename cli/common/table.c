/*  table - prints columns of text on a terminal */
#include "cli/common/table.h"

#include "cli/client/printable.h"
#include "runtime/array.h"

#include <assert.h>
#include <ctype.h>
#include <inttypes.h>
#include <math.h>
#include <stdarg.h>
#include <sys/ioctl.h>
#include <time.h>
#include <unistd.h>

enum { CELL_MAX = 300, GAP = 2, CUT_MIN = 12 };

typedef struct {
    bool number;
    int width; /* set while the table is printed; 0: the column is dropped */
} column_t;

struct table {
    const char *optional;
    ARRAY (column_t) columns;
    ARRAY (char *) cells; /* row by row; the first row has the titles */
};

static bool wide;

table_t *table_new (const char *optional)
{
    table_t *self = memory_new (sizeof (*self));
    self->optional = optional;
    return self;
}

void table_destroy (table_t **self_p)
{
    table_t *self = *self_p;
    if (!self)
        return;
    for (size_t i = 0; i < self->cells.count; i++)
        free (self->cells.items[i]);
    array_free (&self->cells);
    array_free (&self->columns);
    free (self);
    *self_p = NULL;
}

/*  ---- content ------------------------------------------------------------------ */

static void add_cell (table_t *self, const char *text)
{
    *array_add (&self->cells) = printable_copy (*text ? text : "-");
}

static void add_column (table_t *self, const char *title, size_t size, bool number)
{
    char upper[64];
    assert (self->cells.count == self->columns.count);
    snprintf (upper, sizeof (upper), "%.*s", (int)size, title);
    for (char *c = upper; *c; c++)
        *c = *c == '_' ? ' ' : (char)toupper ((unsigned char)*c);
    array_add (&self->columns)->number = number;
    add_cell (self, upper);
}

void table_headers (table_t *self, const char *titles)
{
    while (*titles) {
        bool number = *titles == '>';
        titles += number;
        size_t size = strcspn (titles, ",");
        add_column (self, titles, size, number);
        titles += size + strspn (titles + size, ", ");
    }
}

/*  Returns whether the field is a time in milliseconds. Its name ends in "_ms", which the title
    omits. */
static bool is_time (const record_field_t *field)
{
    return field->unit && strcmp (field->unit, "ms") == 0;
}

void table_record_headers (table_t *self, const record_t *record)
{
    for (size_t i = 0; i < record->field_count; i++) {
        const record_field_t *field = &record->fields[i];
        bool number = field->type == RECORD_TYPE_INT || field->type == RECORD_TYPE_UINT ||
                      field->type == RECORD_TYPE_REAL;
        if (field->flags & RECORD_COLUMN)
            add_column (self, field->name, strlen (field->name) - (is_time (field) ? 3 : 0),
                        number);
    }
}

void table_cell (table_t *self, const char *format, ...)
{
    char text[CELL_MAX];
    va_list arguments;
    va_start (arguments, format);
    vsnprintf (text, sizeof (text), format, arguments);
    va_end (arguments);
    add_cell (self, text);
}

static void add_field (table_t *self, const record_field_t *field, const void *member)
{
    switch (field->type) {
    case RECORD_TYPE_BOOL:
        table_cell (self, "%s", *(const bool *)member ? "yes" : "no");
        break;
    case RECORD_TYPE_INT:
        if (is_time (field) && *(const int64_t *)member < 0)
            table_cell (self, "never");
        else if (is_time (field))
            table_cell (self, "%s", figure_duration (*(const int64_t *)member).text);
        else
            table_cell (self, "%" PRIi64, *(const int64_t *)member);
        break;
    case RECORD_TYPE_UINT:
        if (field->unit && strcmp (field->unit, "bytes") == 0)
            table_cell (self, "%s", figure_bytes (*(const uint64_t *)member).text);
        else
            table_cell (self, "%" PRIu64, *(const uint64_t *)member);
        break;
    case RECORD_TYPE_REAL:
        table_cell (self, "%s", figure_real (*(const double *)member).text);
        break;
    case RECORD_TYPE_STRING:
        table_cell (self, "%s", *(const char *const *)member ? *(const char *const *)member : "");
        break;
    case RECORD_TYPE_ENUM:
        table_cell (self, "%s", record_choice_name (field->choices, *(const int *)member));
        break;
    default: /* lists and bytes have no columns */
        assert (false);
    }
}

void table_record (table_t *self, const record_t *record, const void *value)
{
    for (size_t i = 0; i < record->field_count; i++)
        if (record->fields[i].flags & RECORD_COLUMN)
            add_field (self, &record->fields[i], (const char *)value + record->fields[i].offset);
}

/*  ---- printing ------------------------------------------------------------------ */

/*  Counts characters. The continuation bytes of UTF-8 do not count. */
static int width_of (const char *text)
{
    int width = 0;
    for (; *text; text++)
        width += (*text & 0xc0) != 0x80;
    return width;
}

/*  Prints the first width characters. A longer text is cut and ends in "...". */
static void print_cell (const char *text, int width, FILE *file)
{
    bool cut = width_of (text) > width;
    for (int left = cut ? width - 3 : width; *text; text++) {
        left -= (*text & 0xc0) != 0x80;
        if (left < 0)
            break;
        fputc (*text, file);
    }
    if (cut)
        fputs ("...", file);
}

static int total_width (const table_t *self)
{
    int total = -GAP;
    for (size_t i = 0; i < self->columns.count; i++)
        total += self->columns.items[i].width ? self->columns.items[i].width + GAP : 0;
    return total;
}

static void drop_column (const table_t *self, const char *title, size_t size)
{
    for (size_t i = 0; i < self->columns.count; i++)
        if (strlen (self->cells.items[i]) == size &&
            strncasecmp (self->cells.items[i], title, size) == 0)
            self->columns.items[i].width = 0;
}

/*  Drops optional columns, then cuts the widest one, until the table fits. */
static void fit (const table_t *self, int width)
{
    const char *title = self->optional;
    while (total_width (self) > width && *title) {
        size_t size = strcspn (title, ",");
        drop_column (self, title, size);
        title += size + strspn (title + size, ", ");
    }
    for (int more; (more = total_width (self) - width) > 0;) {
        column_t *widest = &self->columns.items[0];
        for (size_t i = 1; i < self->columns.count; i++)
            if (self->columns.items[i].width > widest->width)
                widest = &self->columns.items[i];
        if (widest->width <= CUT_MIN)
            return;
        widest->width = widest->width - more > CUT_MIN ? widest->width - more : CUT_MIN;
    }
}

static void print_row (const table_t *self, char *const *cells, FILE *file)
{
    int gap = 0;
    for (size_t i = 0; i < self->columns.count; i++) {
        const column_t *column = &self->columns.items[i];
        if (!column->width)
            continue;
        int space = column->width - width_of (cells[i]);
        if (space < 0)
            space = 0;
        fprintf (file, "%*s", gap + (column->number ? space : 0), "");
        print_cell (cells[i], column->width, file);
        gap = GAP + (column->number ? 0 : space);
    }
    fputc ('\n', file);
}

void table_print (const table_t *self, FILE *file, int indent, int width)
{
    size_t columns = self->columns.count;
    if (!columns)
        return;
    assert (self->cells.count % columns == 0);
    for (size_t i = 0; i < columns; i++)
        self->columns.items[i].width = 0;
    for (size_t i = 0; i < self->cells.count; i++) {
        column_t *column = &self->columns.items[i % columns];
        int needed = width_of (self->cells.items[i]);
        column->width = needed > column->width ? needed : column->width;
    }
    if (width)
        fit (self, width - indent);
    for (size_t i = 0; i < self->cells.count; i += columns) {
        fprintf (file, "%*s", indent, "");
        print_row (self, &self->cells.items[i], file);
    }
}

void table_show (table_t **self_p, int indent)
{
    if ((*self_p)->cells.count > (*self_p)->columns.count)
        table_print (*self_p, stdout, indent, wide ? 0 : terminal_width ());
    table_destroy (self_p);
}

void table_set_wide (void)
{
    wide = true;
}

int terminal_width (void)
{
    struct winsize size;
    if (!isatty (STDOUT_FILENO))
        return 0;
    return ioctl (STDOUT_FILENO, TIOCGWINSZ, &size) || !size.ws_col ? 80 : size.ws_col;
}

/*  ---- numbers -------------------------------------------------------- */

figure_t figure_count (double value)
{
    figure_t figure;
    char digits[32];
    if (!(fabs (value) < 1e15))
        return figure_real (value);
    snprintf (digits, sizeof (digits), "%.0f", value);
    size_t size = strlen (digits), to = 0;
    for (size_t i = 0; i < size; i++) {
        if (i && digits[i - 1] != '-' && (size - i) % 3 == 0)
            figure.text[to++] = ',';
        figure.text[to++] = digits[i];
    }
    figure.text[to] = 0;
    return figure;
}

figure_t figure_real (double value)
{
    figure_t figure;
    double size = fabs (value);
    if (size != 0 && (size < 1e-3 || size >= 1e6))
        snprintf (figure.text, sizeof (figure.text), "%.3g", value);
    else
        snprintf (figure.text, sizeof (figure.text), "%.*f", size >= 100 ? 1 : 4, value);
    return figure;
}

figure_t figure_date (int64_t ms)
{
    figure_t figure = {"-"};
    time_t seconds = (time_t)(ms / 1000);
    struct tm local;
    if (localtime_r (&seconds, &local))
        (void)strftime (figure.text, sizeof (figure.text), "%Y-%m-%d %H:%M", &local);
    return figure;
}
