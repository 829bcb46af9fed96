/*
 * Large pages of a log, which travel as raw bytes. A usual page has at most 64 KiB, as a string in
 * JSON. Encoding and parsing that string on each hop takes much longer than the transfer itself.
 *
 * A reader that is behind sends LOG_BYTES_HEADER. The manager passes the number on to the worker as
 * `maxBytes`, and both respond with a *frame*: one line with the usual JSON, followed by the output.
 * Each of the two may ignore the wish and respond with a usual page.
 *
 * With usual pages, reading a large log takes three times as long (`logs` in bench/width.ts).
 */

/** The largest usual page. */
export const PAGE_BYTES = 64 << 10;
/**
 * A worker's heartbeats wait behind its page. If its link suddenly drops to 1 Mbit/s, this much
 * takes about 4 s, which is still less than the default lease.
 */
export const MAX_PAGE_BYTES = 512 << 10;
/** This leaves room for the segments and times of a large page. */
export const MAX_FRAME_BYTES = 2 * MAX_PAGE_BYTES;

export const LOG_BYTES_HEADER = 'x-quorate-log-bytes';
export const LOG_FRAME_TYPE = 'application/vnd.quorate.log-frame';

/** If `outputBytes` is present, it has the output, and the field `output` is empty. */
export interface RawOutput {
  readonly outputBytes?: Uint8Array;
}
