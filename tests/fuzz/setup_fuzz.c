/*  What a user pastes to set up a master: an address, or an invitation. */
#include "actors/protocol/messages/invitation.h"
#include "cli/client/master_address.h"

#include <stdlib.h>
#include <string.h>

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput (const uint8_t *data, size_t size)
{
    char *text = strndup (size ? (const char *)data : "", size), written[INVITATION_TEXT_MAX];
    host_port_t address, again;
    invitation_t invitation;
    if (!text)
        abort ();
    if (master_address_parse (&address, text, 7443, NULL) == 0) {
        master_address_text_t url = master_address_text (&address, "https://");
        if (strlen (url.text) > 200 || master_address_parse (&again, url.text, 1, NULL) ||
            strcmp (again.host, address.host) != 0 || again.port != address.port)
            abort ();
    }
    if (invitation_parse (&invitation, text, NULL) == 0) {
        invitation_write (&invitation, written);
        if (strcmp (written, text) != 0)
            abort ();
    }
    free (text);
    return 0;
}
