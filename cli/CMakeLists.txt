# The client of the API, which knows no command.
file (GLOB sources CONFIGURE_DEPENDS client/*.c)
add_library (nexus_cli_client STATIC ${sources})
target_link_libraries (nexus_cli_client PUBLIC nexus_static PkgConfig::CURL)

# The nexus command. Everything except main is a library, so that tests can use it.
file (GLOB sources CONFIGURE_DEPENDS */*.c)
list (FILTER sources EXCLUDE REGEX "/(client|launcher)/[^/]*$")
add_library (nexus_cli STATIC ${sources})
target_link_libraries (nexus_cli PUBLIC nexus_cli_client nexus_simulator)
add_executable (nexus main.c)
target_link_libraries (nexus PRIVATE nexus_cli)
set_target_properties (nexus PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR})
nexus_set_runpath (nexus "$ORIGIN;$ORIGIN/../${CMAKE_INSTALL_LIBDIR}") # for libnexus-cuda.so
target_link_options (nexus PRIVATE -Wl,--enable-new-dtags)
install (TARGETS nexus RUNTIME DESTINATION ${CMAKE_INSTALL_BINDIR})

# A second name of the command.
file (CREATE_LINK nexus ${CMAKE_BINARY_DIR}/loomos SYMBOLIC)
install (FILES ${CMAKE_BINARY_DIR}/loomos DESTINATION ${CMAKE_INSTALL_BINDIR})

# The command itself writes its manual pages and completions, from its table of commands.
if (NEXUS_WHEEL OR NEXUS_SANITIZE OR CMAKE_CROSSCOMPILING)
    return ()
endif ()
set (share ${CMAKE_CURRENT_BINARY_DIR}/share)
add_custom_command (TARGET nexus POST_BUILD VERBATIM
                    COMMAND sh ${CMAKE_SOURCE_DIR}/cmake/command-files $<TARGET_FILE:nexus> ${share})
install (DIRECTORY ${share}/man1 DESTINATION ${CMAKE_INSTALL_MANDIR})
install (FILES ${share}/nexus DESTINATION ${CMAKE_INSTALL_DATADIR}/bash-completion/completions)
install (FILES ${share}/nexus.fish DESTINATION ${CMAKE_INSTALL_DATADIR}/fish/vendor_completions.d)
install (FILES ${share}/_nexus DESTINATION ${CMAKE_INSTALL_DATADIR}/zsh/site-functions)
