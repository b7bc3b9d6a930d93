# Optional parts that a build leaves out. pip hides the output of a build that succeeds, so a wheel keeps the reasons
# in a file, which `nexus version` prints.
set (NEXUS_LEFT_OUT ${CMAKE_BINARY_DIR}/wheel/left-out.txt)
file (WRITE ${NEXUS_LEFT_OUT} "")

function (nexus_leave_out text)
    message (STATUS "${text}")
    file (APPEND ${NEXUS_LEFT_OUT} "${text}\n")
endfunction ()
