name: Run in Debian 12
description: >
  Runs a command as root in a copy of the checkout. Files that it writes to /dist appear in dist.
  It changes the machine, so it is only for GitHub's disposable runners.
inputs:
  command:
    description: A command for bash.
    required: true
runs:
  using: composite
  steps:
    - name: Make room for 25 GB, and permit user namespaces
      shell: bash
      run: |
        sudo rm -rf /usr/local/lib/android /usr/share/dotnet /usr/local/.ghcup /opt/hostedtoolcache/CodeQL
        sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0 fs.inotify.max_user_instances=1024 \
          net.ipv4.neigh.default.gc_thresh{2,3}=16384 kernel.yama.ptrace_scope=0
    - uses: mamba-org/setup-micromamba@v3
      with:
        micromamba-binary-path: ${{ runner.temp }}/bin/micromamba
        init-shell: none
    # --privileged gives namespaces, mounts and /dev/net/tun. /tmp is a volume, because tests put overlays there.
    # Root must own the copy: git and user namespaces reject the files of another user.
    - shell: bash
      env:
        COMMAND: ${{ inputs.command }}
      run: |
        docker run --rm --init --privileged --shm-size 8g --env CI=true --env MEGABYTES=1000 --env LANG=C.UTF-8 --volume /tmp \
          --volume "$PWD:/checkout:ro" --volume "$PWD/dist:/dist" \
          --volume "$RUNNER_TEMP/bin/micromamba:/usr/local/bin/micromamba:ro" --workdir /src/nexus \
          buildpack-deps:bookworm bash -ec "cp -r /checkout/. .; apt-get update -qq; $COMMAND"
