/** What the tests of README.md and of the tutorial share. */
import { execFileSync } from 'node:child_process';
import { homedir } from 'node:os';
import { join } from 'node:path';

/** The variables with which npm, in an empty home directory, uses this user's registry and cache. */
export const getNpmEnvironment = (): NodeJS.ProcessEnv => ({
  ...Object.fromEntries(
    Object.entries(process.env).filter(([name]) =>
      /^npm_config_|_proxy$|^NODE_EXTRA_CA_CERTS$/i.test(name),
    ),
  ),
  npm_config_userconfig: join(homedir(), '.npmrc'),
  npm_config_cache: execFileSync('npm', ['config', 'get', 'cache'], { encoding: 'utf8' }).trim(),
  npm_config_prefer_offline: 'true',
  npm_config_audit: 'false',
});

/** In the output that a page shows, `...` stands for any text. The width of columns does not matter. */
export function toPattern(shown: string): RegExp {
  const parts = shown.split('...').map((part) => part.replace(/[^\w\s]/g, '\\$&'));
  return new RegExp(`^${parts.join('[^]*').replace(/ +/g, ' +')}$`);
}
