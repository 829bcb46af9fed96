import { existsSync } from 'node:fs';
import { shell } from '../../../model/text/shell.ts';
import type { Program, StartFailure, StartPhase } from './launcher.ts';

/**
 * Starts a program without a supervisor. Node.js cannot do that alone: it would enter the working
 * directory with the worker's rights, and block the event loop while the kernel looks up the paths.
 * A shell reports no errno, so the script checks the paths before it runs the program.
 *
 * The arguments are the working directory (or ''), the program, and the program's arguments. The
 * script uses these descriptors:
 * - 0 delivers a line once the limits are in place.
 * - 1 and 4 become the program's stdout and stderr.
 * - 3 takes the fields of a StartFailure, each ended by NUL.
 * - 5 and 6 are the program's channel, if it has one.
 *
 * `fail_lookup` shortens a path until it exists, and derives the errno from what it finds there.
 *
 * `check_program` imitates execvp(3):
 * 1. It takes a name with a slash as a path. For any other name it chooses the first runnable file
 *    in PATH, or else the first that exists, so that the error can name that file.
 * 2. It fails unless the file is runnable.
 * 3. If the file begins with `#!`, it also checks the next word, which is the interpreter.
 *
 * `unset OLDPWD` removes the variable that `cd` would add to the program's environment.
 */
const SCRIPT = `
fail() { printf '%s\\0' "$@" >&3; exit 126; }

# Fails phase $1, with the reason why the path $2 cannot be reached. More fields may follow.
fail_lookup() {
  phase=$1 path=$2 code=ENOENT
  shift 2
  until [ -e "$path" ]; do
    case $path in ?*/*) path=\${path%/*} ;; *) fail "$phase" ENOENT "$@" ;; esac
  done
  if [ ! -d "$path" ]; then code=ENOTDIR; elif [ ! -x "$path" ]; then code=EACCES; fi
  fail "$phase" $code "$@"
}

is_runnable() { [ -f "$1" ] && [ -x "$1" ]; }

check_program() {
  local file= candidate= interpreter= rest="$PATH:" line=
  case $1 in
    */*) file=$1; [ -e "$file" ] || fail_lookup exec "$file" ;;
    *) while [ -n "$rest" ]; do
         candidate=\${rest%%:*} rest=\${rest#*:}
         candidate=\${candidate:-.}/$1
         if is_runnable "$candidate"; then file=$candidate; break; fi
         if [ -z "$file" ] && [ -e "$candidate" ]; then file=$candidate; fi
       done ;;
  esac

  [ -n "$file" ] || fail exec ENOENT
  [ ! -d "$file" ] || fail exec EACCES "$file" directory
  is_runnable "$file" || fail exec EACCES "$file"

  IFS= read -r line <"$file"
  case $line in '#!'*) ;; *) return ;; esac
  read -r interpreter rest <<END
\${line#??}
END
  [ -z "$interpreter" ] || is_runnable "$interpreter" && return
  [ -e "$interpreter" ] || fail_lookup exec "$interpreter" "$file" '' "$interpreter"
  fail exec EACCES "$file"
}

read -r _ || exit 126
[ -z "$1" ] || cd -P "$1" || fail_lookup chdir "$1"
unset OLDPWD
shift
check_program "$1"
exec "$@" 2>&4`;

/**
 * bash is preferred, because dash drops variables with dots in their names, and cannot close
 * descriptors above 9. Its options keep the task's environment from changing the script.
 */
const findShell = (): string[] =>
  existsSync('/bin/bash') ? ['/bin/bash', '--norc', '-p'] : ['/bin/sh'];

/** The command that closes the descriptors `masked`, and then becomes the program. */
export function toStartCommand(
  { cwd, argv, hasChannel, stdin = '/dev/null' }: Program,
  masked: readonly number[],
): string[] {
  // The subshell tries first, because a shell that cannot close the descriptor exits.
  const close = masked.map((fd) => `(exec ${fd}<&-) >&2 && exec ${fd}<&-\n`).join('');
  // Without "./", cd would search CDPATH, and read "-" as an option.
  const isRelative = cwd && !cwd.startsWith('/');
  const directory = isRelative ? `./${cwd}` : (cwd ?? '');
  // These redirections continue the script's last line. The program gets its channel as 3 and 4.
  const channel = hasChannel ? ' 3<&5 4>&6 5<&- 6>&-' : ' 3>&- 4>&-';
  const input = stdin === 'unreadable' ? ' 0>/dev/null' : shell` <${stdin}`;
  return [...findShell(), '-c', close + SCRIPT + input + channel, 'sh', directory, ...argv];
}

/** Reads what the script has written to descriptor 3. */
export function parseStartFailure(report: string): StartFailure {
  const [phase, code = '', file, kind, interpreter] = report.split('\0');
  return {
    phase: phase as StartPhase,
    code,
    file: file || undefined,
    isDirectory: kind === 'directory',
    interpreter: interpreter || undefined,
  };
}

/** Part of util-linux and of BusyBox. */
const findSetpriv = (): string =>
  existsSync('/usr/bin/setpriv') ? '/usr/bin/setpriv' : '/bin/setpriv';
/** These make the C library load code or data, so they must not reach setpriv itself (ld.so(8)). */
const LOADER_VARIABLE = /^(?:LD_|GCONV_|GLIBC_|MALLOC_|LOCPATH$|NLSPATH$)/;

/**
 * For a program of another user that has no supervisor: wraps its command so that setuid files and
 * file capabilities have no effect (PR_SET_NO_NEW_PRIVS, prctl(2)).
 */
export function withNoNewPrivileges(
  command: readonly string[],
  { user, environment }: Program,
): { readonly command: readonly string[]; readonly environment: Program['environment'] } {
  if (user === null || process.platform !== 'linux') return { command, environment };

  // The loader's variables are set by `env`, which runs only after setpriv has done its work.
  const variables = Object.entries(environment);
  const loaderVariables = variables.filter(([name]) => LOADER_VARIABLE.test(name));
  const assignments = loaderVariables.map(([name, value]) => `${name}=${value}`);
  return {
    command: [findSetpriv(), '--no-new-privs', '/usr/bin/env', ...assignments, ...command],
    environment: Object.fromEntries(
      variables.filter((variable) => !loaderVariables.includes(variable)),
    ),
  };
}
