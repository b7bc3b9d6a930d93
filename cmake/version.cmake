# The version header: the project's version and the commit that was built.
if (EXISTS ${CMAKE_SOURCE_DIR}/.git) # an unpacked archive may lie in another repository
    execute_process (COMMAND git -C ${CMAKE_SOURCE_DIR} rev-parse --short=12 HEAD
                     OUTPUT_VARIABLE NEXUS_COMMIT OUTPUT_STRIP_TRAILING_WHITESPACE ERROR_QUIET)
endif ()
if (NOT NEXUS_COMMIT)
    set (NEXUS_COMMIT "unknown commit")
endif ()
configure_file (${CMAKE_SOURCE_DIR}/cmake/version.h.in ${CMAKE_BINARY_DIR}/nexus_version.h @ONLY)
