/**
 * Builds the package when a package manager packs it, or installs it from a git URL or a folder.
 * It is both `prepare` and `prepack`, because before packing a clone from git, npm runs only the
 * first, and pnpm only the second.
 */
import { spawnSync } from 'node:child_process';
import { existsSync } from 'node:fs';

const { env } = process;

/** @param {string} reason */
function refuse(reason) {
  console.error(`error: ${reason}`);
  process.exit(1);
}

const isGlobal = env.npm_config_global === 'true' || env.npm_config_location === 'global';
const isInTemporaryClone = env._PACOTE_NO_PREPARE_ !== undefined;
if (isGlobal && isInTemporaryClone && env.npm_config_install_links !== 'true') {
  refuse(
    'npm would install a link to a temporary clone of Quorate, and then delete the clone. ' +
      'Run the command again with --install-links.',
  );
}

// `npm ci` and `npm install` in a clone only fetch the dependencies. A package manager that has
// made the clone will run this script again before it packs the clone.
const installsOwnDependencies =
  !isGlobal &&
  ['ci', 'install'].includes(env.npm_command) &&
  env.npm_config_local_prefix === process.cwd();
if (installsOwnDependencies) process.exit(0);

// With NODE_ENV=production, pnpm installs the dependencies of a clone without the compiler.
const hasTools = existsSync('node_modules/.bin/tsc');
const flags = hasTools ? [] : ['--assume-new=package-lock.json'];

// The output of `npm pack` must be the name of the file alone.
const { status, error } = spawnSync('make', ['--silent', ...flags, 'build'], {
  stdio: ['ignore', process.stderr, process.stderr],
});
if (error) refuse(`Quorate needs the program make to build itself (${error.message})`);
process.exit(status ?? 1);
