name: Prepare the machine
description: What the scripts in .ci don't install by themselves, in the container of a job
runs:
  using: composite
  steps:
    # The checkout belongs to another user than the container's root.
    - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      shell: bash
    # For the programs that Debian lacks.
    - uses: mamba-org/setup-micromamba@v3
      with:
        init-shell: none
