# The module for GPUs (actors/aggregator/cuda): libnexus-cuda.so. It is built if nvcc of the CUDA Toolkit 12 or
# later is on the PATH or under /usr/local/cuda, and can compile. Nothing else needs nvcc or a C++ compiler.
function (nexus_without_cuda reason)
    nexus_leave_out ("No module for GPUs: ${reason}")
    string (REPLACE "\n" " " reason "${reason}")
    add_custom_target (gpu_bench VERBATIM COMMAND ${CMAKE_COMMAND} -E echo "gpu_bench: ${reason}" COMMAND false)
endfunction ()

if (NEXUS_SANITIZE OR NEXUS_FUZZ OR NEXUS_PLANTED_BUGS OR NEXUS_COVERAGE)
    nexus_without_cuda ("this preset is for tests, which have a double of it.")
    return ()
endif ()
if (NEXUS_NVCC STREQUAL NEXUS_NVCC_WORKS AND NOT EXISTS "${NEXUS_NVCC}") # it was removed since
    unset (NEXUS_NVCC CACHE)
    unset (NEXUS_NVCC_WORKS CACHE)
endif ()
find_program (NEXUS_NVCC nvcc PATHS /usr/local/cuda/bin DOC "Compiler of the CUDA Toolkit")
if (NOT NEXUS_NVCC)
    nexus_without_cuda ("nvcc is missing. For GPUs, install the CUDA Toolkit 12 or later, then build or install \
Nexus again.")
    return ()
endif ()

# all-major: for each generation of GPUs that this nvcc knows, and in a form that the driver translates for
# newer ones. -fmad=false: the same bits as on processors.
set (flags -std=c++20 -O2 -fmad=false -arch=all-major -I${CMAKE_SOURCE_DIR} -I${CMAKE_SOURCE_DIR}/runtime
     -Xcompiler=-fPIC,-fvisibility=hidden,-fno-exceptions,-fno-threadsafe-statics)
# Without nccl.h the module works, but the GPUs of a worker do not add among themselves.
if (DEFINED ENV{NCCL_ROOT})
    set (NCCL_ROOT $ENV{NCCL_ROOT} CACHE PATH "Folder with include/nccl.h, if nvcc does not find that header")
endif ()
if (NCCL_ROOT)
    list (APPEND flags -Xcompiler=-idirafter,${NCCL_ROOT}/include)
endif ()
if (NOT NEXUS_NVCC_WORKS STREQUAL NEXUS_NVCC)
    file (WRITE ${CMAKE_BINARY_DIR}/nvcc/check.cu "__global__ void check () {}\n")
    # nvcc refuses a g++ that is newer than itself. So after its own choice, it gets each g++ of the system.
    file (GLOB compilers /usr/bin/g++ /usr/bin/g++-[0-9]*)
    list (TRANSFORM compilers PREPEND -ccbin=)
    foreach (host "" ${compilers})
        execute_process (COMMAND ${NEXUS_NVCC} ${host} ${flags} -c ${CMAKE_BINARY_DIR}/nvcc/check.cu
                                 -o ${CMAKE_BINARY_DIR}/nvcc/check.o
                         RESULT_VARIABLE status OUTPUT_VARIABLE output ERROR_VARIABLE output)
        if (NOT status)
            set (NEXUS_NVCC_HOST "${host}" CACHE INTERNAL "The option that gives nvcc a g++ which it supports")
            break ()
        endif ()
    endforeach ()
    if (status)
        string (STRIP "${output}" output)
        nexus_without_cuda ("${NEXUS_NVCC} cannot compile. It must be of CUDA 12 or later, and needs g++ of a \
version that it supports. It says:\n${output}")
        return ()
    endif ()
    set (NEXUS_NVCC_WORKS ${NEXUS_NVCC} CACHE INTERNAL "nvcc that can compile")
endif ()
set (nvcc ${NEXUS_NVCC} ${NEXUS_NVCC_HOST})

# An nvcc that passes the check may still fail on the module. pip then installs the rest, and the wheel says why.
if (NEXUS_WHEEL)
    file (REMOVE ${CMAKE_BINARY_DIR}/nvcc/errors.txt)
    set (optional sh ${CMAKE_SOURCE_DIR}/cmake/nvcc-optional ${CMAKE_BINARY_DIR}/nvcc/errors.txt)
endif ()

function (nexus_compile_cuda source object)
    add_custom_command (OUTPUT ${object} DEPFILE ${object}.d DEPENDS ${source} VERBATIM
                        COMMENT "Building for GPUs: ${source}"
                        COMMAND ${optional} ${CMAKE_C_COMPILER_LAUNCHER} ${nvcc} ${flags} -MD -MF ${object}.d
                                -c ${source} -o ${object})
endfunction ()
file (GLOB sources CONFIGURE_DEPENDS actors/aggregator/cuda/*.cu)
foreach (source ${sources})
    get_filename_component (name ${source} NAME_WE)
    nexus_compile_cuda (${source} ${CMAKE_BINARY_DIR}/nvcc/${name}.o)
    list (APPEND objects ${CMAKE_BINARY_DIR}/nvcc/${name}.o)
endforeach ()

# The CUDA runtime is linked statically, so that only the driver is needed. --as-needed: the module does not use
# the C++ library.
set (module ${CMAKE_BINARY_DIR}/libnexus-cuda.so)
add_custom_command (OUTPUT ${module} DEPENDS ${objects} VERBATIM COMMENT "Linking libnexus-cuda.so"
                    COMMAND ${optional} ${nvcc} -shared -cudart=static
                            -Xlinker=--as-needed,-soname,libnexus-cuda.so,-s ${objects} -o ${module})
add_custom_target (nexus_cuda ALL DEPENDS ${module})
install (FILES ${module} DESTINATION ${CMAKE_INSTALL_LIBDIR})
# These load the module with dlopen, so the linker does not know that they need it. They are defined later.
cmake_language (DEFER CALL add_dependencies nexus nexus_cuda)
cmake_language (DEFER CALL add_dependencies nexus_shared nexus_cuda)

set (bench ${CMAKE_BINARY_DIR}/tests/gpu_bench)
nexus_compile_cuda (${CMAKE_SOURCE_DIR}/tests/bench/gpu_bench.cu ${CMAKE_BINARY_DIR}/nvcc/gpu_bench.o)
add_custom_command (OUTPUT ${bench} DEPENDS ${objects} ${CMAKE_BINARY_DIR}/nvcc/gpu_bench.o VERBATIM
                    COMMAND ${CMAKE_COMMAND} -E make_directory ${CMAKE_BINARY_DIR}/tests
                    COMMAND ${nvcc} -cudart=static ${objects} ${CMAKE_BINARY_DIR}/nvcc/gpu_bench.o -o ${bench})
add_custom_target (gpu_bench DEPENDS ${bench})
