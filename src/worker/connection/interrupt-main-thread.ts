import { Session, url } from 'node:inspector';

/**
 * The name of the global symbol under which the main thread offers the function that finds out
 * whose code blocks the main loop. See faults.ts.
 */
export const LOOP_BLOCKED = 'quorate.loopBlocked';

/** While a debugger can attach, any block may be a developer who has stopped at a breakpoint. */
export const isInspectorOpen = (): boolean => url() !== undefined;

/**
 * Interrupts the main thread in the middle of its code, and makes it call the `LOOP_BLOCKED`
 * function with the length of the block and the main loop's last tick. This must be called from
 * another thread, and only the inspector of Node.js can do it. Native code, such as `execSync`, is
 * not interrupted until it returns. Returns false if the inspector is not available, as under
 * `node --permission` without `--allow-inspector`.
 */
export function inspectMainThread(blockedMs: number, tick: number, onAnswer: () => void): boolean {
  const session = new Session();
  try {
    session.connectToMainThread();
  } catch {
    return false;
  }

  const expression = `globalThis[Symbol.for('${LOOP_BLOCKED}')]?.(${Math.round(blockedMs)}, ${tick})`;
  session.post('Runtime.evaluate', { expression, returnByValue: true }, () => {
    session.disconnect();
    onAnswer();
  });
  return true;
}
