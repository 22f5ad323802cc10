#!/usr/bin/env bash
# The steps of action.yml. The argument names one: plan, download, build or run_tests.
set -eo pipefail

# GitHub has unpacked the whole repository at the commit that the workflow names, without .git.
repository=$GITHUB_ACTION_PATH/../../..

fail() {
  echo "::error::$*"
  exit 1
}

sha256=(sha256sum)
command -v sha256sum >/dev/null || sha256=(shasum -a 256)

digest_of_input() {
  "${sha256[@]}" | cut -d ' ' -f 1
}

expected_digest() {
  printf %s "$ARCHIVE_SHA256" | tr -d '[:space:]' | tr A-F a-f
}

# Prints the files of the current directory, each followed by a zero byte. A workflow that has
# checked out the action itself can have .git and target there.
source_files() {
  find . \( -path ./.git -o -path ./target \) -prune -o -type f -print0 | LC_ALL=C sort -z
}

# Identifies a build by its files, because the action's ref can be a branch, and GitHub reports a
# wrong ref to nested actions. A binary also needs the C library that it was built with.
source_digest() {
  cd "$repository"
  {
    uname -sm
    getconf GNU_LIBC_VERSION 2>/dev/null || true
    source_files | xargs -0 "${sha256[@]}"
  } | digest_of_input
}

# Decides how to get Heliograph, and where to put it and the report.
plan() {
  local method key report
  [[ $RUNNER_OS != Windows ]] || fail 'chaos test does not run on Windows. Use a Linux runner.'
  if [[ -n $ARCHIVE_URL ]]; then
    [[ $(expected_digest) =~ ^[0-9a-f]{64}$ ]] ||
      fail 'Set archive-sha256 to the 64 digits in the .sha256 file beside the archive.'
    [[ $HAS_TOKEN == false || $ARCHIVE_URL == https://* ]] ||
      fail 'The token would be sent unencrypted. Use an archive-url with https://.'
    method=download
    key=heliograph-archive-$(expected_digest)
  else
    [[ -z $ARCHIVE_SHA256 && $HAS_TOKEN == false ]] ||
      fail 'Set archive-url too. To build Heliograph instead, remove archive-sha256 and token.'
    method=build
    key=heliograph-source-$(source_digest)
  fi
  # An earlier step of this job may have used the action.
  [[ ! -x $RUNNER_TEMP/$key/bin/heliograph ]] || method=reuse
  # Two artifacts of a run cannot have one name, and all jobs of a matrix have one GITHUB_JOB.
  report=chaos-report-$GITHUB_JOB-$(od -An -N4 -tx1 /dev/urandom | tr -d ' \n')
  printf '%s\n' "method=$method" "key=$key" "installation=$RUNNER_TEMP/$key" \
    "artifact=$report" "report=$RUNNER_TEMP/$report" >>"$GITHUB_OUTPUT"
}

# Makes `work` a directory that is removed when the step ends.
make_work_directory() {
  work=$(mktemp -d "$RUNNER_TEMP/heliograph-work.XXXXXX")
  trap 'rm -rf "$work"' EXIT
}

# Only a complete installation gets the name that later steps look for.
finish_installation() {
  "$work/installation/bin/heliograph" --version ||
    fail "This Heliograph does not run here. Build it on a system like the runner's: $(uname -sm)."
  rm -rf "$INSTALLATION"
  mv "$work/installation" "$INSTALLATION"
}

headers() {
  # Without this, GitHub's API describes a release's file instead of sending it.
  echo 'Accept: application/octet-stream'
  [[ -z $ARCHIVE_TOKEN ]] || echo "Authorization: Bearer $ARCHIVE_TOKEN"
}

# The archive is not cached, because pull requests from forks can read the cache.
download() {
  local digest protocols=http,https
  make_work_directory
  [[ -z $ARCHIVE_TOKEN ]] || protocols=https
  # curl drops the token at a redirect to another host. With --disable, no .curlrc can change that
  # or print the token. The headers are piped, because other processes can read a command line.
  headers | curl --disable --fail --silent --show-error --location --retry 3 --globoff \
    --proto "=$protocols" --header @- --output "$work/archive" --url "$ARCHIVE_URL" ||
    fail 'Could not download the archive. Check archive-url and token. For a private release' \
      'on GitHub, use https://api.github.com/repos/OWNER/NAME/releases/assets/ID.'
  unset ARCHIVE_TOKEN
  digest=$(digest_of_input <"$work/archive")
  [[ $digest == "$(expected_digest)" ]] ||
    fail "The download has the SHA-256 $digest, so it is not the archive that archive-sha256" \
      'names. Check that archive-url leads to the file itself, and not to a page.'
  mkdir "$work/installation"
  tar -xzf "$work/archive" -C "$work/installation" --strip-components 1
  finish_installation
}

build() {
  local toolchain
  command -v rustup >/dev/null ||
    fail 'Building Heliograph needs rustup and a C compiler. Install them, or set archive-url.'
  make_work_directory
  # Cargo reads .cargo/config.toml in all parent directories, so build a copy that is outside the
  # workspace.
  mkdir "$work/source"
  (cd "$repository" && source_files | tar -cf - --null -T -) | tar -xf - -C "$work/source"
  cd "$work/source"
  # The job's settings for Rust are meant for its own code, and are not part of the cache's key.
  unset RUSTFLAGS CARGO_ENCODED_RUSTFLAGS "${!RUSTC@}" "${!CARGO_BUILD_@}" "${!CARGO_PROFILE_@}" \
    "${!CARGO_TARGET_@}"
  toolchain=$(sed -n 's/^channel = "\(.*\)"$/\1/p' rust-toolchain.toml)
  rustup toolchain install "$toolchain" --profile minimal --no-self-update
  rustup run "$toolchain" cargo install --path . --locked --target-dir "$work/target" \
    --root "$work/installation"
  finish_installation
}

# Markdown shows indented lines as they are.
copy_to_summary() {
  sed -u 's/^/    /' | tee -a "$GITHUB_STEP_SUMMARY"
}

run_tests() {
  local word arguments=() words=$CHAOS_TEST_REPORT.arguments
  # xargs understands quotes, but expands nothing. The first word keeps its input from being empty.
  xargs printf '%s\0' <<<"test $CHAOS_TEST_ARGUMENTS" >"$words" ||
    fail 'Could not split the arguments. Close each quote on the line where it opens.'
  while IFS= read -r -d '' word; do arguments+=("$word"); done <"$words"
  rm "$words"
  printf 'The report is in the artifact %s.\n\n' "${CHAOS_TEST_REPORT##*/}" \
    >>"$GITHUB_STEP_SUMMARY"
  export PATH=$CHAOS_TEST_INSTALLATION/bin:$PATH
  exec heliograph chaos test --report "$CHAOS_TEST_REPORT" "${arguments[@]:1}" \
    > >(copy_to_summary) 2>&1
}

"$1"
