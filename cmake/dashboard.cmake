# The dashboard (actors/gateway/dashboard) needs packages from npm: configuring installs them into the
# build directory. If that fails, everything else is built, and the page at / says what is missing.
set (dashboard_source ${CMAKE_SOURCE_DIR}/actors/gateway/dashboard)
set (dashboard_build ${CMAKE_BINARY_DIR}/dashboard)
set (dashboard_lock ${dashboard_source}/package-lock.json)
set_property (DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ${dashboard_lock})
find_program (NPM npm)
find_program (NODE NAMES node nodejs)

function (nexus_install_dashboard_packages)
    if (NOT NPM OR NOT NODE)
        set (NEXUS_DASHBOARD_FAULT "npm is missing (sudo apt-get install npm)" PARENT_SCOPE)
        return ()
    endif ()
    file (SHA256 ${dashboard_lock} wanted)
    if (EXISTS ${dashboard_build}/installed)
        file (READ ${dashboard_build}/installed installed)
    endif ()
    if (installed STREQUAL wanted)
        return ()
    endif ()
    message (STATUS "Installing the dashboard's packages from npm")
    file (COPY ${dashboard_source}/package.json ${dashboard_lock} DESTINATION ${dashboard_build})
    execute_process (COMMAND ${NPM} ci --ignore-scripts --prefer-offline --no-audit --no-fund --fetch-retries=0
                     WORKING_DIRECTORY ${dashboard_build} TIMEOUT 120
                     RESULT_VARIABLE result OUTPUT_QUIET ERROR_VARIABLE errors)
    if (result EQUAL 0)
        file (WRITE ${dashboard_build}/installed ${wanted})
    else ()
        string (REGEX MATCH "[^\n]*[^\n]" errors "${errors}")
        set (NEXUS_DASHBOARD_FAULT "npm could not install its packages (${errors})" PARENT_SCOPE)
    endif ()
endfunction ()
nexus_install_dashboard_packages ()

# A Node.js that is too old must not stop pip either.
if (NEXUS_WHEEL AND NOT NEXUS_DASHBOARD_FAULT)
    execute_process (COMMAND ${NODE} ${dashboard_source}/bundle.mjs ${dashboard_build} ${dashboard_build}/pages.c
                     RESULT_VARIABLE result OUTPUT_QUIET ERROR_VARIABLE errors)
    if (NOT result EQUAL 0)
        string (REGEX MATCH "[^\n]*Error[^\n]*" errors "${errors}")
        set (NEXUS_DASHBOARD_FAULT "${NODE} cannot build it; Node.js 26 can (${errors})")
    endif ()
endif ()

if (NEXUS_DASHBOARD_FAULT)
    nexus_leave_out ("The dashboard is left out: ${NEXUS_DASHBOARD_FAULT}. To get it, correct that, then configure or \
install Nexus again.")
else ()
    file (GLOB dashboard_files CONFIGURE_DEPENDS ${dashboard_source}/*)
    add_custom_command (OUTPUT ${dashboard_build}/pages.c
                        COMMAND ${NODE} ${dashboard_source}/bundle.mjs ${dashboard_build} ${dashboard_build}/pages.c
                        DEPENDS ${dashboard_files} COMMENT "Building the dashboard" VERBATIM)
    target_sources (nexus_actors PRIVATE ${dashboard_build}/pages.c)
    set_source_files_properties (actors/gateway/http/pages.c PROPERTIES COMPILE_DEFINITIONS NEXUS_DASHBOARD)
endif ()
