/**
 * Where Quorate keeps a user's files, by the XDG base directory specification. A container that
 * runs under an arbitrary user id may have no home directory, because neither HOME nor /etc/passwd
 * names one. Whatever can do without the user's files must still work there.
 */
import { homedir } from 'node:os';
import { join } from 'node:path';

const DIRECTORIES = {
  config: { variable: 'XDG_CONFIG_HOME', inHome: '.config' },
  state: { variable: 'XDG_STATE_HOME', inHome: '.local/state' },
  cache: { variable: 'XDG_CACHE_HOME', inHome: '.cache' },
};
type Kind = keyof typeof DIRECTORIES;

/** Returns null if the user has no home directory. */
export function findHome(): string | null {
  try {
    return homedir();
  } catch {
    return null;
  }
}

/** Returns a path such as ~/.config/quorate, or null if the user has no such directory. */
export function findUserDirectory(kind: Kind): string | null {
  const { variable, inHome } = DIRECTORIES[kind];
  const chosen = process.env[variable];
  if (chosen) return join(chosen, 'quorate');

  const home = findHome();
  return home === null ? null : join(home, inHome, 'quorate');
}

/** Like `findUserDirectory`, but throws an error with the code `invalidConfig` in place of null. */
export function requireUserDirectory(kind: Kind): string {
  const directory = findUserDirectory(kind);
  if (directory !== null) return directory;

  const message = `this user has no home directory: set HOME or ${DIRECTORIES[kind].variable}`;
  throw Object.assign(new Error(message), { code: 'invalidConfig' });
}
