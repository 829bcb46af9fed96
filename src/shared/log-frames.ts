/* Writes and reads the frames that protocol/log-frames.ts describes. */

const LINE_FEED = 0x0a;

export const encodeFrame = (head: object, bytes: Uint8Array): Buffer =>
  Buffer.concat([Buffer.from(`${JSON.stringify(head)}\n`), bytes]);

/** Returns null unless the frame begins with a line that has a JSON object. */
export function decodeFrame(frame: Buffer): { head: object; bytes: Buffer } | null {
  const headEnd = frame.indexOf(LINE_FEED);
  try {
    const head: unknown = JSON.parse(frame.toString('utf8', 0, Math.max(0, headEnd)));
    const isObject = typeof head === 'object' && head !== null;
    return isObject ? { head, bytes: frame.subarray(headEnd + 1) } : null;
  } catch {
    return null;
  }
}
