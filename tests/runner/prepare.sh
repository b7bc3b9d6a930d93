# shellcheck shell=bash disable=SC2034,SC2154 # it shares stage, preset, select and cmake_options with tests/run
# Installs what the selected tests need besides the build. A part of tests/run.

# find_torch2 VARIABLE INSTALLER...: exports the Python that the variable names, or else the one that is installed.
find_torch2() {
    local folder python=${!1:-}
    if [ -z "$python" ]; then
        folder=$("${@:2}") || return 0
        python=$folder/bin/python
    fi
    # Ranks start it in another directory.
    python=$("$python" -c 'import pytest, sys, torch; assert torch.__version__ >= "2"; print(sys.executable)') || {
        echo "tests/run: $1 must name a Python with PyTorch 2 and pytest" >&2
        exit 69
    }
    export "$1=$python"
    "$python" -m compileall -q bindings/python/nexus
}

# unit.nccl_test loads NVIDIA's NCCL into the module that nvcc builds.
cmake_options=()
find_nccl() {
    local folder
    if ! PATH=$PATH:/usr/local/cuda/bin command -v nvcc >/dev/null; then
        folder=$(tests/conda nvcc) || return 0
        cmake_options=(-DNEXUS_NVCC="$folder/bin/nvcc")
    fi
    if [ -z "${NCCL_ROOT:-}" ] && folder=$(tests/conda nccl); then export NCCL_ROOT=$folder; fi
}

# fetch PATTERN INSTALLER NAME...: installs these if a selected test matches.
fetch() { [[ ! $tests =~ $1 ]] || for name in "${@:3}"; do "$2" "$name" >/dev/null || true; done; }

# Gets what the selected tests need besides the build.
prepare() {
    local tests
    tests=$(list_tests)
    if [[ $tests =~ torch2\.|nightly.(llama|preemption|random_faults|slow_faults|stored_libraries|three_sites|total_loss) ]]; then
        find_torch2 TORCH_PYTHON tests/pypi pinned
        [[ -n ${TORCH_PYTHON:-} || $stage =~ nightly|changed ]] || select+=(-C torch1) # the last -C counts
    fi
    if [[ $tests =~ conda\.test_|llama_test ]]; then find_torch2 CONDA_TORCH_PYTHON tests/conda torch; fi
    if [[ $tests = *newest.test_* ]]; then find_torch2 NEWEST_TORCH_PYTHON tests/pypi newest; fi
    # Tests in networks of their own reach no registry. A test that lacks one of these says so itself.
    fetch 'requirements_test|test_virtual_env' tests/conda uv
    fetch nightly.torch2.test_virtual_env tests/conda python3.6 python3.9 python3.10
    fetch nightly.torch2.test_trainer_tools tests/pypi llamafactory swift axolotl
    fetch nightly.torch2.test_trainer_frameworks tests/pypi frameworks fastai
    if [[ $tests =~ nightly.torch2.test_(trainer_(programs|models)|speedup_rows)|homes_pretrained ]]; then tests/programs/fetch >/dev/null || true; fi
    if [[ $tests = *test_gpu_archive* ]]; then tests/gpu/fetch >/dev/null || true; fi
    fetch stack_test tests/conda py-spy
    fetch 'test_interpreters|portable_image' tests/conda python3.14
    fetch nightly.python.test_interpreters tests/conda python3.10 python3.13
    fetch 'topology.upgrade_test|upgrade_waits' tests/releases/build e96d66c0
    if [[ $tests = *three_homes* && $(id -u) = 0 ]]; then
        cmake/packages machines
        tests/system home >/dev/null && tests/pypi standin >/dev/null && tests/conda uv >/dev/null || true
    fi
    if [[ $tests =~ nightly.(net_)?(portable|aarch64|source|old_libraries|install_debian)_ && $(id -u) = 0 ]]; then
        cmake/packages machines
        fetch 'old_libraries|source_' cmake/toolchain --fetch
        fetch old_libraries tests/system debian11
        fetch source_debian_13 tests/system debian13
        fetch source_ubuntu_24_04 tests/system ubuntu24.04
        [[ ! $tests =~ nightly.(net_)?portable_ ]] || { tests/system bare && tests/conda torch && cmake/portable/build; } \
            >"build/$preset/portable.log" 2>&1 || tail "build/$preset/portable.log"
        [[ $tests != *aarch64_* ]] || { tests/system arm64 && cmake/portable/build --for aarch64; } \
            >"build/$preset/aarch64.log" 2>&1 || tail "build/$preset/aarch64.log"
    fi
    # Hundreds of ranks import the package, and none may write its bytecode.
    if [[ $tests = *python.* ]]; then /usr/bin/python3 -m compileall -q bindings/python/nexus; fi
}
