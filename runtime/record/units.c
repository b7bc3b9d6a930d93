/*  units - reads and writes sizes and durations with units */
#include "runtime/record/units.h"

#include "runtime/record/record_private.h"

#include <ctype.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

typedef struct {
    const char *suffix; /* as figure_exact writes it */
    uint64_t factor;
    const char *others; /* further spellings, each with a space after it */
} scale_t;

/*  Largest first, so that figure_exact finds the shortest number. 4G is 4GiB, as in Slurm, Docker
    and systemd. */
static const scale_t sizes[] = {{"EiB", 1ull << 60, "Ei "},   {"PiB", 1ull << 50, "Pi P "},
                                {"TiB", 1ull << 40, "Ti T "}, {"TB", 1000000000000, ""},
                                {"GiB", 1ull << 30, "Gi G "}, {"GB", 1000000000, ""},
                                {"MiB", 1ull << 20, "Mi M "}, {"MB", 1000000, ""},
                                {"KiB", 1ull << 10, "Ki K "}, {"kB", 1000, ""},
                                {"B", 1, "byte bytes "},      {NULL, 0, NULL}};
static const scale_t durations[] = {{"d", 86400000, "day days "},
                                    {"h", 3600000, "hr hrs hour hours "},
                                    {"m", 60000, "min mins minute minutes "},
                                    {"s", 1000, "sec secs second seconds "},
                                    {"ms", 1, "msec millisecond milliseconds "},
                                    {NULL, 0, NULL}};

static const struct unit {
    const char *name, *noun, *example;
    const scale_t *scales;
} units[] = {{"bytes", "a size", "4GiB", sizes}, {"ms", "a duration", "30s", durations}};

static const struct unit *find_unit (const char *name)
{
    for (size_t i = 0; name && i < sizeof (units) / sizeof (*units); i++)
        if (strcmp (units[i].name, name) == 0)
            return &units[i];
    return NULL;
}

bool unit_is_known (const char *unit)
{
    return find_unit (unit);
}

const char *unit_noun (const char *unit)
{
    return find_unit (unit)->noun;
}

static bool has_suffix (const scale_t *scale, const char *text, size_t size)
{
    for (const char *other = scale->others; *other; other = strchr (other, ' ') + 1)
        if (strcspn (other, " ") == size && strncasecmp (other, text, size) == 0)
            return true;
    return strlen (scale->suffix) == size && strncasecmp (scale->suffix, text, size) == 0;
}

/*  Adds one number with its suffix to the sum. Returns the text after them, or NULL. */
static const char *parse_part (const scale_t *scale, const char *text, uint64_t *sum)
{
    char number[32];
    size_t digits = strspn (text, "0123456789.");
    snprintf (number, sizeof (number), "%.*s", (int)(digits < sizeof (number) ? digits : 0), text);
    text += digits;
    text += strspn (text, " ");
    size_t letters = 0;
    while (isalpha ((unsigned char)text[letters]))
        letters++;
    while (scale->suffix && !has_suffix (scale, text, letters))
        scale++;
    uint64_t part;
    double real;
    if (record_parse_uint (number, &part)) {
        if (__builtin_mul_overflow (part, scale->factor, &part))
            return NULL;
    } else {
        /* Less than one base unit is an error: rounded to 0, it would often mean "no limit". */
        if (!record_parse_real (number, &real) || real * (double)scale->factor >= 0x1p64 ||
            (real > 0 && real * (double)scale->factor < 1))
            return NULL;
        part = (uint64_t)(real * (double)scale->factor + 0.5);
    }
    return scale->suffix && !__builtin_add_overflow (*sum, part, sum) ? text + letters : NULL;
}

/*  Reads parts such as "1h30m" or "1 h 30 min". */
static bool parse_parts (const scale_t *scales, const char *text, uint64_t *ret_value)
{
    uint64_t sum = 0;
    text = parse_part (scales, text, &sum);
    while (text && *text)
        text = parse_part (scales, text + strspn (text, " "), &sum);
    if (text)
        *ret_value = sum;
    return text;
}

/*  Reads a duration as Slurm writes it: HOURS:MM:SS, DAYS-HH:MM:SS or DAYS-HH:MM. */
static bool parse_clock (const char *text, uint64_t *ret_ms)
{
    bool has_days = strchr (text, '-');
    size_t part = has_days ? 0 : 1; /* index in durations */
    uint64_t sum = 0;
    for (;; part++) {
        size_t digits = strspn (text, "0123456789");
        if (!digits || digits > (part < 2 ? 6 : 2))
            return false;
        sum += strtoull (text, NULL, 10) * durations[part].factor;
        text += digits;
        if (part == 3 || *text != (part ? ':' : '-'))
            break;
        text++;
    }
    if (*text || part < (has_days ? 2 : 3))
        return false;
    *ret_ms = sum;
    return true;
}

/*  Returns the size of the number before this ending, or 0 if the text is anything else. */
static int measure_number (const char *text, const char *ending)
{
    size_t digits = strspn (text, "0123456789.");
    return digits < 20 && strcmp (text + digits + strspn (text + digits, " "), ending) == 0
               ? (int)digits
               : 0;
}

/*  Returns -1 with an error for what other tools read in different ways. */
static int check_ambiguity (const struct unit *unit, const char *text, nexus_error_t *error)
{
    int digits = measure_number (text, "m");
    if (unit->scales == sizes && digits)
        return nexus_error_set (error, NEXUS_INVALID,
                                "%.*sm can mean thousandths of a byte or mebibytes; write %.*sMiB",
                                digits, text, digits, text);
    const char *colon = text + strspn (text, "0123456789");
    if (unit->scales == durations && colon > text && colon - text < 7 && *colon == ':' &&
        strlen (colon) == 3 && measure_number (colon + 1, ""))
        return nexus_error_set (error, NEXUS_INVALID,
                                "%s can mean hours or minutes; write %s:00 or 00:%s", text, text,
                                text);
    return 0;
}

int unit_parse (const char *unit, const char *text, uint64_t *ret_value, nexus_error_t *error)
{
    if (record_parse_uint (text, ret_value))
        return 0;
    const struct unit *known = find_unit (unit);
    if (check_ambiguity (known, text, error))
        return -1;
    if (parse_parts (known->scales, text, ret_value) ||
        (known->scales == durations && parse_clock (text, ret_value)))
        return 0;
    char quoted[80];
    record_quote (text, strlen (text), quoted, sizeof (quoted));
    return nexus_error_set (error, NEXUS_INVALID, "%s is not %s; write for example %s", quoted,
                            known->noun, known->example);
}

bool unit_parse_cores (const char *text, double *ret_cores)
{
    char number[20];
    int digits = measure_number (text, "m");
    snprintf (number, sizeof (number), "%.*s", digits, text);
    if (!record_parse_real (digits ? number : text, ret_cores))
        return false;
    *ret_cores /= digits ? 1000 : 1;
    return true;
}

figure_t figure_exact (const char *unit, uint64_t value)
{
    figure_t figure;
    const scale_t *scale = find_unit (unit)->scales;
    while (scale->factor > 1 && (!value || value % scale->factor))
        scale++;
    snprintf (figure.text, sizeof (figure.text), "%llu%s",
              (unsigned long long)(value / scale->factor), scale->suffix);
    return figure;
}

figure_t figure_bytes (uint64_t bytes)
{
    static const char *const names[] = {"B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"};
    figure_t figure;
    double value = (double)bytes;
    size_t name = 0;
    for (; value >= 1024; name++)
        value /= 1024;
    int digits = name == 0 || value >= 100 ? 0 : value >= 10 ? 1 : 2;
    snprintf (figure.text, sizeof (figure.text), "%.*f %s", digits, value, names[name]);
    return figure;
}

figure_t figure_duration (int64_t ms)
{
    figure_t figure;
    long long seconds = ms / 1000;
    if (ms < 1000)
        snprintf (figure.text, sizeof (figure.text), "%lldms", (long long)(ms < 0 ? 0 : ms));
    else if (seconds < 60)
        snprintf (figure.text, sizeof (figure.text), "%llds", seconds);
    else if (seconds < 3600)
        snprintf (figure.text, sizeof (figure.text), "%lldm%02llds", seconds / 60, seconds % 60);
    else if (seconds < 86400)
        snprintf (figure.text, sizeof (figure.text), "%lldh%02lldm", seconds / 3600,
                  seconds / 60 % 60);
    else
        snprintf (figure.text, sizeof (figure.text), "%lldd%02lldh", seconds / 86400,
                  seconds / 3600 % 24);
    return figure;
}

figure_t figure_price (double price)
{
    figure_t figure;
    int decimals = price > 0 && price < 1 ? 2 - (int)floor (log10 (price)) : price < 10 ? 3 : 2;
    decimals = decimals < 12 ? decimals : 12;
    snprintf (figure.text, sizeof (figure.text), "%.*f", decimals, price);
    for (size_t size = strlen (figure.text); decimals > 2 && figure.text[size - 1] == '0';
         decimals--)
        figure.text[--size] = 0;
    return figure;
}

figure_t figure_measured (double ms)
{
    figure_t figure;
    if (!(ms > 0))
        ms = 0;
    if (ms < 9.95)
        snprintf (figure.text, sizeof (figure.text), "%.1f ms", ms);
    else if (ms < 9999.5)
        snprintf (figure.text, sizeof (figure.text), "%.0f ms", ms);
    else
        snprintf (figure.text, sizeof (figure.text), "%.1f s", ms < 1e15 ? ms / 1000 : 1e12);
    return figure;
}
