import { isIP } from 'node:net';
import type { Members } from '../../membership/known-managers.ts';

const MAX_CACHED_HOSTS = 1000;

/**
 * Blocks cross-site requests (by the Origin header) and DNS rebinding (by the Host header). With
 * TLS, any Host is accepted, because a browser rejects our certificate for an attacker's name.
 */
export class HostCheck {
  readonly #members: Members;
  readonly #hosts: readonly string[];
  readonly #usesTls: boolean;
  readonly #passed = new Set<string>();

  /** `hosts` are more names of this manager, beside those that the cluster knows. */
  constructor(members: Members, hosts: readonly string[] = [], { usesTls = false } = {}) {
    this.#members = members;
    this.#hosts = hosts.map(canonical);
    this.#usesTls = usesTls;
  }

  /** Returns what is wrong with the headers, or null. */
  check(host: string | undefined, origin: string | undefined): string | null {
    const isCrossSite = origin !== undefined && (host === undefined || !sameOrigin(origin, host));
    if (isCrossSite)
      return `header origin: requests of other web pages (${origin.slice(0, 200)}) are not allowed`;
    if (host === undefined) return 'header host: is missing';
    if (this.#usesTls || this.#passed.has(host)) return null;

    const name = parseHostname(host);
    // DNS rebinding needs a name, so any IP address is accepted.
    const isDnsName = isIP(name) === 0;
    if (isDnsName && !this.#isOurs(canonical(name)))
      return `header host: ${host.slice(0, 200)} is not a name of this manager; use its address, or start it with --allow-host`;
    if (this.#passed.size < MAX_CACHED_HOSTS) this.#passed.add(host);
    return null;
  }

  #isOurs(name: string): boolean {
    return (
      name === 'localhost' ||
      this.#hosts.includes(name) ||
      this.#members.managers.some(({ api }) => canonical(parseHostname(new URL(api).host)) === name)
    );
  }
}

/** DNS names ignore case, and a fully qualified one may end with a dot. */
const canonical = (name: string): string => name.toLowerCase().replace(/\.$/, '');

/** The name or address, without port and brackets. */
function parseHostname(host: string): string {
  const match = /^(?:\[([^\]]*)\]|([^:]*))(?::\d*)?$/.exec(host);
  return match?.[1] ?? match?.[2] ?? host;
}

function sameOrigin(origin: string, host: string): boolean {
  const index = origin.indexOf('://');
  return index > 0 && origin.slice(index + 3).toLowerCase() === host.toLowerCase();
}

/** Whether only this machine can reach the address. */
export const isLoopback = (host: string): boolean =>
  host === 'localhost' || host === '::1' || /^127(\.\d{1,3}){3}$/.test(host);
