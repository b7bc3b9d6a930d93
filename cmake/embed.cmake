# Writes the bytes of a script into NAME.inc, for an array in C.
function (nexus_embed script)
    get_filename_component (name ${script} NAME_WE)
    set_property (DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ${script})
    file (READ ${script} bytes HEX)
    string (REGEX REPLACE "(..)" "0x\\1," bytes ${bytes})
    file (CONFIGURE OUTPUT ${CMAKE_BINARY_DIR}/${name}.inc CONTENT "${bytes}\n")
endfunction ()

nexus_embed (actors/executor/setup/virtual_env.py) # a worker may have no Python package of Nexus
nexus_embed (actors/gateway/install/install.sh)
