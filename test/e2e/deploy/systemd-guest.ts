/**
 * `make check ONLY=systemd`: builds the guest's disk, and runs systemd-cases.ts in network and PID
 * namespaces, so that QEMU cannot outlive it.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import { packageRoot } from '../../support/package-root.ts';
import { buildGuest, guestUnavailable } from './guest.ts';

const reason = guestUnavailable();
if (reason !== null) {
  console.error(`error: ${reason}`);
  process.exit(2);
}

const directory = mkdtempSync(join(tmpdir(), 'quorate-guest-'));
process.on('exit', () => rmSync(directory, { recursive: true, force: true }));
for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, () => process.exit(1));

const baseTree = resolve(process.env['GUEST_TREE'] || join(packageRoot(), '.out/guest'));
console.log(`# building the guest from ${baseTree}`);
buildGuest(baseTree, directory);

const cases = fileURLToPath(new URL('./systemd-cases.ts', import.meta.url));
const child = spawn(
  'unshare',
  ['--net', '--pid', '--fork', '--kill-child', '--mount-proc', process.execPath, cases, directory],
  {
    stdio: 'inherit',
    env: { ...process.env, TAP_TIMEOUT: '3600' },
  },
);
process.on('exit', () => child.kill('SIGKILL'));
const [code] = await once(child, 'exit');
process.exitCode = code ?? 1;
