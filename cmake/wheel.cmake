# The component "wheel": what a wheel has besides the Python package. Only an installation that names it gets it.
#
#   bin/nexus, bin/loomos       the launcher (cli/launcher), which starts nexus/lib/nexus
#   nexus/lib/                  laid out as the build directory: nexus, libnexus.so.0, libnexus-cuda.so
#   nexus/lib/python/           the Python package again, for the PYTHONPATH of tasks. site-packages cannot be
#                               there, because its other packages would hide those of a job.
#   nexus/lib/libraries.txt     the libraries that the system must have
#   nexus/lib/left-out.txt      the optional parts that are missing, and why
set (wheel COMPONENT wheel EXCLUDE_FROM_ALL)
if (NOT SKBUILD_SCRIPTS_DIR)
    set (SKBUILD_SCRIPTS_DIR bin)
endif ()

add_executable (nexus_launcher cli/launcher/launcher.c)
target_link_libraries (nexus_launcher PRIVATE ${CMAKE_DL_LIBS})
add_dependencies (nexus nexus_launcher)
if (NEXUS_WHEEL)
    nexus_set_runpath (nexus "$ORIGIN")
endif ()

foreach (name nexus loomos)
    install (PROGRAMS $<TARGET_FILE:nexus_launcher> DESTINATION ${SKBUILD_SCRIPTS_DIR} RENAME ${name} ${wheel})
endforeach ()
install (PROGRAMS $<TARGET_FILE:nexus> DESTINATION nexus/lib ${wheel})
install (PROGRAMS $<TARGET_FILE:nexus_shared> DESTINATION nexus/lib RENAME $<TARGET_SONAME_FILE_NAME:nexus_shared>
         ${wheel})
if (TARGET nexus_cuda)
    install (PROGRAMS ${CMAKE_BINARY_DIR}/libnexus-cuda.so DESTINATION nexus/lib OPTIONAL ${wheel})
endif ()
install (DIRECTORY bindings/python/nexus bindings/python/loomos_sdk DESTINATION nexus/lib/python ${wheel}
         FILES_MATCHING PATTERN "*.py" PATTERN __pycache__ EXCLUDE)
install (CODE "execute_process (COMMAND sh \"${CMAKE_SOURCE_DIR}/cmake/wheel-notes\" \"${CMAKE_BINARY_DIR}\"
                                \"\$ENV{DESTDIR}\${CMAKE_INSTALL_PREFIX}/nexus/lib\" COMMAND_ERROR_IS_FATAL ANY)"
         ${wheel})
