import { existsSync } from 'node:fs';
import { delimiter, join } from 'node:path';

/** Debian keeps these programs in folders that are not on an ordinary user's PATH. */
const OTHER_FOLDERS = [
  '/usr/sbin',
  '/sbin',
  process.env['POSTGRES_BIN'] ?? '/usr/lib/postgresql/15/bin',
];

/**
 * Whether this machine has a tool that a part declares. `root` asks for the superuser, a name in
 * capitals (such as `TEST_PYTHON`) asks for an environment variable, and any other name is a program.
 * .ci/install.sh says which package has each program.
 */
export function hasTool(tool: string): boolean {
  if (tool === 'root') return process.getuid?.() === 0;
  if (tool === tool.toUpperCase()) return Boolean(process.env[tool]);
  const folders = [...(process.env['PATH'] ?? '').split(delimiter), ...OTHER_FOLDERS];
  return folders.some((folder) => existsSync(join(folder, tool)));
}

/** What a test needs to start a private Docker engine. */
export const DOCKER = ['root', 'dockerd'] as const;

/** What a test needs to boot the machines of test/e2e/installer. */
export const MACHINES = ['root', 'debootstrap', 'ssh', 'ip'] as const;
