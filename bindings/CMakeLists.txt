# libnexus for other programs: shared library with public symbols only, header, pkg-config and
# CMake package (find_package (nexus), target nexus::nexus).
include (CMakePackageConfigHelpers)

set (NEXUS_MAP ${CMAKE_CURRENT_SOURCE_DIR}/c/libnexus.map)
add_library (nexus_shared SHARED ${NEXUS_OBJECTS})
add_library (nexus::nexus ALIAS nexus_shared)
set_target_properties (nexus_shared PROPERTIES
    OUTPUT_NAME nexus EXPORT_NAME nexus LINKER_LANGUAGE C
    VERSION ${PROJECT_VERSION} SOVERSION ${PROJECT_VERSION_MAJOR}
    LIBRARY_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR} LINK_DEPENDS ${NEXUS_MAP})
nexus_set_runpath (nexus_shared "$ORIGIN") # for libnexus-cuda.so
target_link_options (nexus_shared PRIVATE -Wl,--version-script=${NEXUS_MAP} -Wl,--enable-new-dtags)
target_link_libraries (nexus_shared PRIVATE nexus_dependencies)

# The public headers, alone in a directory, so that programs cannot include internal ones.
set (NEXUS_PUBLIC_HEADERS ${CMAKE_CURRENT_SOURCE_DIR}/c/nexus.h
     ${CMAKE_CURRENT_SOURCE_DIR}/c/nexus_comm.h
     ${CMAKE_CURRENT_SOURCE_DIR}/c/nexus_elastic.h
     ${CMAKE_CURRENT_SOURCE_DIR}/c/nexus_plugin.h
     ${CMAKE_SOURCE_DIR}/runtime/nexus_error.h)
foreach (header ${NEXUS_PUBLIC_HEADERS})
    get_filename_component (name ${header} NAME)
    configure_file (${header} ${CMAKE_BINARY_DIR}/include/${name} COPYONLY)
endforeach ()
target_include_directories (nexus_shared INTERFACE $<BUILD_INTERFACE:${CMAKE_BINARY_DIR}/include>
                            $<INSTALL_INTERFACE:${CMAKE_INSTALL_INCLUDEDIR}>)

configure_file (c/nexus.pc.in ${CMAKE_CURRENT_BINARY_DIR}/nexus.pc @ONLY)
configure_package_config_file (c/nexus-config.cmake.in ${CMAKE_CURRENT_BINARY_DIR}/nexus-config.cmake
                               INSTALL_DESTINATION ${CMAKE_INSTALL_LIBDIR}/cmake/nexus)
write_basic_package_version_file (${CMAKE_CURRENT_BINARY_DIR}/nexus-config-version.cmake
                                  COMPATIBILITY SameMajorVersion)

install (TARGETS nexus_shared EXPORT nexus
         LIBRARY DESTINATION ${CMAKE_INSTALL_LIBDIR} NAMELINK_COMPONENT development)
set (CMAKE_INSTALL_DEFAULT_COMPONENT_NAME development)
install (FILES ${NEXUS_PUBLIC_HEADERS} DESTINATION ${CMAKE_INSTALL_INCLUDEDIR})
install (TARGETS nexus_static ARCHIVE DESTINATION ${CMAKE_INSTALL_LIBDIR})
install (EXPORT nexus FILE nexus-targets.cmake NAMESPACE nexus::
         DESTINATION ${CMAKE_INSTALL_LIBDIR}/cmake/nexus)
install (FILES ${CMAKE_CURRENT_BINARY_DIR}/nexus-config.cmake
               ${CMAKE_CURRENT_BINARY_DIR}/nexus-config-version.cmake
         DESTINATION ${CMAKE_INSTALL_LIBDIR}/cmake/nexus)
install (FILES ${CMAKE_CURRENT_BINARY_DIR}/nexus.pc DESTINATION ${CMAKE_INSTALL_LIBDIR}/pkgconfig)

# The Python package, beside the nexus program: a worker in the build tree gives it to its tasks.
file (MAKE_DIRECTORY ${CMAKE_BINARY_DIR}/python)
file (GLOB packages ${CMAKE_CURRENT_SOURCE_DIR}/python/*/__init__.py)
foreach (package ${packages})
    get_filename_component (folder ${package} DIRECTORY)
    get_filename_component (name ${folder} NAME)
    file (CREATE_LINK ${folder} ${CMAKE_BINARY_DIR}/python/${name} SYMBOLIC)
endforeach ()

# The installed package is where workers look for it. nexus.pth shows it to the system's Python, if
# that looks into this prefix.
set (CMAKE_INSTALL_DEFAULT_COMPONENT_NAME python)
install (DIRECTORY python/ DESTINATION lib/nexus/python
         FILES_MATCHING PATTERN "*.py" PATTERN py.typed
         PATTERN build EXCLUDE PATTERN "*.egg-info" EXCLUDE PATTERN __pycache__ EXCLUDE)
execute_process (COMMAND /usr/bin/python3 -c "import site; print (*site.getsitepackages (), sep=';')"
                 OUTPUT_VARIABLE folders OUTPUT_STRIP_TRAILING_WHITESPACE ERROR_QUIET)
list (FILTER folders INCLUDE REGEX "^${CMAKE_INSTALL_PREFIX}/lib/python[^/]*/[^/]*$")
if (folders)
    list (GET folders 0 folder)
    file (RELATIVE_PATH path ${folder} ${CMAKE_INSTALL_PREFIX}/lib/nexus/python)
    file (WRITE ${CMAKE_CURRENT_BINARY_DIR}/nexus.pth "${path}\n")
    file (RELATIVE_PATH folder ${CMAKE_INSTALL_PREFIX} ${folder})
    install (FILES ${CMAKE_CURRENT_BINARY_DIR}/nexus.pth DESTINATION ${folder})
endif ()
