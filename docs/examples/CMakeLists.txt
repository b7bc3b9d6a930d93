# Built as a user would build them: the public headers and libnexus.so, nothing else of ours. The
# programs stand beside the nexus program, so that they are on the PATH of a worker's tasks.
find_package (ZLIB REQUIRED)
pkg_check_modules (CZMQ REQUIRED IMPORTED_TARGET libczmq)

add_executable (nexus-fashion-mnist fashion-mnist/train.c)
target_link_libraries (nexus-fashion-mnist PRIVATE nexus::nexus PkgConfig::OPENBLAS ZLIB::ZLIB m)

add_executable (nexus-embed embed/embed.c)
target_link_libraries (nexus-embed PRIVATE nexus::nexus PkgConfig::CZMQ)

set_target_properties (nexus-fashion-mnist nexus-embed PROPERTIES
                       RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR})
nexus_set_runpath (nexus-fashion-mnist "$ORIGIN;$ORIGIN/../${CMAKE_INSTALL_LIBDIR}")
install (TARGETS nexus-fashion-mnist RUNTIME DESTINATION ${CMAKE_INSTALL_BINDIR} COMPONENT examples)
