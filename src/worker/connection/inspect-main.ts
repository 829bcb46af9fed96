import { Session } from 'node:inspector';

/** The symbol under which the main thread offers a function on `globalThis`: see faults.ts. */
export const LOOP_BLOCKED = 'quorate.loopBlocked';

/**
 * Called in another thread. Interrupts the main thread in the middle of its code, and calls that
 * function there. Only the inspector of Node.js can do this. Native code such as execSync is
 * interrupted when it returns.
 */
export function inspectMainThread(
  blockedMs: number,
  tick: number,
  onResult: (recheckMs: number) => void,
): void {
  const session = new Session();
  session.connectToMainThread();
  const expression = `globalThis[Symbol.for('${LOOP_BLOCKED}')]?.(${Math.round(blockedMs)}, ${tick})`;
  session.post('Runtime.evaluate', { expression, returnByValue: true }, (_error, response) => {
    session.disconnect();
    const value: unknown = response?.result?.value;
    onResult(typeof value === 'number' ? value : 0);
  });
}
