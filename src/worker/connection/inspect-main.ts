import { Session } from 'node:inspector';

/**
 * The name of the global symbol under which the main thread offers the function that finds out
 * whose code blocks the main loop. See faults.ts.
 */
export const LOOP_BLOCKED = 'quorate.loopBlocked';

/**
 * Interrupts the main thread in the middle of its code, and makes it call the `LOOP_BLOCKED`
 * function. This must be called from another thread, and only the inspector of Node.js can do it.
 * Native code, such as `execSync`, is not interrupted until it returns.
 */
export function inspectMainThread(
  // The `LOOP_BLOCKED` function gets the length of the block and the main loop's last tick. It
  // answers after how many milliseconds it wants to be asked again.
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
