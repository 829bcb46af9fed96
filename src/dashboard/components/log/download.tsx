import { useState } from 'preact/hooks';
import { ErrorMessage } from '../common.js';
import { type AnnotatedPage, readPages, toPieces } from './pages.js';

const LINE_FEED = 0x0a;
/** The browser has this long to begin saving the file. */
const URL_LIFETIME_MS = 60_000;

/** A button that saves the whole log of a task as a file. */
export function Download({ id, hasTimes }: { readonly id: string; readonly hasTimes: boolean }) {
  const [isBusy, setBusy] = useState(false);
  const [error, setError] = useState<Error | null>(null);

  const download = async (): Promise<void> => {
    setBusy(true);
    setError(null);
    try {
      const link = document.createElement('a');
      link.href = URL.createObjectURL(await readFile(id, hasTimes, new AbortController().signal));
      link.download = `${id}.log`;
      link.click();
      setTimeout(() => URL.revokeObjectURL(link.href), URL_LIFETIME_MS);
    } catch (thrown) {
      setError(thrown as Error);
    }
    setBusy(false);
  };

  return (
    <>
      <button type="button" disabled={isBusy} onClick={() => void download()}>
        {isBusy ? 'Downloading…' : 'Download'}
      </button>
      <ErrorMessage error={error} />
    </>
  );
}

async function readFile(id: string, hasTimes: boolean, signal: AbortSignal): Promise<Blob> {
  const formatter = new FileFormatter(hasTimes);

  // The browser may keep a Blob on disk, so a large log need not fit into the browser's memory.
  const blobs: Blob[] = [];
  for await (const page of readPages(id, { since: null, follow: false }, signal))
    blobs.push(formatter.format(page));

  return new Blob(blobs, { type: 'text/plain' });
}

/**
 * Turns consecutive pages into parts of a file, and keeps the exact bytes of the output. With
 * `hasTimes`, each line begins with its time, as in `quorate logs --timestamps`.
 */
class FileFormatter {
  readonly #hasTimes: boolean;
  #isAtLineStart = true;

  constructor(hasTimes: boolean) {
    this.#hasTimes = hasTimes;
  }

  format({ page, notices }: AnnotatedPage): Blob {
    const parts: BlobPart[] = [];

    const allNotices = page.missing === null ? notices : [...notices, `--- ${page.missing}`];
    for (const notice of allNotices) {
      if (!this.#isAtLineStart) parts.push('\n');
      parts.push(`${notice}\n`);
      this.#isAtLineStart = true;
    }

    for (const { bytes, time } of toPieces(page)) {
      const addsTime = this.#hasTimes && time !== null;
      let from = 0;
      while (from < bytes.length) {
        const to = addsTime ? findLineEnd(bytes, from) : bytes.length;
        if (addsTime && this.#isAtLineStart) parts.push(`${new Date(time).toISOString()} `);
        parts.push(bytes.slice(from, to));
        this.#isAtLineStart = bytes[to - 1] === LINE_FEED;
        from = to;
      }
    }

    return new Blob(parts);
  }
}

/** The offset after the next line feed, or the end of the bytes if no line feed follows. */
function findLineEnd(bytes: Uint8Array, from: number): number {
  const index = bytes.indexOf(LINE_FEED, from);
  return index < 0 ? bytes.length : index + 1;
}
