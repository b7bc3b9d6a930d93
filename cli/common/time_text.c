/*  time_text - reads the value of an option such as --since */
#include "cli/common/time_text.h"

#include "runtime/record/units.h"

#include <stdio.h>
#include <string.h>
#include <time.h>

/*  Reads a fraction of a second and a time zone: ".5Z", "+02:00". Returns false if there is other
    text. */
static bool parse_zone (const char *text, struct tm *time, int64_t *ret_ms)
{
    int64_t ms = 0;
    int hours = 0, minutes = 0, used = 0;
    if (*text == '.')
        for (int scale = 100; *++text >= '0' && *text <= '9'; scale /= 10)
            ms += (*text - '0') * scale;
    if (!*text)
        *ret_ms = (int64_t)mktime (time) * 1000 + ms;
    else if (strcmp (text, "Z") == 0)
        *ret_ms = (int64_t)timegm (time) * 1000 + ms;
    /* NOLINTNEXTLINE(cert-err34-c): two digits cannot overflow */
    else if (strchr ("+-", *text) && sscanf (text + 1, "%2d:%2d%n", &hours, &minutes, &used) == 2 &&
             !text[1 + used]) {
        int64_t offset = (int64_t)(hours * 60 + minutes) * 60000;
        *ret_ms = (int64_t)timegm (time) * 1000 + ms - (*text == '+' ? offset : -offset);
    } else
        return false;
    return true;
}

int time_text_parse (const char *text, int64_t now_ms, int64_t *ret_ms, nexus_error_t *error)
{
    static const char *const formats[] = {
        "%Y-%m-%dT%H:%M:%S", "%Y-%m-%d %H:%M:%S", "%Y-%m-%dT%H:%M", "%Y-%m-%d %H:%M",
        "%Y-%m-%d",          "%H:%M:%S",          "%H:%M"};
    uint64_t ago_ms;
    time_t now = (time_t)(now_ms / 1000);
    for (size_t i = 0; i < sizeof (formats) / sizeof (formats[0]); i++) {
        struct tm time;
        localtime_r (&now, &time);
        time.tm_hour = time.tm_min = time.tm_sec = 0;
        time.tm_isdst = -1;
        const char *rest = strptime (text, formats[i], &time);
        struct tm day = {.tm_year = time.tm_year, .tm_mon = time.tm_mon, .tm_mday = time.tm_mday};
        timegm (&day); /* turns 30 February into a day of March */
        if (rest && day.tm_mday == time.tm_mday && parse_zone (rest, &time, ret_ms))
            return 0;
    }
    if (text[strspn (text, "0123456789")] && unit_parse ("ms", text, &ago_ms, NULL) == 0 &&
        ago_ms < (uint64_t)now_ms) {
        *ret_ms = now_ms - (int64_t)ago_ms;
        return 0;
    }
    return nexus_error_set (error, NEXUS_INVALID,
                            "\"%s\" is not a time; write for example 10m, 13:45 or "
                            "2026-05-01T13:45:10Z",
                            text);
}
