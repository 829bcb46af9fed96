import type { ExecRun } from '../../../model/task.ts';
import { isInVolume } from '../../../model/workflow-parameters.ts';
import type { Assignment } from '../../../protocol/schemas/workers.ts';
import { createOutcome, failure, type RunningAttempt } from '../executor.ts';

/**
 * Looks for each argument as execvp(3) does, and for its interpreter. It uses only builtins.
 *
 * `locate` sets `$file` to an executable. It takes a name with a slash as a path, and tries any
 * other name in each directory of PATH. For each program, the loop then does this:
 *
 * 1. It locates the program, and reads its first line.
 * 2. The first `case` splits a `#!` line into words (`set -f` turns globbing off for that), or
 *    goes on to the next program.
 * 3. The second `case` turns `/usr/bin/env node` into `node`. If `env` is followed by an option, an
 *    assignment or nothing, `env` itself counts as the interpreter.
 * 4. It locates the interpreter.
 */
const SCRIPT = `
set -f
fail() { printf 'cannot start %s: %s' "$name" "$1"; exit 1; }
locate() {
  case $1 in */*) file=$1; [ -f "$file" ] && [ -x "$file" ]; return;; esac
  rest=$PATH:
  while [ -n "$rest" ]; do
    directory=\${rest%%:*} rest=\${rest#*:}
    locate "\${directory:-.}/$1" && return
  done
  return 1
}
for name do
  locate "$name" || fail 'not found on this node, or not executable'
  line=
  [ -r "$file" ] && read -r line < "$file"
  case $line in '#!'*/*) set -- \${line#??};; *) continue;; esac
  case $1:$2 in */env:-* | */env:*=* | */env:) ;; */env:*) shift;; esac
  locate "$1" || fail "its interpreter $1 is not found"
done`;

/**
 * Checks that a service's programs exist. A shell looks for them, with the same user, directory and
 * variables that the programs would have.
 */
export function findPrograms(
  assignment: Assignment,
  start: (assignment: Assignment) => RunningAttempt,
): RunningAttempt {
  const run = assignment.run as ExecRun;
  const program = run.argv[0] as string;
  const programs = [program, ...(assignment.preflight?.programs ?? [])];
  const argv = ['/bin/sh', '-c', SCRIPT, 'sh', ...programs.filter((path) => !isInVolume(path))];
  const shell = start({ ...assignment, run: { ...run, argv } });

  return {
    stop: (reason, graceMs) => shell.stop(reason, graceMs),
    done: shell.done.then((outcome) => {
      const { output, error } = outcome.result;
      if (outcome.state !== 'failed') return outcome;
      // A machine without a shell can still run the program.
      if (error?.startsWith('cannot start /bin/sh: not found'))
        return createOutcome('succeeded', {});
      // Without output, the shell itself has failed. The program would have failed in the same way.
      return failure(output || (error ?? '').replace('/bin/sh', () => program));
    }),
  };
}
