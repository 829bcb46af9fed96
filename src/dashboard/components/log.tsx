import type { ComponentChildren } from 'preact';
import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { count, formatDateTime, LOCAL_ZONE, pluralize, stripColours } from '../text.js';
import { ErrorMessage, Section } from './common.js';
import { type Line, LineReader, readFile, readPages } from './log-reader.js';

/** The most that is shown at once. A search and a download still read the whole log. */
const MAX_LINES = 2000;
const MAX_CHARS = 400_000;
/** The log is read again once the user has stopped typing for this long. */
const TYPING_MS = 200;
/** While a long log is being read, the page is drawn this often. */
const DRAW_MS = 250;
/**
 * Clicking a search result shows the line in its context, with up to `CONTEXT_LINES` earlier lines
 * from the preceding `CONTEXT_MS`.
 */
const CONTEXT_LINES = 200;
const CONTEXT_MS = 60_000;

interface Filter {
  readonly search: string;
  /** The value of the Since field: a local time without a zone, or empty. */
  readonly since: string;
  /** Milliseconds since 1970. The log is shown from a few lines before this time on. */
  readonly around?: number;
}

interface Shown {
  readonly filter: Filter;
  readonly lines: readonly Line[];
  /** How many lines have matched, including those that are not shown. */
  readonly matches: number;
  readonly isCut: boolean;
  readonly isReading: boolean;
  readonly missing: string | null;
}

const NO_FILTER: Filter = { search: '', since: '' };
const NOTHING = { lines: [], matches: 0, isCut: false, isReading: true, missing: null };

/** For example 2026-12-24T18:00:00.250, in the browser's time zone. */
const toLocalTime = (at: number): string =>
  new Date(at - new Date(at).getTimezoneOffset() * 60_000).toISOString().slice(0, -1);

/** Shows the output of all attempts of a task, live. */
export function Log({ id }: { readonly id: string }) {
  const [filter, setFilter] = useState(NO_FILTER);
  const [shown, setShown] = useState<Shown>({ filter, ...NOTHING });
  const [hasTimes, setHasTimes] = useState(true);
  const [isFull, setFull] = useState(false);
  const fullButton = useRef<HTMLButtonElement>(null);
  const wasFull = useRef(false);

  useEffect(() => {
    const controller = new AbortController();
    const begin = () => void read(id, filter, controller.signal, setShown);
    const timer = setTimeout(begin, filter === NO_FILTER ? 0 : TYPING_MS);
    return () => {
      clearTimeout(timer);
      controller.abort();
    };
  }, [id, filter]);

  useEffect(() => {
    if (wasFull.current) fullButton.current?.focus();
    wasFull.current = isFull;
  }, [isFull]);

  if (filter === NO_FILTER && shown.lines.length === 0 && shown.missing === null) return null;

  const showContext = (time: number): void =>
    setFilter({ search: '', since: toLocalTime(time).slice(0, 19), around: time });
  const body = (
    <>
      <div class="log-tools">
        <label>
          Search
          <input
            type="search"
            value={filter.search}
            onInput={({ currentTarget }) =>
              setFilter({ since: filter.since, search: currentTarget.value })
            }
          />
        </label>
        <label>
          Since ({LOCAL_ZONE})
          <input
            type="datetime-local"
            step={1}
            value={filter.since}
            onInput={({ currentTarget }) =>
              setFilter({ search: filter.search, since: currentTarget.value })
            }
          />
        </label>
        <div class="buttons">
          <button type="button" aria-pressed={hasTimes} onClick={() => setHasTimes(!hasTimes)}>
            Times
          </button>
          <Download id={id} hasTimes={hasTimes} />
          <button type="button" ref={fullButton} onClick={() => setFull(!isFull)}>
            {isFull ? 'Close' : 'Fill window'}
          </button>
        </div>
      </div>
      {shown.missing !== null && <p class="quiet">{shown.missing}</p>}
      <p class="quiet log-summary" aria-live="polite">
        {summarize(shown)}
      </p>
      {shown.lines.length > 0 && (
        <Lines shown={shown} hasTimes={hasTimes} showContext={showContext} />
      )}
    </>
  );

  return (
    <Section title="Output">
      {isFull ? (
        <FullWindow id={id} close={() => setFull(false)}>
          {body}
        </FullWindow>
      ) : (
        body
      )}
    </Section>
  );
}

function summarize({
  filter: { search, since, around },
  lines,
  matches,
  isCut,
  isReading,
}: Shown): string {
  const shown = count(lines.filter(({ kind }) => kind !== 'notice').length);
  if (around !== undefined) return 'These are the lines around that time.';
  if (isCut && since !== '')
    return `These are the first ${shown} ${search === '' ? '' : 'matching '}lines since that time. To read on, choose a later time or download the log.`;
  if (search !== '')
    return `${pluralize(matches, 'line matches', 'lines match')}${isReading ? ' so far' : ''}. ${
      isCut ? `The last ${shown} are shown. ` : ''
    }${matches > 0 ? 'Click the time of a line to see the lines around it.' : ''}`;
  if (isCut)
    return `These are the last ${shown} of ${count(matches)} lines. Search, Since and Download read the whole log.`;
  return lines.length === 0 && since !== '' && !isReading
    ? 'There is no output since that time.'
    : '';
}

function Lines({
  shown: { lines, filter },
  hasTimes,
  showContext,
}: {
  readonly shown: Shown;
  readonly hasTimes: boolean;
  readonly showContext: (time: number) => void;
}) {
  const box = useRef<HTMLPreElement>(null);
  const atEnd = useRef(true);

  useLayoutEffect(() => {
    // Somebody who has chosen a time wants to read from that time on.
    atEnd.current = filter.since === '';
    box.current?.scrollTo(0, 0);
    const found = box.current?.querySelector<HTMLElement>('.found');
    if (found) box.current?.scrollTo(0, found.offsetTop - box.current.clientHeight / 2);
  }, [filter]);

  useLayoutEffect(() => {
    if (atEnd.current) box.current?.scrollTo(0, box.current.scrollHeight);
  }, [lines, hasTimes]);

  return (
    <pre
      ref={box}
      class="output"
      // biome-ignore lint/a11y/noNoninteractiveTabindex: the arrow keys scroll it
      tabIndex={0}
      onScroll={({ currentTarget: { scrollTop, scrollHeight, clientHeight } }) => {
        atEnd.current = scrollTop + clientHeight >= scrollHeight - 20;
      }}
    >
      {lines.map(({ number, kind, time, text }) => (
        <span key={number} class={`log-line ${kind}${time === filter.around ? ' found' : ''}`}>
          {hasTimes && time !== null && (
            <LineTime at={time} onClick={filter.search === '' ? null : () => showContext(time)} />
          )}
          <span>{kind === 'notice' ? text : highlight(text, filter.search)}</span>
        </span>
      ))}
    </pre>
  );
}

function LineTime({ at, onClick }: { readonly at: number; readonly onClick: (() => void) | null }) {
  const [day, time] = toLocalTime(at).split('T');
  const element = (
    <time
      dateTime={new Date(at).toISOString()}
      onPointerEnter={({ currentTarget }) =>
        currentTarget.setAttribute('title', formatDateTime(at))
      }
    >
      <span class="wide">{day} </span>
      {time}
    </time>
  );

  return onClick === null ? (
    element
  ) : (
    <button type="button" onClick={onClick}>
      {element}
    </button>
  );
}

/**
 * A pattern that matches the search text literally, ignoring case. The capturing group makes
 * `split` return the matches too.
 */
const toPattern = (search: string): RegExp =>
  new RegExp(`(${search.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&')})`, 'i');

const highlight = (text: string, search: string): ComponentChildren =>
  search === ''
    ? text
    : text
        .split(toPattern(search))
        .map((part, index) => (index % 2 === 0 ? part : <mark key={index}>{part}</mark>));

function FullWindow({
  id,
  close,
  children,
}: {
  readonly id: string;
  readonly close: () => void;
  readonly children: ComponentChildren;
}) {
  const dialog = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => {
    dialog.current?.showModal();
    // The lines had no height while the dialog was closed.
    const box = dialog.current?.querySelector('pre');
    if (dialog.current?.querySelector<HTMLInputElement>('[type=datetime-local]')?.value === '')
      box?.scrollTo(0, box.scrollHeight);
  }, []);

  return (
    <dialog ref={dialog} class="log-window" aria-label={`Output of ${id}`} onClose={close}>
      <h2>
        Output of <span class="id">{id}</span>
      </h2>
      {children}
    </dialog>
  );
}

function Download({ id, hasTimes }: { readonly id: string; readonly hasTimes: boolean }) {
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
      setTimeout(() => URL.revokeObjectURL(link.href), 60_000);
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

/**
 * Follows the log, and calls `show` with the last lines that match the filter. If the filter has a
 * time, the first matching lines from that time on are shown instead, and the reading stops when no
 * more lines can be shown.
 */
async function read(
  id: string,
  filter: Filter,
  signal: AbortSignal,
  show: (shown: Shown) => void,
): Promise<void> {
  const { around } = filter;
  const chosen = filter.since === '' ? null : Math.max(0, new Date(filter.since).getTime() || 0);
  const since = around === undefined ? chosen : around - CONTEXT_MS;

  const pattern = toPattern(filter.search);
  const select = (lines: readonly Line[]): Line[] =>
    lines
      .map((line) => ({ ...line, text: stripColours(line.text) }))
      .filter(({ kind, text }) => kind === 'notice' || pattern.test(text));
  const countOutput = (lines: readonly Line[]): number =>
    lines.filter(({ kind }) => kind !== 'notice').length;

  const reader = new LineReader();
  let kept: Line[] = [];
  let matches = 0;
  let isCut = false;
  let drawn = { at: performance.now(), missing: null as string | null, isCurrent: false };

  for await (const each of readPages(id, { since, follow: true }, signal)) {
    const { page, notices, isCaughtUp } = each;
    const { missing } = page;
    if (drawn.isCurrent && page.output === '' && notices.length === 0 && missing === drawn.missing)
      continue;

    const added = select(reader.push(each));
    const all = [...kept, ...added];
    const found = all.findIndex(({ time }) => time !== null && time >= (around ?? 0));
    if (around !== undefined) all.splice(0, (found < 0 ? all.length : found) - CONTEXT_LINES);
    matches += countOutput(added);
    kept = since === null ? takeFirst(all.reverse()).reverse() : takeFirst(all);
    isCut ||= kept.length < all.length;

    const isDone = isCut && since !== null;
    drawn.isCurrent = false;
    if (!isCaughtUp && !isDone && (around !== undefined || performance.now() < drawn.at + DRAW_MS))
      continue;

    drawn = { at: performance.now(), missing, isCurrent: isCaughtUp };
    const unfinished = isDone ? [] : select(reader.unfinished);
    show({
      filter,
      lines: [...kept, ...unfinished].sort((a, b) => a.number - b.number),
      matches: matches + unfinished.length,
      isCut,
      isReading: !isCaughtUp && !isDone,
      missing,
    });
    if (isDone) return;
  }
}

/** As many lines from the beginning as may be shown. */
function takeFirst(lines: readonly Line[]): Line[] {
  let chars = 0;
  const end = lines.findIndex(({ text }, index) => {
    chars += text.length;
    return index >= MAX_LINES || chars > MAX_CHARS;
  });
  return lines.slice(0, end < 0 ? lines.length : end);
}
