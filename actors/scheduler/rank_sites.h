/*  rank_sites - which sites get the ranks of a job, and in which order

    The job keeps its own sites, and adds as few others as it needs. It takes them one after another.
    Each time, the sites with enough room compete by these rules:

        prefer: fast    near, uplink, distance, inside, master, cost, load, name
        prefer: cheap   near, cost, uplink, distance, inside, master, load, name

    Pure. docs/details/placement.md explains the rules to users, who must be able to calculate them.
*/
#pragma once

#include "actors/scheduler/cluster_state.h"

/*  For each rule, the lowest value wins. */
typedef enum {
    SITE_BY_ROOM,     /* it has no value: with this site, the job would need more sites */
    SITE_BY_HOME,     /* 0: a job that must stay in one site has run there */
    SITE_BY_NEAR,     /* round trip to the site that the job names */
    SITE_BY_DISTANCE, /* longest round trip to the job's other sites */
    SITE_BY_INSIDE,   /* round trip between its workers */
    SITE_BY_MASTER,   /* round trip to its nearest master */
    SITE_BY_COST,     /* of one rank for an hour */
    SITE_BY_UPLINK,   /* its lag (actors/protocol/rules/slow_link.h), if tensors will cross it; else 1 */
    SITE_BY_LOAD,     /* the most room wins; with placement: pack, the least */
    SITE_BY_NAME,
    SITE_RULES
} site_rule_t;

#define SITE_UNCHOSEN SIZE_MAX

typedef struct {
    /*  Set by the caller: */
    size_t room;  /* ranks of the job that fit now */
    double cost;  /* of one of the ranks that it would get, for an hour */
    bool is_home; /* the job has ranks there, or had */
    /*  The result: */
    size_t order;        /* sites with a lower one are filled first; or SITE_UNCHOSEN */
    site_rule_t lost_by; /* if it has room and is not chosen */
} site_offer_t;

/*  The arrays are by site. */
struct rank_sites {
    site_offer_t *offers;
    double *values[SITE_RULES]; /* round trips in microseconds; INFINITY: unknown */
    size_t last; /* the site that was chosen last, to which the others lost; or CLUSTER_NO_SITE */
};

/*  Returns empty offers in the arena, or NULL if it is full. */
rank_sites_t *rank_sites_new (const cluster_state_t *cluster, arena_t *arena);

/*  Chooses sites for so many ranks, or for as many as fit. Returns false if the arena is full. */
bool rank_sites_choose (rank_sites_t *self, const cluster_state_t *cluster,
                        const cluster_job_t *job, size_t ranks, arena_t *arena);
