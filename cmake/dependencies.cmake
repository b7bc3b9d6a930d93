# Finds the compiler and the libraries that this build needs. If some are missing, the error lists all of
# them, and one command that installs them.
if (NOT CMAKE_SYSTEM_NAME STREQUAL Linux)
    message (FATAL_ERROR "Nexus runs only on Linux. The client for Python alone works on any system: "
                         "pip install ./bindings/python")
endif ()

function (nexus_lacks what packages)
    set_property (GLOBAL APPEND_STRING PROPERTY NEXUS_MISSING "   ${what}\n")
    set_property (GLOBAL APPEND_STRING PROPERTY NEXUS_MISSING_PACKAGES " ${packages}")
endfunction ()

set (NEXUS_OLDEST_GNU 16 CACHE STRING "The oldest GCC that the build accepts")
set (NEXUS_OLDEST_Clang 22)
if (SKBUILD) # it would choose the compiler that has built Python, not that of the PATH
    set (ENV{CC} "${NEXUS_USERS_CC}")
endif ()
include (CheckLanguage)
check_language (C)
if (CMAKE_C_COMPILER)
    enable_language (C)
    if (CMAKE_C_COMPILER_VERSION VERSION_LESS "${NEXUS_OLDEST_${CMAKE_C_COMPILER_ID}}")
        message (FATAL_ERROR "Nexus needs GCC ${NEXUS_OLDEST_GNU} or Clang ${NEXUS_OLDEST_Clang}, and ${CMAKE_C_COMPILER} "
                             "has the version ${CMAKE_C_COMPILER_VERSION}. Remove ${CMAKE_BINARY_DIR}, and get GCC:\n"
                             "   export PATH=$(cmake/toolchain):$PATH\n")
    endif ()
    find_package (Threads REQUIRED)
    set (imported IMPORTED_TARGET)
else ()
    unset (CMAKE_C_COMPILER CACHE) # the next run looks again
    nexus_lacks ("a C compiler that works" "gcc libc6-dev")
endif ()
find_package (PkgConfig QUIET)
if (NOT PKG_CONFIG_FOUND)
    nexus_lacks ("pkg-config, which finds the libraries below" pkg-config)
endif ()

# Defines the target PkgConfig::ID.
function (nexus_find id module package)
    if (PKG_CONFIG_FOUND)
        pkg_check_modules (${id} QUIET ${imported} ${module})
    endif ()
    if (TARGET PkgConfig::${id}) # CMake refuses a relative folder, such as that in msgpack-c.pc of Debian 13
        list (FILTER ${id}_INCLUDE_DIRS INCLUDE REGEX "^/")
        set_property (TARGET PkgConfig::${id} PROPERTY INTERFACE_INCLUDE_DIRECTORIES ${${id}_INCLUDE_DIRS})
    endif ()
    if (${id}_FOUND)
        return ()
    endif ()
    string (REGEX REPLACE ">=.*" "" name ${module})
    string (REGEX REPLACE ">=(.*)" " \\1 or newer" what ${module})
    if (PKG_CONFIG_FOUND)
        execute_process (COMMAND ${PKG_CONFIG_EXECUTABLE} --modversion ${name} OUTPUT_VARIABLE version
                         OUTPUT_STRIP_TRAILING_WHITESPACE ERROR_QUIET)
    endif ()
    if (version)
        string (APPEND what " (this system has ${version}; on older systems than Debian 11 and Ubuntu 22.04, use the portable build)")
    endif ()
    nexus_lacks ("${what}" ${package})
endfunction ()

add_library (nexus_dependencies INTERFACE)
# A library of libnexus. Also lists the modules for nexus.pc, and the packages for the Debian package of the headers.
function (nexus_needs module package)
    string (MAKE_C_IDENTIFIER dep_${module} id)
    nexus_find (${id} ${module} ${package})
    target_link_libraries (nexus_dependencies INTERFACE PkgConfig::${id})
    string (REGEX REPLACE ">=.*" "" name ${module})
    set (NEXUS_MODULES ${NEXUS_MODULES} ${name} PARENT_SCOPE)
    set (NEXUS_PACKAGES ${NEXUS_PACKAGES} ${package} PARENT_SCOPE)
endfunction ()
nexus_needs (libzmq>=4.3.4 libzmq3-dev)
nexus_needs (libczmq>=4.2 libczmq-dev)
nexus_needs (libsodium>=1.0.18 libsodium-dev)
if (PKG_CONFIG_FOUND)
    pkg_check_modules (MSGPACK_C QUIET msgpack-c) # its name since version 6
endif ()
if (MSGPACK_C_FOUND)
    nexus_needs (msgpack-c libmsgpack-c-dev)
else ()
    nexus_needs (msgpack>=3.3 libmsgpack-dev)
endif ()
nexus_needs (lmdb>=0.9.24 liblmdb-dev)
nexus_needs (jansson>=2.13 libjansson-dev)
nexus_needs (yaml-0.1>=0.2.2 libyaml-dev)
nexus_needs (gnutls>=3.7 libgnutls28-dev)
nexus_needs (libnghttp2>=1.43 libnghttp2-dev)
nexus_needs (hogweed>=3.6 nettle-dev)
nexus_needs (gmp>=6.2 libgmp-dev)
list (JOIN NEXUS_MODULES " " NEXUS_MODULES)
list (JOIN NEXUS_PACKAGES ", " NEXUS_PACKAGES)

nexus_find (CURL libcurl>=7.74 libcurl4-gnutls-dev) # for the nexus command
if (NOT NEXUS_WHEEL) # for the examples
    nexus_find (OPENBLAS openblas libopenblas-dev)
    nexus_find (EXAMPLES_ZLIB zlib zlib1g-dev)
endif ()
if (BUILD_TESTING)
    nexus_find (CMOCKA cmocka libcmocka-dev)
endif ()

# The sources of a library that cmake/embed.cmake puts into the program: those of cmake/toolchain, or of the system.
function (nexus_find_python name file version)
    file (GLOB folders /usr/lib/python3*/*-packages)
    find_path (NEXUS_PYTHON_${name} ${name}/${file} PATHS ${CMAKE_ROOT}/../../../python ${folders}
               PATH_SUFFIXES site-packages NO_DEFAULT_PATH NO_CMAKE_FIND_ROOT_PATH)
    if (NOT NEXUS_PYTHON_${name})
        nexus_lacks ("${name} ${version} or newer, for Python" python3-${name})
    endif ()
endfunction ()
nexus_find_python (tomli _parser.py 1.2)
nexus_find_python (packaging _tokenizer.py 22)

get_property (missing GLOBAL PROPERTY NEXUS_MISSING)
get_property (packages GLOBAL PROPERTY NEXUS_MISSING_PACKAGES)
if (missing)
    message (FATAL_ERROR "Nexus cannot be built, because these are missing:\n${missing}"
                         "On Debian and Ubuntu, install them and try again:\n"
                         "   sudo apt-get install${packages}\n")
endif ()
target_link_libraries (nexus_dependencies INTERFACE Threads::Threads m ${CMAKE_DL_LIBS})
