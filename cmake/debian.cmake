# Debian packages: cmake --preset package && cmake --build --preset package --target package
set (CPACK_GENERATOR DEB)
set (CPACK_DEB_COMPONENT_INSTALL ON)
set (CPACK_COMPONENTS_ALL runtime development python)
set (CPACK_STRIP_FILES ON)
set (CPACK_PACKAGE_CONTACT "Nexus maintainers <maintainers@nexus.invalid>")
set (CPACK_DEBIAN_FILE_NAME DEB-DEFAULT)
set (CPACK_DEBIAN_PACKAGE_SECTION net)
set (CPACK_DEBIAN_PACKAGE_CONTROL_STRICT_PERMISSION ON)
set (CPACK_PRE_BUILD_SCRIPTS ${CMAKE_CURRENT_LIST_DIR}/debian/add_files.cmake)

set (CPACK_COMPONENT_RUNTIME_DESCRIPTION
     "Masters, workers, the nexus command, and the library for training programs.")
set (CPACK_DEBIAN_RUNTIME_PACKAGE_NAME nexus-cluster)
set (CPACK_DEBIAN_RUNTIME_PACKAGE_SHLIBDEPS ON)
set (CPACK_DEBIAN_PACKAGE_GENERATE_SHLIBS ON)
set (CPACK_DEBIAN_PACKAGE_GENERATE_SHLIBS_POLICY ">=")
set (CPACK_DEBIAN_RUNTIME_PACKAGE_DEPENDS adduser)
set (CPACK_DEBIAN_RUNTIME_PACKAGE_RECOMMENDS "python3-nexus, python3-venv")
set (CPACK_DEBIAN_RUNTIME_PACKAGE_SUGGESTS "skopeo, umoci")
file (GLOB CPACK_DEBIAN_RUNTIME_PACKAGE_CONTROL_EXTRA ${CMAKE_CURRENT_LIST_DIR}/debian/runtime/*)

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
     "nexus-cluster (= ${PROJECT_VERSION}), python3 (>= 3.10), python3-httpx, python3-yaml")
set (CPACK_DEBIAN_PYTHON_PACKAGE_SUGGESTS "python3-torch, python3-fastapi")
file (GLOB CPACK_DEBIAN_PYTHON_PACKAGE_CONTROL_EXTRA ${CMAKE_CURRENT_LIST_DIR}/debian/python/*)
include (CPack)
