# Nexus: the build. A folder is a layer, a file a class; whatever stands in a layer's folder is
# built, so a new file needs no line here. Layers see only what lies below them:
# cli -> bindings -> actors -> transport, storage -> runtime.
cmake_minimum_required (VERSION 4.4)
project (nexus VERSION 0.7.0 LANGUAGES NONE DESCRIPTION "One training cluster out of scattered machines")

option (NEXUS_WERROR "Treat warnings as errors" OFF)
option (NEXUS_FUZZ "Build the fuzz targets with libFuzzer (clang)" OFF)
option (NEXUS_COVERAGE "Measure coverage" OFF)
option (BUILD_TESTING "Build the tests" ON)
option (NEXUS_PLANTED_BUGS "Build in the planted bugs that the simulator has to find" OFF)
option (NEXUS_WHEEL "Build only what a Python wheel contains" OFF)
set (NEXUS_SANITIZE "" CACHE STRING "Sanitizers: address,undefined or thread")
if (NEXUS_WHEEL)
    set (BUILD_TESTING OFF)
    # The optimisation of the preset "release", without the time and the size of debug information.
    set (CMAKE_C_FLAGS_RELEASE -O2 CACHE STRING "")
    add_link_options ($<$<CONFIG:Release>:-s> -Wl,--as-needed)
endif ()

set (CMAKE_C_STANDARD 23)
set (CMAKE_C_EXTENSIONS OFF)
set (CMAKE_C_VISIBILITY_PRESET hidden)
set (CMAKE_POSITION_INDEPENDENT_CODE ON)
set (CMAKE_EXPORT_COMPILE_COMMANDS ON)
if (NOT CMAKE_BUILD_TYPE)
    set (CMAKE_BUILD_TYPE RelWithDebInfo CACHE STRING "" FORCE)
endif ()
find_program (CCACHE ccache)
if (CCACHE)
    set (CMAKE_C_COMPILER_LAUNCHER ${CCACHE})
endif ()

include (cmake/dependencies.cmake) # also enables the language C
include (cmake/left_out.cmake)
include (cmake/version.cmake)
include (GNUInstallDirs)
set (CMAKE_INSTALL_DEFAULT_COMPONENT_NAME runtime)

add_compile_definitions (_GNU_SOURCE)
# -ffp-contract=off: sums must be bit-identical on every CPU. -UNDEBUG: assertions are always on.
add_compile_options (-Wall -Wextra -Wconversion -Wshadow -Wstrict-prototypes -Wmissing-prototypes
                     -Wno-missing-field-initializers -Wno-override-init -ffp-contract=off
                     -fno-strict-overflow -UNDEBUG)
if (NOT CMAKE_SYSTEM_PROCESSOR STREQUAL x86_64)
    add_compile_options (-fsigned-char) # as on x86_64: masters of both kinds must apply a command alike
endif ()
# Symbols are bound at the start: a task's shim (actors/executor/process/shim.c) gives the linker's memory back.
add_link_options (-Wl,-z,relro,-z,now)
if (CMAKE_C_COMPILER_ID MATCHES Clang)
    add_compile_options (-Wno-initializer-overrides -Wno-enum-float-conversion) # constants are enums
elseif (CMAKE_C_COMPILER_VERSION VERSION_GREATER_EQUAL 15)
    add_compile_options (-fzero-init-padding-bits=unions) # or {0} would clear only the first member of a union
endif ()
if (NEXUS_WERROR)
    add_compile_options (-Werror)
endif ()
if (NEXUS_SANITIZE)
    add_compile_options (-fsanitize=${NEXUS_SANITIZE} -fno-omit-frame-pointer -g1 -O1)
    add_link_options (-fsanitize=${NEXUS_SANITIZE})
endif ()
if (NEXUS_FUZZ)
    add_compile_options (-fsanitize=fuzzer-no-link)
endif ()
if (NEXUS_PLANTED_BUGS)
    add_compile_definitions (NEXUS_PLANTED_BUGS)
endif ()
if (NEXUS_COVERAGE)
    add_compile_options (--coverage)
    add_link_options (--coverage)
endif ()

# Gives a target one search path for libraries, built and installed. With two, CMake pads the first with empty
# entries, which mean the current directory. Libraries outside the system's folders, such as those of conda, are
# found where the build found them.
function (nexus_set_runpath target folders)
    set_target_properties (${target} PROPERTIES INSTALL_RPATH "${folders}" INSTALL_RPATH_USE_LINK_PATH ON
                           BUILD_WITH_INSTALL_RPATH ON)
endfunction ()

# One object library a layer.
function (nexus_layer name)
    file (GLOB_RECURSE sources CONFIGURE_DEPENDS ${CMAKE_SOURCE_DIR}/${ARGV1}/*.c)
    list (FILTER sources EXCLUDE REGEX "/runtime/simulator/")
    if (NOT sources)
        return ()
    endif ()
    add_library (nexus_${name} OBJECT ${sources})
    target_include_directories (nexus_${name} PRIVATE ${CMAKE_SOURCE_DIR}
                                ${CMAKE_SOURCE_DIR}/runtime ${CMAKE_BINARY_DIR})
    target_link_libraries (nexus_${name} PRIVATE nexus_dependencies)
    list (APPEND NEXUS_OBJECTS $<TARGET_OBJECTS:nexus_${name}>)
    set (NEXUS_OBJECTS ${NEXUS_OBJECTS} PARENT_SCOPE)
endfunction ()
set (NEXUS_OBJECTS "")
nexus_layer (runtime runtime)
nexus_layer (transport transport)
set_source_files_properties (storage/crc32c.c runtime/bulk_copy.c PROPERTIES COMPILE_OPTIONS -O2) # they loop over tensors, too
nexus_layer (storage storage)
# Loops over tensors: compilers vectorise more of them if no floating-point operation sets errno or an
# exception flag. The results stay the same. -O2: tests of a debug build check the vectorised loops, too.
file (GLOB loops CONFIGURE_DEPENDS actors/aggregator/kernels/*.c)
set_source_files_properties (${loops} PROPERTIES COMPILE_OPTIONS "-O2;-fno-math-errno;-fno-trapping-math")
nexus_layer (actors actors)
nexus_layer (api bindings/c)
include (cmake/dashboard.cmake)
include (cmake/cuda.cmake)
include (cmake/embed.cmake)

# libnexus: everything, static (with all symbols, for tests and the command) and shared (public
# symbols only).
add_library (nexus_static STATIC ${NEXUS_OBJECTS})
set_target_properties (nexus_static PROPERTIES OUTPUT_NAME nexus)
target_include_directories (nexus_static PUBLIC
    $<BUILD_INTERFACE:${CMAKE_SOURCE_DIR}> $<BUILD_INTERFACE:${CMAKE_SOURCE_DIR}/bindings/c>
    $<BUILD_INTERFACE:${CMAKE_SOURCE_DIR}/runtime>
    $<BUILD_INTERFACE:${CMAKE_BINARY_DIR}> $<INSTALL_INTERFACE:${CMAKE_INSTALL_INCLUDEDIR}>)
target_link_libraries (nexus_static PUBLIC nexus_dependencies)

# The simulator: the second program that runs actors. Only tests and `nexus simulate` need it.
file (GLOB sources CONFIGURE_DEPENDS runtime/simulator/*.c)
add_library (nexus_simulator STATIC ${sources})
target_link_libraries (nexus_simulator PUBLIC nexus_static)

add_subdirectory (cli)
add_subdirectory (bindings)
include (cmake/wheel.cmake)
if (NEXUS_WHEEL)
    include (cmake/portable/tests.cmake)
    return ()
endif ()
add_subdirectory (docs)
if (BUILD_TESTING)
    enable_testing ()
    add_subdirectory (tests)
endif ()
include (cmake/debian.cmake)
