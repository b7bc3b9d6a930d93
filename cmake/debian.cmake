# Debian packages: cmake --preset package && cmake --build --preset package --target package
set (CPACK_GENERATOR DEB)
set (CPACK_DEB_COMPONENT_INSTALL ON)
set (CPACK_COMPONENTS_ALL runtime development python)
set (CPACK_STRIP_FILES ON)
set (CPACK_PACKAGE_CONTACT "Nexus maintainers <maintainers@nexus.invalid>")
set (CPACK_DEBIAN_FILE_NAME DEB-DEFAULT)
set (CPACK_DEBIAN_PACKAGE_SECTION net)
set (CPACK_PRE_BUILD_SCRIPTS ${CMAKE_CURRENT_LIST_DIR}/debian/add_files.cmake)

# Gives a package the control files of a folder, with the modes that Debian asks for. The strict permissions of CPack
# would make "triggers" executable.
function (nexus_add_control_files component)
    file (GLOB sources ${CMAKE_CURRENT_FUNCTION_LIST_DIR}/debian/${component}/*)
    foreach (source ${sources})
        cmake_path (GET source FILENAME name)
        set (mode OWNER_READ OWNER_WRITE GROUP_READ WORLD_READ)
        if (name MATCHES "^(pre|post)(inst|rm)$")
            list (APPEND mode OWNER_EXECUTE GROUP_EXECUTE WORLD_EXECUTE)
        endif ()
        configure_file (${source} control/${component}/${name} COPYONLY FILE_PERMISSIONS ${mode})
        list (APPEND copies ${CMAKE_BINARY_DIR}/control/${component}/${name})
    endforeach ()
    string (TOUPPER ${component} component)
    set (CPACK_DEBIAN_${component}_PACKAGE_CONTROL_EXTRA ${copies} PARENT_SCOPE)
endfunction ()

set (CPACK_COMPONENT_RUNTIME_DESCRIPTION
     "Masters, workers, the nexus command, and the library for training programs.")
set (CPACK_DEBIAN_RUNTIME_PACKAGE_NAME nexus-cluster)
set (CPACK_DEBIAN_RUNTIME_PACKAGE_SHLIBDEPS ON)
set (CPACK_DEBIAN_PACKAGE_GENERATE_SHLIBS ON)
set (CPACK_DEBIAN_PACKAGE_GENERATE_SHLIBS_POLICY ">=")
set (CPACK_DEBIAN_RUNTIME_PACKAGE_DEPENDS "adduser, patchelf")
set (CPACK_DEBIAN_RUNTIME_PACKAGE_RECOMMENDS "python3-nexus, python3-venv")
set (CPACK_DEBIAN_RUNTIME_PACKAGE_SUGGESTS "skopeo, umoci")
nexus_add_control_files (runtime)

set (CPACK_COMPONENT_DEVELOPMENT_DESCRIPTION
     "Headers and static library for programs that use Nexus.")
set (CPACK_DEBIAN_DEVELOPMENT_PACKAGE_NAME nexus-cluster-dev)
set (CPACK_DEBIAN_DEVELOPMENT_PACKAGE_SECTION libdevel)
set (CPACK_DEBIAN_DEVELOPMENT_PACKAGE_DEPENDS "nexus-cluster (= ${PROJECT_VERSION}), ${NEXUS_PACKAGES}")

set (CPACK_COMPONENT_PYTHON_DESCRIPTION
     "Python package: trains PyTorch models on many machines, and controls a cluster.")
set (CPACK_DEBIAN_PYTHON_PACKAGE_NAME python3-nexus)
set (CPACK_DEBIAN_PYTHON_PACKAGE_SECTION python)
set (CPACK_DEBIAN_PYTHON_PACKAGE_ARCHITECTURE all)
set (CPACK_DEBIAN_PYTHON_PACKAGE_DEPENDS
     "nexus-cluster (= ${PROJECT_VERSION}), python3 (>= 3.10), python3-httpx, python3-msgpack, python3-wcmatch, \
python3-wsproto, python3-yaml")
set (CPACK_DEBIAN_PYTHON_PACKAGE_SUGGESTS "python3-torch, python3-fastapi")
nexus_add_control_files (python)
include (CPack)
