# After workhorse/.gitlab-ci.yml of gitlabhq/gitlabhq (GitLab CI), with stand-in commands.
# quorate run --file checks.yaml --param MERGE_REQUEST=12
parameters:
  MERGE_REQUEST: ''
  TAG: ''
tasks:
  - id: lint
    run: [echo, linted]
  # A rule becomes a test in the member, which exits with a code that skips it.
  - id: release-notes
    run: [sh, -c, '[ -n "$MERGE_REQUEST" ] || exit 78; echo "notes of $MERGE_REQUEST"']
    skipExitCodes: [78]
  - id: tag
    run: [sh, -c, '[ -n "$TAG" ] || exit 78; echo "tag $TAG"']
    skipExitCodes: [78]
  # With containers: run: { type: container, image: 'golang:${GO}', command: [make, test] }
  - id: test
    run: [echo, 'tested with ${GO}']
    array: { matrix: { GO: [1.13, 1.14, 1.15] } }
  - id: scan
    run: [echo, 'scanned ${WHAT}']
    array: { matrix: { WHAT: [code, dependencies, secrets] } }
    allowFailure: true
  # It fails here, to show that the workflow still succeeds.
  - id: index
    run: [sh, -c, 'echo no index; exit 1']
    allowFailure: true
