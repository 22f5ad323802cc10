# The guide "Run chaos test in CI" shows how to use this action. Inputs reach the script only as
# environment variables, so a shell never reads them as code.
name: Heliograph chaos test
description: Runs the tests of kafka.yaml, and fails if your application loses records.

inputs:
  arguments:
    description: Arguments for `heliograph chaos test`, such as the name of a test.
  archive-url:
    description: An archive of Heliograph to download, instead of building this commit.
  archive-sha256:
    description: The SHA-256 of that archive.
  token:
    description: A bearer token for that download. Take it from a secret.

outputs:
  report:
    description: The directory with the report.
    value: ${{ steps.plan.outputs.report }}

runs:
  using: composite
  steps:
    - name: Check the inputs
      id: plan
      shell: bash
      env:
        ARCHIVE_URL: ${{ inputs.archive-url }}
        ARCHIVE_SHA256: ${{ inputs.archive-sha256 }}
        HAS_TOKEN: ${{ inputs.token != '' }}
      run: bash "$GITHUB_ACTION_PATH/steps.sh" plan

    - name: Download Heliograph
      if: steps.plan.outputs.method == 'download'
      shell: bash
      env:
        ARCHIVE_URL: ${{ inputs.archive-url }}
        ARCHIVE_SHA256: ${{ inputs.archive-sha256 }}
        ARCHIVE_TOKEN: ${{ inputs.token }}
        INSTALLATION: ${{ steps.plan.outputs.installation }}
      run: bash "$GITHUB_ACTION_PATH/steps.sh" download

    - name: Restore Heliograph from the cache
      id: cache
      if: steps.plan.outputs.method == 'build'
      uses: actions/cache/restore@27d5ce7f107fe9357f9df03efb73ab90386fccae # v5.0.5
      with:
        path: ${{ steps.plan.outputs.installation }}
        key: ${{ steps.plan.outputs.key }}

    - name: Build Heliograph
      if: steps.plan.outputs.method == 'build' && steps.cache.outputs.cache-hit != 'true'
      shell: bash
      env:
        INSTALLATION: ${{ steps.plan.outputs.installation }}
      run: bash "$GITHUB_ACTION_PATH/steps.sh" build

    # This comes before the test, so that a failure does not lose the binary.
    - name: Save Heliograph in the cache
      if: steps.plan.outputs.method == 'build' && steps.cache.outputs.cache-hit != 'true'
      uses: actions/cache/save@27d5ce7f107fe9357f9df03efb73ab90386fccae # v5.0.5
      with:
        path: ${{ steps.plan.outputs.installation }}
        key: ${{ steps.plan.outputs.key }}

    # When a job is cancelled, only the step's first process gets SIGINT. With `exec`, that is the
    # test, which then cleans up.
    - name: Run the chaos tests
      shell: bash
      env:
        # The application inherits these, so they must not replace variables of its own.
        CHAOS_TEST_ARGUMENTS: ${{ inputs.arguments }}
        CHAOS_TEST_INSTALLATION: ${{ steps.plan.outputs.installation }}
        CHAOS_TEST_REPORT: ${{ steps.plan.outputs.report }}
      run: exec bash "$GITHUB_ACTION_PATH/steps.sh" run_tests

    - name: Upload the report
      if: always() && steps.plan.outputs.report != ''
      uses: actions/upload-artifact@043fb46d1a93c77aae656e7c1c64a875d1fc6a0a # v7.0.1
      with:
        name: ${{ steps.plan.outputs.artifact }}
        path: ${{ steps.plan.outputs.report }}
        # There is no report only if an earlier step has failed, and has said why.
        if-no-files-found: ignore
