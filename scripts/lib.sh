# Functions and variables that the scripts in this directory share. Sourcing this file changes to the repository's root.
# shellcheck shell=bash

cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit
GO=${GO:-go}

# use_memory_tmpdir puts temporary files in /dev/shm, so that tests do not wait for fsync. It does nothing if TMPDIR is set,
# or if /dev/shm has less than 4 GB free or is mounted noexec.
use_memory_tmpdir() {
  if [ -z "${TMPDIR:-}" ] && [ -w /dev/shm ] && [ "$(df -Pk /dev/shm | awk 'NR == 2 {print $4}')" -gt 4000000 ] &&
    ! grep -q ' /dev/shm .*noexec' /proc/mounts; then
    export TMPDIR=/dev/shm
  fi
}

# has_c_compiler reports whether the C compiler that the race detector needs is installed.
has_c_compiler() {
  local compiler
  compiler=$("$GO" env CC)
  command -v "${compiler%% *}" >/dev/null
}
