# After examples/exit-handlers.yaml of argoproj/argo-workflows (Argo), with stand-in commands.
# quorate run --file notify.yaml --param EXIT_CODE=0
parameters:
  EXIT_CODE: 1
tasks:
  - id: work
    run: [sh, -c, 'exit ${EXIT_CODE}']
  # The file has the state and the error of each dependency.
  - id: mail
    run: [sh, -c, 'echo $QUORATE_WORKFLOW_ID $(grep -o ''"state":"[a-z]*"'' $QUORATE_RESULTS_FILE)']
    dependsOn: [{ id: work, on: always }]
  - id: good-news
    run: [echo, all is well]
    dependsOn: [work]
  - id: bad-news
    run: [echo, it went wrong]
    dependsOn: [{ id: work, on: failed }]
