/**
 * The engine gives out the lower half of an application's IPv4 subnet, and the worker the upper half
 * (docs/decisions/applications.md#a-replacement-has-the-address-of-its-predecessor).
 */
import { createHash } from 'node:crypto';

/** `10.0.0.0/25` for `10.0.0.0/24`. */
export const getLowerHalf = (subnet: string): string =>
  subnet.replace(/\d+$/, (bits) => `${Number(bits) + 1}`);

/** The first free address of the upper half, in an order that `key` decides; or null if it is full. */
export function chooseAddress(
  subnet: string,
  key: string,
  taken: ReadonlySet<string | null | undefined>,
): string | null {
  const [base = '', bits] = subnet.split('/');
  const half = 2 ** (31 - Number(bits));
  const bytes = Buffer.from(base.split('.').map(Number));
  const first = bytes.readUInt32BE() + half;
  const offset = createHash('sha256').update(key).digest().readUInt32BE();
  // The last address is for broadcasts.
  for (let step = 0; step < half - 1; step++) {
    bytes.writeUInt32BE(first + ((offset + step) % (half - 1)));
    if (!taken.has(bytes.join('.'))) return bytes.join('.');
  }
  return null;
}
