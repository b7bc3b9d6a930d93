/*  The planted bugs that tests/simulation/root_test finds: see runtime/planted.h */
#pragma once

/* clang-format off */
#define PLANTED_ROOT_BUGS(B) \
    B (ROOT_NOT_SAVED,        "root-not-saved",        "a master confirms a root that its disk has refused", "actors/roots/vault.c, root_vault_add") \
    B (ROOT_ON_MINORITY,      "root-on-minority",      "a root is used although only a minority has it",   "actors/protocol/tables/root.c, root_holders_suffice") \
    B (ROOT_STALE_MEMBERS,    "root-stale-members",    "a root is used that a removed master has got",     "actors/ledger/apply_roots.c, check_rotation") \
    B (ROOT_GIVEN_TO_ANY,     "root-given-to-any",     "a removed master gets a root that it asks for",    "actors/roots/keeper.c, take_fetch") \
    B (ROOT_HOLDERS_REMOVED,  "root-holders-removed",  "masters change although the rest lacks the root",  "actors/ledger/apply_roots.c, application_check_root_holders") \
    B (ROOT_CHAIN_FORKS,      "root-chain-forks",      "of two rotations at once, the second replaces the first", "actors/ledger/apply_roots.c, apply_set_roots") \
    B (ROOT_FORMER_FORGOTTEN, "root-former-forgotten", "only the current and the newest root are saved",   "actors/roots/vault.c, save") \
    B (ROOT_RETIRED_RETURNS,  "root-retired-returns",  "a ledger that is rebuilt brings a retired root back", "actors/roots/vault.c, root_vault_follow") \
    B (ROOT_SLEEPER_LEFT,     "root-sleeper-left",     "a master that missed a rotation never asks",       "actors/roots/keeper.c, fetch_missing") \
    B (RESEAL_OVERWRITES,     "reseal-overwrites",     "a secret that is encrypted anew replaces a newer value", "actors/ledger/apply_roots.c, apply_reseal_secret")
/* clang-format on */
