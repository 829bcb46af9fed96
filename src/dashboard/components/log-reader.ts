/** Reads the log of a task page by page, and turns the pages into lines. */
import { decodeTimes, splitOutput } from '../../model/output-times.js';
import type { LogOffset, LogPage } from '../../protocol/schemas/logs.js';
import { type ApiError, callApi, callWithRetries, sleep } from '../api.js';
import { untilVisible } from '../hooks.js';
import { count } from '../text.js';

/**
 * The log is polled, because a request that waited for output would occupy one of the browser's six
 * connections to the host.
 */
const POLL_MS = 500;
/** A longer line is shown in parts. */
const MAX_LINE_CHARS = 20_000;
const LINE_FEED = 0x0a;

export interface Line {
  /** The line's position among the lines that its LineReader has produced. */
  readonly number: number;
  /** A notice is not output: it names an attempt, or says that output is missing. */
  readonly kind: 'stdout' | 'stderr' | 'notice';
  readonly time: number | null;
  readonly text: string;
}

/** A page, with the notices that belong before its output. */
export interface ReadPage {
  readonly page: LogPage;
  readonly notices: readonly string[];
  /** Whether the reader has everything that the task has written so far. */
  readonly isCaughtUp: boolean;
}

/**
 * Yields the pages of all attempts. With `follow` it continues until the task has finished, and
 * waits out every error. Otherwise it ends at the current end of the log, or throws an ApiError.
 */
export async function* readPages(
  id: string,
  options: { readonly since: number | null; readonly follow: boolean },
  signal: AbortSignal,
): AsyncGenerator<ReadPage> {
  let position: LogOffset = { epoch: 0, from: 0 };
  let filter = options.since === null ? null : { since: options.since };
  let last = 0;

  while (!signal.aborted) {
    if (options.follow) await untilVisible();
    const call = () => callApi('getLog', { params: { id }, query: { ...position, ...filter } });
    const page: LogPage | 'deleted' | null = await (options.follow
      ? call().catch(({ code }: ApiError) => (code === 'taskNotFound' ? 'deleted' : null))
      : callWithRetries(call, signal));
    if (signal.aborted || page === 'deleted') return;

    if (page !== null) {
      const { attempt, epoch, nodeId, from, sinceOffset = 0, output, next } = page;
      const skipped = from - Math.max(sinceOffset, epoch === position.epoch ? position.from : 0);
      const notices = [];
      if (epoch !== last && !page.continues && (output !== '' || skipped > 0)) {
        if (last !== 0 || attempt > 1) notices.push(`--- attempt ${attempt}, on ${nodeId}`);
        last = epoch;
      }
      if (skipped > 0)
        notices.push(`--- ${count(skipped)} bytes before this are not available any more`);

      if (page.outputTimes !== undefined) filter = null;
      const isSame = next?.epoch === position.epoch && next.from === position.from;
      yield { page, notices, isCaughtUp: next === null || isSame };

      if (next === null || (isSame && !options.follow)) return;
      position = next;
      if (!isSame) continue;
    }

    await sleep(POLL_MS);
  }
}

function toPieces({ output, outputBase64, outputSegments, outputTimes }: LogPage) {
  const bytes =
    outputBase64 === null
      ? new TextEncoder().encode(output)
      : Uint8Array.from(atob(outputBase64), (character) => character.charCodeAt(0));
  return splitOutput(bytes, outputSegments, decodeTimes(outputTimes));
}

export class LineReader {
  #count = 0;
  readonly #decoders = { stdout: new TextDecoder(), stderr: new TextDecoder() };
  /** For each stream, the line that has no line feed yet. */
  readonly #open = new Map<Line['kind'], Line>();

  /** The lines that have begun, and may still grow. */
  get unfinished(): Line[] {
    return [...this.#open.values()];
  }

  /** Returns the lines that this page has finished. */
  push({ page, notices }: ReadPage): Line[] {
    const lines = notices.length > 0 ? this.unfinished : [];
    if (notices.length > 0) this.#open.clear();
    for (const text of notices)
      lines.push({ number: this.#count++, kind: 'notice', time: null, text });

    for (const { stream: kind, bytes, time } of toPieces(page)) {
      const texts = this.#decoders[kind].decode(bytes, { stream: true }).split('\n');
      for (const [index, text] of texts.entries()) {
        const isLast = index === texts.length - 1;
        if (isLast && text === '') break;

        const begun = this.#open.get(kind) ?? { number: this.#count++, kind, time, text: '' };
        const line = { ...begun, text: begun.text + text };
        this.#open.delete(kind);
        if (isLast && line.text.length < MAX_LINE_CHARS) this.#open.set(kind, line);
        else lines.push(line);
      }
    }

    return lines;
  }
}

/**
 * Reads the whole log with its exact bytes, for a download. With `hasTimes`, each line begins with
 * its time, as in `quorate logs --timestamps`.
 */
export async function readFile(id: string, hasTimes: boolean, signal: AbortSignal): Promise<Blob> {
  const pages: Blob[] = [];
  let isInLine = false;
  for await (const { page, notices } of readPages(id, { since: null, follow: false }, signal)) {
    const parts: BlobPart[] = [];
    for (const notice of [...notices, ...(page.missing === null ? [] : [`--- ${page.missing}`])]) {
      parts.push(`${isInLine ? '\n' : ''}${notice}\n`);
      isInLine = false;
    }

    for (const { bytes, time } of toPieces(page))
      for (let from = 0; from < bytes.length; ) {
        const to = (hasTimes && bytes.indexOf(LINE_FEED, from) + 1) || bytes.length;
        if (hasTimes && !isInLine && time !== null) parts.push(`${new Date(time).toISOString()} `);
        parts.push(bytes.slice(from, to));
        isInLine = bytes[to - 1] !== LINE_FEED;
        from = to;
      }

    // The browser may keep a Blob on disk, so a large log need not fit into the page's memory.
    pages.push(new Blob(parts));
  }

  return new Blob(pages, { type: 'text/plain' });
}
