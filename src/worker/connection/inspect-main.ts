import { Session } from 'node:inspector';

/** The symbol under which the main thread offers a function on `globalThis`: see faults.ts. */
export const LOOP_HELD = 'quorate.loopHeld';

/**
 * Called in another thread. Interrupts the main thread in the middle of its code, and calls that
 * function there. Only the inspector of Node.js can do this. Native code such as execSync is
 * interrupted when it returns.
 */
export function askMain(heldMs: number, turn: number, answered: (againMs: number) => void): void {
  const session = new Session();
  session.connectToMainThread();
  const expression = `globalThis[Symbol.for('${LOOP_HELD}')]?.(${Math.round(heldMs)}, ${turn})`;
  session.post('Runtime.evaluate', { expression, returnByValue: true }, (_error, answer) => {
    session.disconnect();
    const value: unknown = answer?.result?.value;
    answered(typeof value === 'number' ? value : 0);
  });
}
