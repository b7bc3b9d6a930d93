# The program nexus contains virtual_env.py, because a worker may have no Python package of Nexus.
set (script ${CMAKE_CURRENT_LIST_DIR}/virtual_env.py)
set_property (DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ${script})
file (READ ${script} bytes HEX)
string (REGEX REPLACE "(..)" "0x\\1," bytes ${bytes})
file (CONFIGURE OUTPUT ${CMAKE_BINARY_DIR}/virtual_env.inc CONTENT "${bytes}\n")
