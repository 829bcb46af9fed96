import { spawnSync } from 'node:child_process';

/** The path of a Python of 3.9 or newer that has these modules, or null. TEST_PYTHON is tried first. */
export function findPython(...modules: string[]): string | null {
  const script = `import sys, importlib.util
assert sys.version_info >= (3, 9) and all(map(importlib.util.find_spec, sys.argv[1:]))
print(sys.executable)`;
  for (const name of [process.env['TEST_PYTHON'] ?? 'python3', '/usr/bin/python3']) {
    const { status, stdout } = spawnSync(name, ['-c', script, ...modules], { encoding: 'utf8' });
    if (status === 0) return stdout.trim();
  }
  return null;
}

const found = findPython();
export const PYTHON = found ?? 'python3';
/** The options of a test that runs `PYTHON`. */
export const NEEDS_PYTHON = { skip: found === null && 'python3 (3.9 or newer) is not installed' };

/** The options of a test that needs these modules in `PYTHON`. CI takes them from conda-forge. */
export const needsPackages = (...modules: string[]) => ({
  skip:
    findPython(...modules) !== PYTHON &&
    `TEST_PYTHON names no interpreter with ${modules.join(', ')}`,
});
