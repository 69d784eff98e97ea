# shellcheck shell=bash
# Set-up that tests/run and .ci/run share. Source it from the repository root.

cache=${TRIMTAB_TEST_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/trimtab-tests}
mkdir -p "$cache/locks"
cache=$(realpath "$cache")
export TRIMTAB_TEST_CACHE=$cache

# Exported, so that the time of tests/run includes the lints of .ci/run.
export TRIMTAB_TEST_STARTED=${TRIMTAB_TEST_STARTED:-$(date +%s)}
elapsed() { echo $(($(date +%s) - TRIMTAB_TEST_STARTED)); }
step() { printf '\n== %s (after %d s)\n' "$1" "$(elapsed)" >&2; }

# Usage: use_pip_tool PROGRAM PACKAGE VERSION. Installs a prebuilt program into the cache and puts it first on PATH.
use_pip_tool() {
  local directory=$cache/pip/$1-$3
  (
    flock 8
    [[ ! -x $directory/bin/$1 ]] || exit 0
    rm -rf "$directory" "$directory.new"
    PIP_ROOT_USER_ACTION=ignore python3 -m pip install --quiet --disable-pip-version-check --no-deps \
      --target "$directory.new" "$2==$3"
    mv "$directory.new" "$directory"
  ) 8>"$cache/locks/$1"
  PATH=$directory/bin:$PATH
}

# Continues in the cache's copy of the checkout, so that even a fresh clone compiles only what differs from the last run.
# The lock is held until the calling script exits.
checkout=""
use_build_cache() {
  [[ -z ${CARGO_TARGET_DIR:-} ]] || return 0
  if [[ ! -e .git ]]; then
    export CARGO_TARGET_DIR=$PWD/target
    return
  fi
  export CARGO_TARGET_DIR=$cache/build
  exec 9>"$cache/locks/target"
  if ! flock --nonblock 9; then
    echo "Another test run uses $CARGO_TARGET_DIR. Waiting for it; set CARGO_TARGET_DIR to build elsewhere." >&2
    # Short waits let a signal end the script.
    until flock --timeout 1 9; do :; done
  fi
  # Cargo compares paths and modification times, which differ between checkouts of the same files.
  tests/harness/mirror "$cache/checkout"
  touch "$cache/mirrored"
  checkout=$PWD
  cd "$cache/checkout" || exit
}

# Copies the files that tests wrote, such as regenerated documentation, from the cache to the checkout.
copy_back_written_files() {
  [[ -z $checkout ]] || find . -type f -newer "$cache/mirrored" -exec cp --parents --target-directory "$checkout" {} +
}
