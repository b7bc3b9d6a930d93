# Lets a portable build for another processor build single tests, with the objects that it ships.
set (NEXUS_CMOCKA_ROOT "" CACHE PATH "Folder with Debian's cmocka for that processor (tests/system)")
if (NOT NEXUS_CMOCKA_ROOT)
    return ()
endif ()
add_library (PkgConfig::CMOCKA INTERFACE IMPORTED)
target_include_directories (PkgConfig::CMOCKA INTERFACE ${NEXUS_CMOCKA_ROOT}/usr/include)
target_link_libraries (PkgConfig::CMOCKA INTERFACE ${NEXUS_CMOCKA_ROOT}/usr/lib/${CMAKE_SYSTEM_PROCESSOR}-linux-gnu/libcmocka.so)
foreach (example nexus-fashion-mnist nexus-embed) # the tests name these, and a wheel has no examples
    add_custom_target (${example})
endforeach ()
add_compile_options (-O0 -Dmallinfo2=mallinfo) # only for the targets that follow; glibc 2.28 lacks that function
enable_testing ()
add_subdirectory (tests EXCLUDE_FROM_ALL)
