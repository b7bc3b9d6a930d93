# Writes the bytes of a script into NAME.inc, for an array in C.
function (nexus_embed script)
    get_filename_component (name ${script} NAME_WE)
    set_property (DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ${script})
    file (READ ${script} bytes HEX)
    string (REGEX REPLACE "(..)" "0x\\1," bytes ${bytes})
    file (CONFIGURE OUTPUT ${CMAKE_BINARY_DIR}/${name}.inc CONTENT "${bytes}\n")
endfunction ()

# The same for a folder of Python: its __main__.py gets the other files as MODULES.
function (nexus_embed_folder folder)
    get_filename_component (name ${folder} NAME)
    file (GLOB modules CONFIGURE_DEPENDS ${folder}/[a-z]*.py)
    set_property (DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ${modules} ${folder}/__main__.py)
    foreach (path IN LISTS modules)
        get_filename_component (module ${path} NAME_WE)
        file (READ ${path} bytes HEX)
        string (APPEND items "'${module}': '${bytes}', ")
    endforeach ()
    file (READ ${folder}/__main__.py main)
    string (REPLACE " = {}  # cmake" " = {${items}}  # cmake" main "${main}")
    string (HEX "${main}" bytes)
    string (REGEX REPLACE "(..)" "0x\\1," bytes ${bytes})
    file (CONFIGURE OUTPUT ${CMAKE_BINARY_DIR}/${name}.inc CONTENT "${bytes}\n")
endfunction ()

nexus_embed_folder (actors/executor/setup/virtual_env) # a worker may have no Python package of Nexus
nexus_embed (actors/gateway/install/install.sh)
nexus_embed (actors/executor/sandbox/python_files.py)
