import type { ServerId } from './ids.ts';

/** How many of `count` servers are a majority (paper section 5.1). */
export const majority = (count: number): number => (count >> 1) + 1;

// PERF: a scratch array for all calls. It usually has 1 to 7 elements.
const scratch: number[] = [];

/**
 * Returns the largest value that a majority of `servers` has reached, or 0 if there are no servers.
 * `read` returns the value of one server.
 *
 * PERF: for five servers, insertion sort is ten times as fast as Array.sort. Passing `context` to
 * `read` saves the caller from allocating a closure.
 */
export function reachedByMajority<Context>(
  servers: readonly ServerId[],
  context: Context,
  read: (context: Context, server: ServerId) => number,
): number {
  // Sorts the values in descending order. For 9, 7, 4, a majority of two has reached 7.
  const count = servers.length;
  for (let i = 0; i < count; i += 1) {
    const value = read(context, servers[i] as ServerId);
    let hole = i;
    while (hole > 0 && (scratch[hole - 1] as number) < value) {
      scratch[hole] = scratch[hole - 1] as number;
      hole -= 1;
    }
    scratch[hole] = value;
  }
  return count === 0 ? 0 : (scratch[majority(count) - 1] as number);
}

/** Whether a majority of `servers` is among `members`. */
export function majorityAmong(servers: readonly ServerId[], members: readonly ServerId[]): boolean {
  let count = 0;
  for (const server of servers) {
    if (members.includes(server)) count += 1;
  }
  return servers.length > 0 && count >= majority(servers.length);
}
