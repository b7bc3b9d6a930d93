# When each test runs, and beside how many others. The lists follow the times that tests/run prints.
# An entry is a regular expression for a whole name.

# The quick tier has these tests, except the slow ones.
set (quick "(unit|simulation|fuzz)\\..*" quick.lint python.killed_rank python.elastic_ranks
     "topology\\.(api|autoscale|communicators|enrol|failover|files|grpc|jobs|log_end|package|net_two_homes)_test"
     "python\\.test_(client|durable_file|fragments|group_checkpoint|interface|merge|needs|package|plugin|policy|private_interfaces|runner|twins)")
set (killed_rank "test_diloco_failures.py::test_killed_ranks_return_with_the_same_bits[0]")
set (elastic_ranks test_elastic.py::test_a_rank_joins_and_one_is_killed_and_the_last_rank_0_saves_the_final_model)

# The parts of the nightly tier in the preset dev; tests/run reads their names here. A test is in the first one that matches.
set (part_install "nightly\\.(lint|(install_.*|source_.*|old_libraries|dependencies)_test)")
set (part_portable "nightly\\.(net_)?(portable|aarch64)_.*")
set (part_versions "(python|(nightly\\.)?conda|newest)\\..*|topology.torchrun_test|.*test_interpreters")
set (part_trainers ".*\\.test_trainer.*")
set (part_python ".*\\.test_.*")
set (part_clusters ".*")
set (nightly_parts install portable versions trainers python clusters)

# These need the processor for long. They start first, in this order, so that no core is idle at the end.
set (slow "nightly\\.(install_pip_test|(random|slow)_faults_test|three_sites_test|torch2.test_(gpu_archive|trainer_programs|tests_of_pytorch))"
     "nightly\\.(all_keys|hub|images|llama|many_flows|net_site_views|slow_link|stored_(libraries|releases)|training|two_bits|upgrade_at_once)_test"
     "nightly\\.(seeds|large_models|install_debian|old_libraries|source_.*|aarch64_units|net_portable|net_three_homes.*|portable_image|dependencies|total_loss|preemption|gigabytes)_test"
     "nightly\\.(torch2|python|conda|newest)\\..*" "(conda|newest)\\..*" "(nightly\\.)?lint"
     "python\\.test_simulated_.*" "(torch2|python)\\.test_assumptions" ".*\\.torchrun_test" "torch2\\.test_trainer.*" torch2.without_ranks
     "(torch2|python)\\.test_(diloco.*|ddp.*|elastic|torch_distributed|checkpoints|compile)"
     "topology\\.(same_bits|relays|nccl|snapshot|stored_releases|interfaces|upgrade)_test"
     "simulation\\.(election|masters|control|admission|breaks)_test" "unit\\.(raft_log_faults|cuda_codec)_test"
     fuzz.command_fuzz)

# These wait for many minutes, and start before all others.
set (long "nightly\\.(anomalies|long_cut|wan_training|better_.*|dead_path|slow_files)_test")

# These install from registries, so they get no network of their own.
set (use_registries "^nightly\\.(dependencies|install_pip|install_debian)_test$")

# These measure a rate, meet deadlines under valgrind or QEMU, or fill two cores with 36 workers. They run alone.
set (alone "nightly\\.((aarch64_units|codec_auto|embed_valgrind|net_aarch64|slow_resume|uplink)_test|python.test_coordinator)")

# These Python files start many ranks for a part that seldom changes. They run only in the nightly tier.
string (JOIN | only_nightly checkpoint_parts device ddp_device first_model gpu gpu_archive laptop large_frozen_models quiet_logs
        replayed_files_ranks simulated_links take throughput trainer_tools)

# Python files that also run on PyTorch 1.13 in the full tier. They use the parts of PyTorch that differ:
# the hooks of optimizers and of autograd, the insides of loaders, and the loading of states.
set (depend_on_torch_version test_data_order test_fragments test_group_checkpoint test_package test_private_interfaces)

# In the full tier, these files start no rank, and most take less time than the import of PyTorch. So `tests/run full` runs
# them in one process, as torch2.without_ranks.
string (JOIN | without_ranks data_order ddp_spikes duplicate_batches exchange_costs fixed_interval fragments frames frozen
        group_checkpoint loop_length model_export model_index one_clock other_loops outliers private_interfaces rank_records
        replayed_files results revision same_data script_state slow_stop snapshots speed_up_estimate streams tensors undoing)

# These are about the stand-in for a GPU. It needs a PyTorch without CUDA, so they run only on that of conda-forge. Other
# files may use it in their nightly tests. Those get the mark standin, and run there.
set (need_standin test_ddp_device test_device test_torch_nccl)

# The nightly tier repeats the files that reach into PyTorch or a trainer: on 1.13, on the oldest PyTorch 2 and Transformers
# that the manual names, and on the newest ones.
string (JOIN | on_debian assumptions ddp ddp_checkpoints diloco elastic frames process_group snapshots streams tensors torch_distributed undoing)
string (JOIN | on_conda assumptions checkpoints compile data_order ddp private_interfaces process_group torch_distributed
        trainers trainer_elastic)
string (JOIN | on_newest ${on_conda} replicas trainer_tools)

# ThreadSanitizer runs the unit tests, and the topologies that reach the threads of the command and of ranks. It leaves
# out those that are slow there and run no threads of Nexus.
set (threads "unit\\..*" "topology\\.(api|embed|files|grpc|net_threads|threads)_test")
set (single_threaded apply audit choose_workers cuda_codec fault_kinds help install kernel layers linearizability
     lmdb_check man merkle nccl pace plan queue raft raft_election raft_membership record recorder reference requests
     scheduler shard subscribers tools)
list (TRANSFORM single_threaded REPLACE ".+" "unit.\\0_test")

# Under sanitizers these run only in the nightly tier.
set (long_under_sanitizers "topology\\.(chaos|torchrun)_test" "simulation\\.(breaks|election)_test"
     "unit\\.(apply|cuda_codec|help|install|layers|man|reference|tools)_test")

# In `tests/run full asan`, the stage full leaves out unit tests, simulations and fuzz corpora, except these.
set (also_plain simulation.election_test "unit\\.(apply|help|hostile|install|layers|man|memory|nccl|process|reference|tools|.*gpu.*)_test")

# Under sanitizers these mostly wait, for timers or for the disk. They start first, and take half the slots of the others.
set (waiting "topology\\.(chaos|files|jobs|net_threads)_test"
     "unit\\.(raft_log_faults|link_flows|link_dial|snapshot_masters|paths|tunnel_host)_test")

function (nexus_find_tests result entry)
    get_directory_property (tests TESTS)
    list (FILTER tests INCLUDE REGEX "^(${entry})$")
    set (${result} ${tests} PARENT_SCOPE)
endfunction ()

# nexus_label_tests (LABEL ENTRIES EXCEPTIONS)
function (nexus_label_tests label entries exceptions)
    set (tests)
    foreach (entry ${entries})
        nexus_find_tests (found ${entry})
        list (APPEND tests ${found})
    endforeach ()
    foreach (entry ${exceptions})
        list (FILTER tests EXCLUDE REGEX "^${entry}$")
    endforeach ()
    set_property (TEST ${tests} APPEND PROPERTY LABELS ${label})
endfunction ()

function (nexus_set_for_tests entry)
    nexus_find_tests (tests ${entry})
    set_property (TEST ${tests} PROPERTY ${ARGN})
endfunction ()

function (nexus_label_nightly name)
    foreach (part ${nightly_parts})
        if (name MATCHES "^(${part_${part}})$")
            set_property (TEST ${name} APPEND PROPERTY LABELS nightly-${part})
            return ()
        endif ()
    endforeach ()
endfunction ()

function (nexus_assign_tiers)
    nexus_label_tests (quick "${quick}" "${slow};unit.nccl_test") # that one needs nvcc
    nexus_label_tests (threads "${threads}" "${single_threaded}")
    nexus_label_tests (long_under_sanitizers "${long_under_sanitizers}" "")
    nexus_label_tests (covered_by_asan "(unit|simulation|fuzz)\\..*" "${also_plain}")
    nexus_label_tests (seeded "simulation\\..*;unit.queue_index_test" "") # these get all their seeds in the nightly tier
    nexus_set_for_tests ("${alone}" RUN_SERIAL ON)
    nexus_set_for_tests ("python\\.test_simulated_.*" TIMEOUT 3600) # one process, which shares its core with many
    if (NEXUS_SANITIZE STREQUAL thread)
        nexus_set_for_tests ("unit\\..*" ENVIRONMENT TSAN_OPTIONS=suppressions=${CMAKE_CURRENT_SOURCE_DIR}/tsan.supp)
    else ()
        nexus_set_for_tests (unit.link_test ENVIRONMENT LSAN_OPTIONS=) # see lsan.supp
    endif ()

    # tests/run gives ctest six slots for each core. A topology uses about a sixth of a core, and takes one slot.
    nexus_set_for_tests ("(unit|simulation|fuzz|python|quick)\\..*" PROCESSORS 3)
    list (REVERSE slow) # the first entry that matches decides
    set (cost 0)
    foreach (entry ${slow})
        math (EXPR cost "${cost} + 1000")
        nexus_set_for_tests (${entry} COST ${cost})
        nexus_set_for_tests (${entry} PROCESSORS 3)
    endforeach ()
    nexus_set_for_tests (${long} COST 1000000)
    nexus_set_for_tests ("(nightly\\.)?(lint|(torch2|conda|newest)\\..*)|.*\\.torchrun_test" PROCESSORS 5)
    if (NEXUS_FUZZ) # a target searches for a fixed time
        nexus_set_for_tests (".*_fuzz" PROCESSORS 6)
    elseif (NEXUS_SANITIZE)
        nexus_set_for_tests (".*" PROCESSORS 4)
        foreach (entry ${waiting})
            nexus_set_for_tests (${entry} PROCESSORS 2)
            nexus_set_for_tests (${entry} COST 100000)
        endforeach ()
    endif ()
endfunction ()
