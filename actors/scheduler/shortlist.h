/*  shortlist - narrows down sites by one rule after another

    Each rule keeps the sites that are as good as the best one, apart from noise. A comparison of pairs
    could not do that: "almost equal" is not transitive.
*/
#pragma once

#include <stddef.h>

typedef struct {
    size_t *sites;
    size_t count;
} shortlist_t;

/*  How much a value may exceed the lowest one: by the larger of the two. */
typedef struct {
    double absolute, relative;
} tolerance_t;

extern const tolerance_t tolerance_of_rounding;
extern const tolerance_t tolerance_of_round_trips; /* in microseconds: 2 ms, or 10 % */

/*  Returns the highest value that counts as equal to lowest. */
double tolerance_limit (const tolerance_t *self, double lowest);

/*  Keeps the sites with the lowest value, in their order. values is by site; INFINITY: unknown. */
void shortlist_narrow (shortlist_t *self, const double *values, const tolerance_t *tolerance);
