import { startCli } from '../../support/e2e/cluster.ts';
import type { Test } from '../../support/exact-tap.ts';
import { freePorts } from '../../support/processes.ts';

/**
 * Starts `quorate manager` on free ports. `main` is the command of another build, and with
 * `isNew` the manager creates a cluster of its own, without a reserve file.
 */
export async function startManager(
  t: Test,
  name: string,
  directory: string,
  { isNew, ...options }: { readonly main?: string; readonly isNew?: true } = {},
) {
  const [port, peerPort] = await freePorts(2);
  const address = `127.0.0.1:${port}`;
  const listen = ['--listen', address, '--listen-peer', `127.0.0.1:${peerPort}`];
  const args = ['manager', '--name', name, '--data-dir', directory, ...listen];
  if (isNew) args.push('--initial-cluster', `${name}=${address}`, '--max-reserve-bytes', '0');
  return { ...startCli(t, args, options), address };
}
