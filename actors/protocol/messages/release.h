/*  release - which releases work together

    The nodes of a cluster may differ by one release. etcd has the same rule.
    A release has the number of its minor version, as in the attribute .since of fields.
*/
#pragma once

enum {
    RELEASE_0_5 = 5,
    RELEASE_0_6 = 6,
    RELEASE_0_7 = 7,
    RELEASE = RELEASE_0_7,
    RELEASE_OLDEST = RELEASE - 1 /* with which this one works */
};

/*  Ends each message about a node that is too old. */
#define RELEASE_ADVICE "upgrade release by release, or stop all and upgrade in one step"
