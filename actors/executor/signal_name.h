/*  signal_name - names a signal, as sigabbrev_np does since glibc 2.32 */
#pragma once

#include <signal.h>
#include <stddef.h>
#include <stdint.h>

/*  Returns "TERM" for SIGTERM; NULL if the number has no name. */
static inline const char *signal_name (int64_t number)
{
#define N(name) [SIG##name] = #name
    static const char *const names[NSIG] = {
        N (HUP),  N (INT),    N (QUIT), N (ILL),   N (TRAP), N (ABRT), N (BUS),  N (FPE),
        N (KILL), N (USR1),   N (SEGV), N (USR2),  N (PIPE), N (ALRM), N (TERM), N (STKFLT),
        N (CHLD), N (CONT),   N (STOP), N (TSTP),  N (TTIN), N (TTOU), N (URG),  N (XCPU),
        N (XFSZ), N (VTALRM), N (PROF), N (WINCH), N (POLL), N (PWR),  N (SYS)};
#undef N
    return number > 0 && number < NSIG ? names[number] : NULL;
}
