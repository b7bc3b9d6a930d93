# Tests: a file is a test. unit/, simulation/: NAME_test.c; fuzz/: NAME_fuzz.c; topologies/,
# topologies/nightly/: NAME_test.sh; bench/ is built but never run as a test. unit/ may have folders
# like those of the source; each NAME is used once. tiers.cmake says when a test runs.

# There are 200 programs, and lld links them several times faster.
include (CheckLinkerFlag)
check_linker_flag (C -fuse-ld=lld NEXUS_HAVE_LLD)
if (NEXUS_HAVE_LLD)
    add_link_options (-fuse-ld=lld)
endif ()

# CI builds most test programs only with this preset, so their warnings are errors here, too. Those of the optimiser are
# often false under sanitizers.
if (NEXUS_SANITIZE MATCHES address AND CMAKE_C_COMPILER_ID STREQUAL GNU)
    set (unreliable array-bounds format-overflow format-truncation maybe-uninitialized nonnull stringop-overflow
                    stringop-truncation)
    list (TRANSFORM unreliable PREPEND -Wno-error=)
    add_compile_options (-Werror ${unreliable})
endif ()

# Between a program and its disk: NAME_faults_test.c has it linked in front, anything else can have
# it preloaded.
add_library (nexus_faults SHARED faults/faults.c)
target_link_libraries (nexus_faults PRIVATE ${CMAKE_DL_LIBS} Threads::Threads)

# Stands for the NVIDIA driver's library: libnvidia-ml.so.1 in a folder of its own.
add_library (nvml_double SHARED doubles/nvml.c)
set_target_properties (nvml_double PROPERTIES OUTPUT_NAME nvidia-ml SOVERSION 1
                       LIBRARY_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/tests/doubles)

# The same for the driver's libcuda.so.1.
add_library (cuda_driver_double SHARED doubles/cuda_driver.c)
set_target_properties (cuda_driver_double PROPERTIES OUTPUT_NAME cuda SOVERSION 1
                       LIBRARY_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/tests/doubles)

# Stands for the module for GPUs: the same .cu files, compiled as C with a double of the CUDA runtime.
file (GLOB sources CONFIGURE_DEPENDS doubles/cuda/*.c ${PROJECT_SOURCE_DIR}/actors/aggregator/cuda/*.cu)
set_source_files_properties (${sources} PROPERTIES LANGUAGE C
                             COMPILE_OPTIONS "-O2;-fno-math-errno;-fno-trapping-math;-x;c")
add_library (cuda_double SHARED ${sources})
target_include_directories (cuda_double PRIVATE doubles/cuda doubles/nccl ${PROJECT_SOURCE_DIR}
                                                ${PROJECT_SOURCE_DIR}/runtime)
target_link_libraries (cuda_double PRIVATE Threads::Threads ${CMAKE_DL_LIBS})
if (NEXUS_SANITIZE OR NEXUS_FUZZ) # sanitizers do not know its stacks
    target_compile_options (cuda_double PRIVATE -fno-sanitize=all)
endif ()
set_target_properties (cuda_double PROPERTIES OUTPUT_NAME nexus-cuda BUILD_RPATH $ORIGIN
                       LIBRARY_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/tests/doubles)

# Stands for NCCL. That module finds it, because it is in the same folder.
add_library (nccl_double SHARED doubles/nccl/nccl.c)
target_include_directories (nccl_double PRIVATE doubles/cuda doubles/nccl)
target_link_libraries (nccl_double PRIVATE cuda_double Threads::Threads)
set_target_properties (nccl_double PROPERTIES OUTPUT_NAME nccl SOVERSION 2 BUILD_RPATH $ORIGIN
                       LIBRARY_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/tests/doubles)

# libnexus on the simulator, for whole trainings in one process. simulation/training/shell.c has what it replaces.
if (NOT NEXUS_SANITIZE AND NOT NEXUS_FUZZ)
    file (GLOB sources CONFIGURE_DEPENDS simulation/training/*.c)
    add_library (training_world MODULE ${sources} $<TARGET_OBJECTS:nexus_api>)
    target_link_libraries (training_world PRIVATE nexus_simulator)
    foreach (symbol clock_gettime pthread_cond_wait pthread_cond_timedwait pthread_cond_broadcast log_new runtime_new
             runtime_destroy runtime_route runtime_send runtime_call host_new zactor_destroy link_behaviour)
        target_link_options (training_world PRIVATE -Wl,--wrap=${symbol})
    endforeach ()
endif ()

# What tests use, besides their own programs.
add_custom_target (test_support)
get_directory_property (libraries BUILDSYSTEM_TARGETS) # all those above
list (REMOVE_ITEM libraries test_support)
add_dependencies (test_support nexus nexus_shared nexus-fashion-mnist nexus-embed ${libraries})

# Tests that stop a master can run at the same time only in networks of their own: otherwise one may get the
# port of the other's master. That needs root, because a user namespace would change what they test.
set (own_network unshare --net sh -c "ip link set lo up && exec \"$0\" \"$@\"")
execute_process (COMMAND ${own_network} true RESULT_VARIABLE status ERROR_QUIET)
if (NOT status EQUAL 0)
    set (own_network "")
endif ()

# nexus_cluster_test (NAME CONFIGURATIONS COMMAND...) adds a test that starts nodes. With CONFIGURATIONS, it runs only
# if ctest -C names one of them, or "changed".
function (nexus_cluster_test name configurations)
    if (configurations)
        list (PREPEND configurations CONFIGURATIONS changed)
    endif ()
    if (name MATCHES "\\.net_") # it makes a network of its own
        add_test (NAME ${name} ${configurations} COMMAND ${ARGN})
    elseif (own_network AND NOT name MATCHES ${use_registries})
        add_test (NAME ${name} ${configurations} COMMAND ${own_network} ${ARGN})
    else ()
        add_test (NAME ${name} ${configurations} COMMAND ${ARGN})
        set_tests_properties (${name} PROPERTIES RESOURCE_LOCK loopback)
    endif ()
    string (REGEX MATCH "^[a-z0-9]+" label ${name})
    set_tests_properties (${name} PROPERTIES LABELS ${label} TIMEOUT 1500 SKIP_RETURN_CODE 77)
    if (nightly IN_LIST configurations)
        set_tests_properties (${name} PROPERTIES TIMEOUT 3600)
        nexus_label_nightly (${name})
    endif ()
endfunction ()

# These read files of the source tree. __FILE__ would not do: the compiler cache serves objects of other clones.
set_source_files_properties (unit/golden_test.c unit/raft_stories_test.c unit/cli/client/twins_test.c fuzz/standalone.c
                             PROPERTIES COMPILE_DEFINITIONS TESTS_DIR="${CMAKE_CURRENT_SOURCE_DIR}")

function (nexus_test_programs label)
    file (GLOB_RECURSE sources CONFIGURE_DEPENDS ${label}/*_test.c)
    foreach (source ${sources})
        get_filename_component (name ${source} NAME_WE)
        add_executable (${name} ${source})
        target_include_directories (${name} PRIVATE ${label})
        if (name MATCHES "_faults_test$")
            target_link_libraries (${name} PRIVATE nexus_faults)
        endif ()
        target_link_libraries (${name} PRIVATE nexus_cli PkgConfig::CMOCKA)
        set (command $<TARGET_FILE:${name}>)
        if (name STREQUAL snapshot_masters_test)
            list (PREPEND command ${own_network})
        endif ()
        add_test (NAME ${label}.${name} COMMAND ${command} WORKING_DIRECTORY ${CMAKE_BINARY_DIR})
        set_tests_properties (${label}.${name} PROPERTIES LABELS ${label} TIMEOUT 900)
        file (STRINGS ${source} plants REGEX "^#include .*planted.h")
        if (plants)
            set_property (TEST ${label}.${name} APPEND PROPERTY LABELS planted)
        endif ()
    endforeach ()
endfunction ()
nexus_test_programs (unit)
nexus_test_programs (simulation)

# The same test with tensors on a GPU, which is a test double.
add_test (NAME unit.contributor_gpu_test COMMAND contributor_test gpu WORKING_DIRECTORY ${CMAKE_BINARY_DIR})
set_tests_properties (unit.contributor_gpu_test PROPERTIES LABELS unit TIMEOUT 300)
add_custom_target (contributor_gpu_test DEPENDS contributor_test) # tests/run builds the target with a test's name

# The same test with the module that nvcc has built. Skipped without a GPU.
add_test (NAME gpu.cuda_codec_test COMMAND cuda_codec_test gpu WORKING_DIRECTORY ${CMAKE_BINARY_DIR})
set_tests_properties (gpu.cuda_codec_test PROPERTIES LABELS gpu TIMEOUT 300 SKIP_RETURN_CODE 77)

# That module with NVIDIA's NCCL: what works without a GPU. Skipped without the library.
add_test (NAME unit.nccl_test COMMAND cuda_comm_test real WORKING_DIRECTORY ${CMAKE_BINARY_DIR})
set_tests_properties (unit.nccl_test PROPERTIES LABELS unit TIMEOUT 60 SKIP_RETURN_CODE 77)
add_custom_target (nccl_test DEPENDS cuda_comm_test)

file (GLOB_RECURSE scripts CONFIGURE_DEPENDS unit/*_test.sh)
foreach (script ${scripts})
    get_filename_component (name ${script} NAME_WE)
    add_test (NAME unit.${name} COMMAND ${script} ${CMAKE_BINARY_DIR})
    set_tests_properties (unit.${name} PROPERTIES LABELS unit TIMEOUT 300)
endforeach ()

# Without libFuzzer a target replays its corpus and a bounded number of seeded mutations of it.
file (GLOB fuzzers CONFIGURE_DEPENDS fuzz/*_fuzz.c)
foreach (source ${fuzzers})
    get_filename_component (name ${source} NAME_WE)
    if (NEXUS_FUZZ)
        add_executable (${name} ${source})
        target_link_options (${name} PRIVATE -fsanitize=fuzzer)
        # What it finds goes into the first folder; it starts from the second as well.
        string (REPLACE "_fuzz" "" corpus ${name})
        set (arguments -rss_limit_mb=1024 -timeout=20 -print_final_stats=0 ${CMAKE_BINARY_DIR}/corpus/${corpus})
        file (MAKE_DIRECTORY ${CMAKE_BINARY_DIR}/corpus/${corpus})
        if (EXISTS ${CMAKE_CURRENT_SOURCE_DIR}/fuzz/corpus/${corpus})
            list (APPEND arguments ${CMAKE_CURRENT_SOURCE_DIR}/fuzz/corpus/${corpus})
        endif ()
        # Only the nightly test searches with a new seed.
        add_test (NAME nightly.${name} CONFIGURATIONS nightly COMMAND ${name} -max_total_time=20 ${arguments}
                  WORKING_DIRECTORY ${CMAKE_BINARY_DIR})
        set_tests_properties (nightly.${name} PROPERTIES LABELS "nightly;fuzz" TIMEOUT 300)
        list (PREPEND arguments -seed=1 -max_total_time=1)
    else ()
        add_executable (${name} ${source} fuzz/standalone.c)
        set (arguments 20000)
        if (NEXUS_SANITIZE)
            set (arguments 1000)
        endif ()
    endif ()
    target_link_libraries (${name} PRIVATE nexus_cli)
    add_test (NAME fuzz.${name} COMMAND ${name} ${arguments} WORKING_DIRECTORY ${CMAKE_BINARY_DIR})
    set_tests_properties (fuzz.${name} PROPERTIES LABELS fuzz TIMEOUT 300)
endforeach ()

# bench/NAME/ holds the rest of a bench that is more than one file.
file (GLOB benches CONFIGURE_DEPENDS bench/*_bench.c)
foreach (source ${benches})
    get_filename_component (name ${source} NAME_WE)
    string (REPLACE "_bench" "" folder ${name})
    file (GLOB parts CONFIGURE_DEPENDS bench/${folder}/*.c)
    if (name STREQUAL events_bench)
        list (APPEND parts bench/consensus/histogram.c)
    endif ()
    add_executable (${name} ${source} ${parts})
    target_link_libraries (${name} PRIVATE nexus_cli)
endforeach ()
add_dependencies (consensus_bench nexus)
add_dependencies (events_bench nexus)

# accuracy_bench.py trains the example.
add_custom_target (accuracy_bench)
add_dependencies (accuracy_bench nexus-fashion-mnist)

add_custom_target (rivals_bench)
add_custom_target (speedup_bench)

add_custom_target (diloco_bench)
add_dependencies (diloco_bench wan_emulator)

# scheduler_bench.py starts these workers.
file (GLOB parts CONFIGURE_DEPENDS bench/scheduler/*.c)
add_executable (simulated_workers ${parts})
target_link_libraries (simulated_workers PRIVATE nexus_cli)
add_custom_target (scheduler_bench DEPENDS simulated_workers)

# aggregation_bench.py runs ranks of several systems: a program for each. Those whose packages are missing are
# left out.
add_custom_target (aggregation_bench)
add_dependencies (aggregation_bench nexus wan_emulator)
function (nexus_bench_rank source)
    get_filename_component (name ${source} NAME_WE)
    add_executable (${name} bench/aggregation/${source} bench/aggregation/rounds.c)
    target_include_directories (${name} PRIVATE ${PROJECT_SOURCE_DIR})
    target_link_libraries (${name} PRIVATE ${ARGN})
    add_dependencies (aggregation_bench ${name})
endfunction ()
add_library (rounds MODULE EXCLUDE_FROM_ALL bench/aggregation/rounds.c) # for torch_rank.py
target_include_directories (rounds PRIVATE ${PROJECT_SOURCE_DIR})
set_target_properties (rounds PROPERTIES C_VISIBILITY_PRESET default)
add_dependencies (aggregation_bench rounds)
nexus_bench_rank (nexus_rank.c nexus_shared)
nexus_bench_rank (memory_rank.c nexus_static)
nexus_bench_rank (tcp_rank.c)
nexus_bench_rank (tls_rank.c nexus_static)
nexus_bench_rank (zmq_rank.c nexus_dependencies)
pkg_check_modules (OMPI QUIET IMPORTED_TARGET ompi-c)
if (OMPI_FOUND)
    nexus_bench_rank (mpi_rank.c PkgConfig::OMPI)
endif ()
include (CheckLanguage)
check_language (CXX)
find_package (Gloo QUIET)
if (Gloo_FOUND AND CMAKE_CXX_COMPILER)
    enable_language (CXX)
    nexus_bench_rank (gloo_rank.cc gloo)
    set_target_properties (gloo_rank PROPERTIES CXX_STANDARD 23 COMPILE_OPTIONS "-Wall") # the others are for C
endif ()

# Programs that the topology tests use.
file (GLOB sources CONFIGURE_DEPENDS topologies/*.c)
foreach (source ${sources})
    get_filename_component (name ${source} NAME_WE)
    add_executable (${name} ${source})
    target_link_libraries (${name} PRIVATE nexus_cli)
    add_dependencies (test_support ${name})
endforeach ()

# Stands for the command of a release that is too old: the files that name a node's release get an earlier number.
set (header actors/protocol/messages/release.h)
set_property (DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ${PROJECT_SOURCE_DIR}/${header})
file (READ ${PROJECT_SOURCE_DIR}/${header} text)
string (REGEX REPLACE "(RELEASE = [^,]+)," "\\1 - 2," text "${text}")
file (CONFIGURE OUTPUT too_old/${header} CONTENT "${text}")
set (sources agent/reporter.c election/admission.c gateway/api/gateway.c gateway/api/master_states.c node/join.c
             protocol/rules/release_gap.c registry/registry.c)
list (TRANSFORM sources PREPEND ${PROJECT_SOURCE_DIR}/actors/)
add_executable (too_old_nodes_test ${PROJECT_SOURCE_DIR}/cli/main.c ${sources})
target_include_directories (too_old_nodes_test BEFORE PRIVATE ${CMAKE_CURRENT_BINARY_DIR}/too_old)
target_link_libraries (too_old_nodes_test PRIVATE nexus_cli)
set_target_properties (too_old_nodes_test PROPERTIES OUTPUT_NAME nexus RUNTIME_OUTPUT_DIRECTORY too_old)

include (tiers.cmake)

file (GLOB topologies CONFIGURE_DEPENDS topologies/*_test.sh)
foreach (script ${topologies})
    get_filename_component (name ${script} NAME_WE)
    if (NOT name STREQUAL torchrun_test)
        nexus_cluster_test (topology.${name} "" ${script} ${CMAKE_BINARY_DIR})
    endif ()
endforeach ()
set (torchrun_test ${CMAKE_CURRENT_SOURCE_DIR}/topologies/torchrun_test.sh ${CMAKE_BINARY_DIR})
nexus_cluster_test (topology.torchrun_test "nightly;torch1" ${torchrun_test})

file (GLOB topologies CONFIGURE_DEPENDS topologies/nightly/*_test.sh)
foreach (script ${topologies})
    get_filename_component (name ${script} NAME_WE)
    nexus_cluster_test (nightly.${name} nightly ${script} ${CMAKE_BINARY_DIR})
endforeach ()
add_custom_target (large_models_test DEPENDS slow_links_test)

# nexus_pytest (NAME CONFIGURATIONS PYTHON ARGUMENT...)
# On busy cores, PyTorch's threads would spend two thirds of the time in spinning for each other.
function (nexus_pytest name configurations python)
    nexus_cluster_test (${name} "${configurations}" ${python} -m pytest -q -p no:cacheprovider ${ARGN})
    set_property (TEST ${name} PROPERTY ENVIRONMENT PYTHONPATH=${CMAKE_BINARY_DIR}/python NEXUS_BUILD=${CMAKE_BINARY_DIR}
                  PYTHONDONTWRITEBYTECODE=1 PYTEST_DISABLE_PLUGIN_AUTOLOAD=1 OMP_WAIT_POLICY=passive)
endfunction ()

# python/: test_NAME.py runs as python.test_NAME with Debian's Python, which has PyTorch 1.13. If it uses PyTorch,
# itself or through a test of training, it runs as torch2.test_NAME. On other versions it then runs again only if
# tiers.cmake lists it, or on 1.13 with ctest -C torch1. test_trainer*.py need PyTorch 2.
# A program under a sanitizer can't be loaded into an ordinary Python.
if (NOT NEXUS_SANITIZE AND NOT NEXUS_FUZZ)
    set (python /usr/bin/python3)
    set (torch2 ${CMAKE_CURRENT_SOURCE_DIR}/torch2)
    set (conda ${torch2} --conda)
    file (GLOB scripts CONFIGURE_DEPENDS python/test_*.py)
    foreach (script ${scripts})
        get_filename_component (name ${script} NAME_WE)
        file (READ ${script} text)
        set (main python)
        if (name IN_LIST need_standin)
            set (main conda)
        elseif (name MATCHES "^test_trainer" OR text MATCHES "\n *(import|from) (torch|nexus\\.torch|test_ddp|test_diloco)|importorskip")
            set (main torch2)
        endif ()
        if (name MATCHES "^test_(${only_nightly})$")
            nexus_pytest (nightly.${main}.${name} nightly "${${main}}" ${script})
        elseif (text MATCHES "mark\\.nightly")
            nexus_pytest (nightly.${main}.${name} nightly "${${main}}" -m nightly ${script})
        endif ()
        if (main STREQUAL "torch2" AND text MATCHES "\nfrom device import")
            nexus_pytest (nightly.conda.${name} nightly "${conda}" -m standin ${script})
        endif ()
        # pytest fails if it selects no test.
        if (name MATCHES "^test_(${only_nightly})$" OR text MATCHES "\npytestmark = pytest\\.mark\\.nightly")
            continue ()
        endif ()
        set (usual -m "not nightly" ${script})
        nexus_pytest (${main}.${name} "" "${${main}}" ${usual})
        if (main STREQUAL "torch2" AND name MATCHES "^test_(${without_ranks})$")
            set_property (TEST torch2.${name} APPEND PROPERTY LABELS without_ranks)
            list (APPEND scripts_without_ranks ${script})
        endif ()
        if (name MATCHES "^test_(${on_conda})$")
            nexus_pytest (conda.${name} nightly "${conda}" ${usual})
        endif ()
        if (name MATCHES "^test_(${on_newest})$")
            nexus_pytest (newest.${name} nightly "${torch2};--newest" ${usual})
        endif ()
        if (NOT main STREQUAL "torch2" OR name MATCHES "^test_trainer")
            continue ()
        elseif (name IN_LIST depend_on_torch_version)
            nexus_pytest (python.${name} "" ${python} ${usual})
        elseif (name MATCHES "^test_(${on_debian})$")
            nexus_pytest (python.${name} "nightly;torch1" ${python} ${usual})
        else ()
            nexus_pytest (python.${name} torch1 ${python} ${usual})
        endif ()
    endforeach ()
    nexus_pytest (torch2.without_ranks "full;torch1" ${torch2} -m "not nightly" ${scripts_without_ranks})
    # Nexus hooks other functions in a PyTorch without CUDA.
    nexus_pytest (nightly.python.test_torch_gpus nightly ${python} -m nightly ${CMAKE_CURRENT_SOURCE_DIR}/python/test_torch_gpus.py)
    nexus_cluster_test (torch2.torchrun_test nightly ${torchrun_test} torch2)
    nexus_pytest (python.killed_rank "" /usr/bin/python3 ${CMAKE_CURRENT_SOURCE_DIR}/python/${killed_rank})
    nexus_pytest (python.elastic_ranks quick ${python} ${CMAKE_CURRENT_SOURCE_DIR}/python/${elastic_ranks})

    add_test (NAME lint COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/lint --recent)
    add_test (NAME nightly.lint CONFIGURATIONS nightly COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/lint)
    add_test (NAME quick.lint CONFIGURATIONS quick changed COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/lint --changed)
    set_tests_properties (lint nightly.lint quick.lint PROPERTIES LABELS lint TIMEOUT 3600 SKIP_RETURN_CODE 77
                          ENVIRONMENT NEXUS_BUILD=${CMAKE_BINARY_DIR})
    nexus_label_nightly (nightly.lint)
endif ()

nexus_assign_tiers ()

# In `tests/run full asan`, the stage full builds this target, and the programs of its own tests.
get_directory_property (targets BUILDSYSTEM_TARGETS)
nexus_find_tests (under_asan "(unit|simulation|fuzz)\\..*")
foreach (entry ${long_under_sanitizers})
    list (FILTER under_asan EXCLUDE REGEX "^${entry}$")
endforeach ()
list (TRANSFORM under_asan REPLACE ".*\\." "")
list (REMOVE_ITEM targets ${under_asan})
add_custom_target (not_built_by_asan)
add_dependencies (not_built_by_asan ${targets})
