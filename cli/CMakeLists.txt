# The nexus command. Everything except main is a library, so that tests can use it.
file (GLOB sources CONFIGURE_DEPENDS *.c setup/*.c simulate/*.c)
list (FILTER sources EXCLUDE REGEX "/main\\.c$")
add_library (nexus_cli STATIC ${sources})
target_link_libraries (nexus_cli PUBLIC nexus_simulator PkgConfig::CURL)
add_executable (nexus main.c)
target_link_libraries (nexus PRIVATE nexus_cli)
set_target_properties (nexus PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}
    BUILD_RPATH "$ORIGIN" INSTALL_RPATH "$ORIGIN/../${CMAKE_INSTALL_LIBDIR}") # for libnexus-cuda.so
target_link_options (nexus PRIVATE -Wl,--enable-new-dtags)
install (TARGETS nexus RUNTIME DESTINATION ${CMAKE_INSTALL_BINDIR})

# A second name of the command.
file (CREATE_LINK nexus ${CMAKE_BINARY_DIR}/loomos SYMBOLIC)
install (FILES ${CMAKE_BINARY_DIR}/loomos DESTINATION ${CMAKE_INSTALL_BINDIR})
