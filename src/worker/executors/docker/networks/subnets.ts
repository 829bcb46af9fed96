/**
 * The engine gives out the lower half of an application's IPv4 subnet, and the worker the upper
 * half (docs/decisions/services.md#a-service-keeps-its-addresses).
 */
import { createHash } from 'node:crypto';
import { BlockList } from 'node:net';

/** `10.0.0.0/25` for `10.0.0.0/24`. */
export const getLowerHalf = (subnet: string): string =>
  subnet.replace(/\d+$/, (bits) => `${Number(bits) + 1}`);

/** The first address of the upper half, plus `offset`. */
export function getMiddle(subnet: string, offset: number): string {
  const bytes = Buffer.from(subnet.split(/[./]/, 4).map(Number));
  bytes.writeUInt32BE(bytes.readUInt32BE() + countHalf(subnet) + offset);
  return bytes.join('.');
}

/** The default gateway. */
export const getFirstHost = (subnet: string): string => getMiddle(subnet, 1 - countHalf(subnet));

/** How many addresses half of the subnet has: 128 for a /24. */
const countHalf = (subnet: string): number => 2 ** (31 - Number(subnet.split('/')[1]));

export function isInUpperHalf(subnet: string, address: string): boolean {
  const half = new BlockList();
  half.addRange(getMiddle(subnet, 0), getMiddle(subnet, countHalf(subnet) - 1));
  return half.check(address);
}

/** Each key begins its search at another address, so that services rarely want the same one. */
const toOffset = (key: string): number => createHash('sha256').update(key).digest().readUInt32BE();
const toNumber = (address: string): number =>
  Buffer.from(address.split('.').map(Number)).readUInt32BE();

/** Sorts addresses of the upper half in the order in which `chooseAddress` gives them out. */
export function sortAddresses(subnet: string, key: string, addresses: readonly string[]): string[] {
  const count = countHalf(subnet) - 1;
  const first = toNumber(getMiddle(subnet, toOffset(key) % count));
  const toSearchPosition = (address: string): number => (toNumber(address) - first + count) % count;
  return addresses.toSorted((a, b) => toSearchPosition(a) - toSearchPosition(b));
}

/**
 * The first free address of the upper half, in an order that `key` decides; or null if it is full.
 */
export function chooseAddress(
  subnet: string,
  key: string,
  taken: ReadonlySet<string | null | undefined>,
): string | null {
  // The last address is for broadcasts.
  const count = countHalf(subnet) - 1;
  const offset = toOffset(key);
  for (let step = 0; step < count; step++) {
    const address = getMiddle(subnet, (offset + step) % count);
    if (!taken.has(address)) return address;
  }
  return null;
}
