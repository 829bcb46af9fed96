import { existsSync } from 'node:fs';
import type { Program } from './launcher.js';

/** Part of util-linux and of BusyBox. */
const SETPRIV = existsSync('/usr/bin/setpriv') ? '/usr/bin/setpriv' : '/bin/setpriv';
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
    command: [SETPRIV, '--no-new-privs', '/usr/bin/env', ...assignments, ...command],
    environment: Object.fromEntries(
      variables.filter((variable) => !loaderVariables.includes(variable)),
    ),
  };
}
