/**
 * Installs the packed file and the bookshop's first release in /srv, which all machines share. Call
 * it in a mount namespace of your own.
 */
import { execFileSync } from 'node:child_process';
import { mkdirSync, realpathSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { getNpmEnvironment } from '../../e2e/package/examples.ts';
import { packageRoot } from '../package-root.ts';
import { PYTHON } from '../python.ts';
import { getScript, runScript } from './readme.ts';

const PREFIX = '/srv/global';
export const QUORATE = `${PREFIX}/bin/quorate`;
/** The host's control groups, which a machine does not see at their own path. */
export const CGROUPS = '/srv/cgroup';
/** The variables with which a shell finds what is installed. */
export const INSTALLED = {
  PATH: `${PREFIX}/bin:${process.env['PATH']}`,
  npm_config_prefix: PREFIX,
};

/** Programs run as `nobody`, who may not reach the originals. */
function mountPrograms(): void {
  const python = join(realpathSync(PYTHON), '../..');
  mkdirSync('/srv/python');
  execFileSync('mount', ['--bind', '-o', 'ro', python, '/srv/python']);
  mkdirSync(`${PREFIX}/bin`, { recursive: true });
  writeFileSync(`${PREFIX}/bin/node`, '');
  execFileSync('mount', ['--bind', '-o', 'ro', process.execPath, `${PREFIX}/bin/node`]);
  // No index of Python packages is asked, so a virtual environment sees those of TEST_PYTHON.
  writeFileSync(
    `${PREFIX}/bin/python3`,
    '#!/bin/sh\nexec /srv/python/bin/python "$@" --system-site-packages --without-pip\n',
    { mode: 0o755 },
  );
}

export async function install(): Promise<void> {
  execFileSync('mount', ['-t', 'tmpfs', '-o', 'mode=755', 'tmpfs', '/srv']);
  mountPrograms();
  mkdirSync(CGROUPS);
  execFileSync('mount', ['--rbind', '/sys/fs/cgroup', CGROUPS]);

  const home = '/srv/home';
  mkdirSync(home);
  const script = [
    // Other tests use this build, so it must not be made again.
    `npm pack --ignore-scripts --silent '${packageRoot()}'`,
    'npm install --global ./*.tgz',
    getScript('Install a release'),
  ].join('\n');
  await runScript(script, home, {
    ...getNpmEnvironment(),
    ...INSTALLED,
    HOME: home,
    PIP_NO_INDEX: '1',
  });
}
