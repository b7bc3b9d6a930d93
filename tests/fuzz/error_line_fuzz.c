/*  The output of a task, and the start of its program. Its error goes into the ledger, which takes only
    valid text. */
#include "actors/executor/logs/error_line.h"
#include "actors/executor/process/python_flags.h"
#include "actors/executor/sandbox/unshared.h"
#include "actors/executor/settings/other_variables.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size)
{
    static const int64_t exit_codes[] = {1, 2, 127};
    for (size_t i = 0; i < sizeof (exit_codes) / sizeof (*exit_codes); i++) {
        const error_line_t line = error_line_find ((record_bytes_t){data, size}, exit_codes[i], size % 2);
        assert (record_text_valid (line.text, strlen (line.text)) && !strchr (line.text, '\n'));
    }
    char reason[180] = "";
    unshared_explain (&(view_t){0}, (record_bytes_t){data, size}, reason, sizeof (reason));
    other_variables_explain ("A HOME OMPI_MCA_plm_rsh_agent", (record_bytes_t){data, size}, reason, sizeof (reason));
    assert (record_text_valid (reason, strlen (reason)) && !strchr (reason, '\n'));
    char *text = strndup (size ? (const char *)data : "", size), *arguments[] = {text, NULL};
    assert (text);
    assert (!python_flags_hide_nexus (text, arguments, text) || strpbrk (text, "EIS"));
    assert (!python_flags_hide_nexus ("python3", arguments, "") || *text == '-');
    free (text);
    return 0;
}
