/*  pages - the files of the dashboard, which need no token */
#include "actors/gateway/http/pages.h"

#include <string.h>

/*  Only files of this server run, and they connect only to it. So text of the cluster can't load or
    run anything, even if a view showed it as HTML by mistake. */
#define POLICY                                                                                     \
    "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self' " \
    "data:; frame-ancestors 'none'; base-uri 'none'; form-action 'none'"

#ifndef NEXUS_DASHBOARD
static const unsigned char missing[] =
    "This master was built without the dashboard, because npm was missing or failed.\n"
    "If pip has installed it: nexus version says why. Install npm, then repeat pip install\n"
    "with --force-reinstall --no-deps --no-cache-dir.\n"
    "Otherwise, in the source folder of Nexus: cmake/packages dashboard\n"
    "Then configure and build again: cmake --preset release && cmake --build --preset release\n"
    "The API and the nexus command work without it: nexus --help\n";

const page_t dashboard_pages[] = {
    {"/", "text/plain; charset=utf-8", "", "no-cache", missing, sizeof (missing) - 1}};
const size_t dashboard_pages_count = 1;
#endif

const page_t *pages_find (const char *method, const char *path)
{
    if (strcmp (method, "GET") != 0 && strcmp (method, "HEAD") != 0)
        return NULL;
    for (size_t i = 0; i < dashboard_pages_count; i++)
        if (strcmp (dashboard_pages[i].path, path) == 0)
            return &dashboard_pages[i];
    return NULL;
}

size_t page_headers (const page_t *page, record_pair_t headers[PAGE_HEADERS_MAX])
{
    size_t count = 0;
    headers[count++] = (record_pair_t){"Content-Security-Policy", POLICY};
    headers[count++] = (record_pair_t){"Referrer-Policy", "no-referrer"};
    headers[count++] = (record_pair_t){"Cross-Origin-Opener-Policy", "same-origin"};
    if (*page->encoding)
        headers[count++] = (record_pair_t){"Content-Encoding", page->encoding};
    return count;
}
