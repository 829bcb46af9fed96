/**
 * Podman's API shows nothing of its firewall, and its isolation of networks also blocks published
 * ports. So the worker reads the rules that netavark, Podman's network tool, has written, and
 * exempts those ports.
 *
 * Podman has no option for this, and without isolation every private port would be open. The two
 * rules match only bridges whose names begin with `quorate`, so they stay when the worker stops.
 */

import { tryReadFile } from '../../../../shared/try-read.ts';
import { run } from './system-tools.ts';

/** The bridge of an application's network has this name, followed by eight hexadecimal digits. */
export const BRIDGE_PREFIX = 'quorate';
const BRIDGE = new RegExp(`\\b${BRIDGE_PREFIX}[0-9a-f]{8}\\b`, 'g');

/** The bridges that this process can see. Each exists only while a container runs on it. */
export const listBridges = (): string[] => tryReadFile('/proc/net/dev')?.match(BRIDGE) ?? [];

/**
 * Opens published ports to the containers of other networks. Resolves to the bridges that the
 * firewall isolates, or to null if its rules are out of this worker's reach.
 */
export async function amendFirewall(): Promise<string[] | null> {
  const results = await Promise.allSettled([amendIptables(), amendNftables()]);
  const rules = results.flatMap((result) => (result.status === 'fulfilled' ? result.value : []));
  const isolated = rules.join('\n').match(BRIDGE);
  if (isolated !== null) return isolated;

  // Netavark cannot use a program that is not installed. Any other failure may hide its rules.
  const hasFailed = results.some((result) => 'reason' in result && result.reason.code !== 'ENOENT');
  return hasFailed || rules.length === 0 ? null : [];
}

/**
 * Lets connections to published ports (DNAT) skip the isolation. Returns the rules that drop
 * packets to isolated bridges.
 */
async function amendIptables(): Promise<string> {
  // The first line is the policy, so the index of a rule is its number.
  const forward = (await run('iptables', '-w -S FORWARD')).split('\n');
  const position = forward.indexOf('-A FORWARD -j NETAVARK_ISOLATION_1');
  if (position < 0) return '';

  // Insert a rule before the isolation for packets from (-i) and to (-o) any application's bridge.
  // The `+` is the wildcard of iptables.
  for (const side of ['-i', '-o']) {
    const rule = `${side} ${BRIDGE_PREFIX}+ -m conntrack --ctstate DNAT -j NETAVARK_FORWARD`;
    if (!forward.slice(0, position).includes(`-A FORWARD ${rule}`))
      await run('iptables', `-w -I FORWARD ${position} ${rule}`);
  }
  return run('iptables', '-w -S NETAVARK_ISOLATION_2');
}

/** Like `amendIptables`, for netavark's nftables driver. */
async function amendNftables(): Promise<string> {
  if (!(await run('nft', 'list tables')).includes('table inet netavark\n')) return '';

  const chain = 'inet netavark NETAVARK-ISOLATION';
  const rules = await run('nft', `list chain ${chain}-1`);
  for (const side of ['iifname', 'oifname']) {
    const rule = `${side} "${BRIDGE_PREFIX}*" ct status dnat return`;
    if (!rules.includes(rule)) await run('nft', `insert rule ${chain}-1 ${rule}`);
  }
  return run('nft', `list chain ${chain}-2`);
}
