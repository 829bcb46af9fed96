# After .github/workflows/publish.yaml of pallets/flask (GitHub Actions), with stand-in commands.
# quorate run --file release.yaml --param TAG=3.0.1 --param SHARED=/mnt/shared
parameters:
  TAG:
  # A directory that all workers share. It takes the place of uploaded artifacts.
  SHARED:
tasks:
  - id: package
    run:
      - sh
      - -ec
      - |
        mkdir "$SHARED/$QUORATE_WORKFLOW_ID"
        cd "$SHARED/$QUORATE_WORKFLOW_ID"
        echo "contents of $TAG" > "app-$TAG.whl"
        printf '{"checksum": "%s"}' "$(cksum < "app-$TAG.whl")" > "$QUORATE_VALUE_FILE"
  - id: attest
    run: [sh, -c, 'echo "signed $QUORATE_RESULT_PACKAGE_CHECKSUM"']
    dependsOn: [package]
  - id: draft
    run: [echo, drafted, '${TAG}']
    dependsOn: [attest]
  - id: upload
    run: [sh, -c, 'echo uploaded $(ls "$SHARED/$QUORATE_WORKFLOW_ID")']
    dependsOn: [attest]
  # GitHub lets artifacts expire. Here a member removes them, even after a failure or a cancel.
  - id: clean
    run: [sh, -c, 'rm -rf "$SHARED/$QUORATE_WORKFLOW_ID"']
    dependsOn: [{ id: draft, on: always }, { id: upload, on: always }]
