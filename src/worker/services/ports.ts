import { createSocket } from 'node:dgram';
import { lookup } from 'node:dns/promises';
import { once } from 'node:events';
import { createServer, isIPv6 } from 'node:net';
import { type Port, toPortKind } from '../../model/service.ts';
import { isWildcardAddress } from '../../model/services/addresses.ts';
import { type Clock, pause } from '../../shared/clock.ts';
import type { Random } from '../../shared/random.ts';

/** Nomad's range. It lies below the ports that Linux gives to outgoing connections. */
const DEFAULT_RANGE = [20_000, 32_000] as const;

/**
 * How often, and at which interval, a static port is tried. An engine closes ports with a delay.
 */
const STATIC_TRIES = 20;
const STATIC_RETRY_MS = 250;
/** Any port would do for looking up a route. */
const DISCARD_PORT = 9;

/** Hands out free ports in turn, so that a proxy with an old list does not reach a new instance. */
export class PortPool {
  readonly #inUse = new Set<number>();
  readonly #random: Random;
  readonly #range: readonly [number, number];
  #next: number | null = null;

  constructor(random: Random, range: readonly [number, number] = DEFAULT_RANGE) {
    this.#random = random;
    this.#range = range;
  }

  /** Rejects if no port of the range is free, apart from `excluded`. */
  async take(protocol?: Port['protocol'], excluded: readonly number[] = []): Promise<number> {
    // Several workers on one machine begin at different ports.
    this.#next ??= this.#random.uint32();
    const [first, last] = this.#range;
    const count = last - first + 1;

    for (let tried = 0; tried < count; tried++) {
      const port = first + (this.#next++ % count);
      if (this.#inUse.has(port) || excluded.includes(port)) continue;
      this.#inUse.add(port);
      if ((await tryListen(port, protocol)) === null) return port;
      this.#inUse.delete(port);
    }
    throw new Error(`no port from ${first} to ${last} is free: widen the worker's --port-range`);
  }

  /**
   * Marks a port as in use without testing it. This is for static ports, and for the ports of a
   * container that an earlier process of the worker has started.
   */
  keep(port: number): number {
    this.#inUse.add(port);
    return port;
  }

  isInUse(port: number): boolean {
    return this.#inUse.has(port);
  }

  release(port: number): void {
    this.#inUse.delete(port);
  }
}

/** Returns the code of the error, or null if the port was free. */
function tryListen(
  port: number,
  protocol: Port['protocol'],
  host?: string,
): Promise<string | null> {
  return new Promise((resolve) => {
    const socket =
      protocol === 'udp'
        ? createSocket(isIPv6(host ?? '') ? 'udp6' : 'udp4').bind(port, host)
        : createServer((connection) => connection.destroy()).listen(port, host);
    const close = (code: string | null) => socket.close(() => resolve(code));
    socket.once('error', ({ code = '' }: NodeJS.ErrnoException) => close(code));
    socket.once('listening', () => close(null));
  });
}

/**
 * Waits until a static port is free. Rejects if another process keeps listening on the port,
 * because that process would answer the health checks instead of the instance.
 */
export async function waitUntilFree(
  { static: port, protocol }: Port,
  host: string,
  clock: Clock,
  signal: AbortSignal,
): Promise<void> {
  if (port === undefined) return;
  for (let tries = 1; !signal.aborted; tries++) {
    if ((await tryListen(port, protocol, host)) !== 'EADDRINUSE') return;
    if (tries === STATIC_TRIES)
      throw new Error(`another process has the port ${toPortKind(port, protocol)} of this node`);
    await pause(clock, STATIC_RETRY_MS, signal);
  }
}

/**
 * Chooses the IP address at which a container publishes a port. The result is either a loopback
 * address, or an address that the worker's `bindAddress` covers. Rejects if the port's `bind` would
 * open it to a network that the port or the worker excludes.
 */
export async function chooseBindAddress(
  { name, bind }: Pick<Port, 'name' | 'bind'>,
  advertised: string,
  {
    bindAddress,
    managers,
  }: { readonly bindAddress?: string; readonly managers: readonly string[] },
): Promise<string> {
  if (bind === 'loopback') return '127.0.0.1';
  if (bindAddress !== undefined) {
    const hasNoPreference = bind === undefined;
    if (hasNoPreference || isLoopbackIp(bindAddress)) return bindAddress;
  }

  // The port is published at the advertised address, if the worker's bind address allows that.
  const own = await findBindAddress(advertised, managers);
  const isAllowed = bindAddress === undefined || bindAddress === own || isLoopbackIp(own);
  if (isAllowed) return own;

  // Only an address of this machine can be listened on. Port 0 means any free port.
  const isLocal = (await tryListen(0, undefined, own)) !== 'EADDRNOTAVAIL';
  if (isLocal && isWildcardAddress(bindAddress)) return own;
  // Behind NAT, the advertised address leads to the bind address.
  if (!isLocal && !isWildcardAddress(bindAddress)) return bindAddress;

  const problem = isLocal
    ? `is outside of the worker's --bind-address ${bindAddress}: start it with --bind-address 0.0.0.0`
    : 'is not one of this machine: give the worker the --bind-address to which it leads';
  throw new Error(
    `port ${name} has bind: advertised, but the address ${own} ${problem}, or remove bind`,
  );
}

/** The IP address of this machine that others reach under its advertised name or address. */
async function findBindAddress(advertised: string, managers: readonly string[]): Promise<string> {
  const { address } = await lookup(advertised);
  const isMeantLiterally = advertised === address || advertised === 'localhost';
  if (isMeantLiterally || !isLoopbackIp(address)) return address;

  // Debian resolves the machine's own name to 127.0.1.1, but other machines get its real address.
  const own = await findOwnAddress(managers).catch(() => address);
  return isLoopbackIp(own) ? address : own;
}

const isLoopbackIp = (address: string): boolean => /^127\.|^::1$/.test(address);

/** The address from which this machine reaches the first manager that it has a route to. */
export async function findOwnAddress(managers: readonly string[]): Promise<string> {
  for (const manager of managers) {
    // A URL has brackets around an IPv6 address.
    const host = new URL(manager).hostname.replace(/^\[|\]$/g, '');
    const target = await lookup(host).catch(() => null);
    if (target === null) continue;

    // Connecting a UDP socket chooses the route, and sends nothing.
    const socket = createSocket(target.family === 6 ? 'udp6' : 'udp4');
    try {
      socket.connect(DISCARD_PORT, target.address);
      await once(socket, 'connect');
      return socket.address().address;
    } catch {
      // There is no route to this manager, so try the next.
    } finally {
      socket.close();
    }
  }
  throw new Error('the address of this machine is unknown: start its worker with --advertise HOST');
}
