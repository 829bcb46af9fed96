import { useAction } from '../../hooks.ts';
import { ErrorMessage } from '../common.tsx';
import { readPages, toPieces } from './pages.ts';

const LINE_FEED = 0x0a;
/** The browser has this long to begin saving the file. */
const URL_LIFETIME_MS = 60_000;

export function saveBlob(blob: Blob, fileName: string): void {
  const link = document.createElement('a');
  link.href = URL.createObjectURL(blob);
  link.download = fileName;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), URL_LIFETIME_MS);
}

/** A button that saves the whole log of a task as a file. */
export function Download({ id, hasTimes }: { readonly id: string; readonly hasTimes: boolean }) {
  const { busy, error, run } = useAction();

  const download = async (): Promise<void> => saveBlob(await readFile(id, hasTimes), `${id}.log`);

  return (
    <>
      <button type="button" disabled={busy} onClick={() => run(download)}>
        {busy ? 'Downloading…' : 'Download'}
      </button>
      <ErrorMessage error={error} />
    </>
  );
}

/**
 * Keeps the exact bytes of the output. With `hasTimes`, each line begins with its time, as in
 * `quorate logs --timestamps`.
 */
async function readFile(id: string, hasTimes: boolean): Promise<Blob> {
  const pages = readPages(id, { since: null, follow: false }, new AbortController().signal);
  // The browser may keep a Blob on disk, so a large log need not fit into the browser's memory.
  const blobs: Blob[] = [];
  let isAtLineStart = true;

  for await (const { page, notices } of pages) {
    const parts: BlobPart[] = [];

    const allNotices = page.missing === null ? notices : [...notices, `--- ${page.missing}`];
    for (const notice of allNotices) {
      if (!isAtLineStart) parts.push('\n');
      parts.push(`${notice}\n`);
      isAtLineStart = true;
    }

    for (const { bytes, time } of toPieces(page)) {
      const addsTime = hasTimes && time !== null;
      let from = 0;
      while (from < bytes.length) {
        const to = addsTime ? findLineEnd(bytes, from) : bytes.length;
        if (addsTime && isAtLineStart) parts.push(`${new Date(time).toISOString()} `);
        parts.push(bytes.slice(from, to));
        isAtLineStart = bytes[to - 1] === LINE_FEED;
        from = to;
      }
    }

    blobs.push(new Blob(parts));
  }

  return new Blob(blobs, { type: 'text/plain' });
}

/** The offset after the next line feed, or the end of the bytes if no line feed follows. */
function findLineEnd(bytes: Uint8Array, from: number): number {
  const index = bytes.indexOf(LINE_FEED, from);
  return index < 0 ? bytes.length : index + 1;
}
