/*
 * Chooses the lines of a log that are shown. A log can have millions of lines, so the browser reads
 * through it and keeps only an *excerpt* of the lines that match the search. There are three cases:
 *
 * - By default, the excerpt has the last lines. New lines push the oldest lines out.
 * - If the user has chosen a time (`since`), the excerpt has the first lines from that time on. The
 *   reading stops when the excerpt is full.
 * - If the user has clicked a search result (`around`), the same happens, except that the excerpt
 *   begins some lines before that result.
 */
import { stripColours } from '../../text.ts';
import { type LogFilter, toPattern } from './filter.ts';
import { type Line, LineReader } from './line-reader.ts';
import { type AnnotatedPage, readPages } from './pages.ts';

/** The limits of an excerpt. */
const MAX_LINES = 2000;
const MAX_CHARS = 400_000;
/** While a long log is being read, the lines that have been found so far are shown this often. */
const PROGRESS_MS = 250;
/**
 * Clicking a search result shows the line in its context, with up to `CONTEXT_LINES` earlier lines
 * from the preceding `CONTEXT_MS`.
 */
const CONTEXT_LINES = 200;
const CONTEXT_MS = 60_000;

export interface Excerpt {
  readonly filter: LogFilter;
  readonly lines: readonly Line[];
  /** How many lines have matched, including those that are not shown. */
  readonly matches: number;
  /** Whether lines were left out because the excerpt is full. */
  readonly isCut: boolean;
  /** Whether existing output has yet to be read. */
  readonly isReading: boolean;
  /** The manager's explanation of why a part of the output cannot be read at the moment. */
  readonly missing: string | null;
}

/** Follows the log of a task, and calls `show` with a new excerpt as output arrives. */
export async function followLog(
  id: string,
  filter: LogFilter,
  signal: AbortSignal,
  show: (excerpt: Excerpt) => void,
): Promise<void> {
  const builder = new ExcerptBuilder(filter);
  // The view scrolls to a clicked search result only once, so the first excerpt must contain it.
  const showsProgress = filter.around === undefined;
  let shownAt = performance.now();

  for await (const page of readPages(id, { since: getStartTime(filter), follow: true }, signal)) {
    if (!builder.isChangedBy(page)) continue;
    builder.add(page);

    const isProgressDue = showsProgress && performance.now() >= shownAt + PROGRESS_MS;
    if (builder.phase !== 'reading' || isProgressDue) {
      shownAt = performance.now();
      show(builder.build());
    }
    if (builder.phase === 'done') return;
  }
}

/** The time from which the log must be read, or null for the whole log. */
function getStartTime({ since, around }: LogFilter): number | null {
  if (around !== undefined) return around - CONTEXT_MS;
  if (since === '') return null;

  const time = new Date(since).getTime();
  return Number.isNaN(time) ? 0 : Math.max(0, time);
}

class ExcerptBuilder {
  /**
   * `caughtUp` means that all output so far has been added, although the task may write more.
   * `done` means that the excerpt is full, and that later output cannot change it.
   */
  phase: 'reading' | 'caughtUp' | 'done' = 'reading';

  readonly #filter: LogFilter;
  readonly #pattern: RegExp;
  readonly #keepsFirstLines: boolean;
  readonly #reader = new LineReader();
  #finishedLines: readonly Line[] = [];
  #matches = 0;
  #isCut = false;
  #missing: string | null = null;
  /** Why the output of an earlier attempt is missing. No later page will say so again. */
  #missingEarlier: string | null = null;

  constructor(filter: LogFilter) {
    this.#filter = filter;
    this.#pattern = toPattern(filter.search);
    this.#keepsFirstLines = getStartTime(filter) !== null;
  }

  /** False for the empty pages that polling returns while the task writes nothing. */
  isChangedBy({ page, notices }: AnnotatedPage): boolean {
    if (this.phase === 'reading') return true;
    const hasContent = page.output !== '' || notices.length > 0;
    return hasContent || page.missing !== this.#missing;
  }

  add(annotated: AnnotatedPage): void {
    const added = this.#selectMatches(this.#reader.push(annotated));
    this.#matches += countOutputLines(added);

    const { missing, epoch, next } = annotated.page;
    this.#missing = missing;
    if (missing !== null && next?.epoch !== epoch) this.#missingEarlier = missing;

    const { around } = this.#filter;
    let candidates = [...this.#finishedLines, ...added];
    if (around !== undefined) candidates = trimContext(candidates, around);
    this.#finishedLines = this.#keepsFirstLines ? takeFirst(candidates) : takeLast(candidates);
    if (this.#finishedLines.length < candidates.length) this.#isCut = true;

    if (this.#isCut && this.#keepsFirstLines) this.phase = 'done';
    else this.phase = annotated.isCaughtUp ? 'caughtUp' : 'reading';
  }

  build(): Excerpt {
    const unfinished = this.phase === 'done' ? [] : this.#selectMatches(this.#reader.unfinished);
    return {
      filter: this.#filter,
      lines: [...this.#finishedLines, ...unfinished].sort((a, b) => a.number - b.number),
      matches: this.#matches + unfinished.length,
      isCut: this.#isCut,
      isReading: this.phase === 'reading',
      missing: this.#missing ?? this.#missingEarlier,
    };
  }

  /** Removes the terminal colours, and keeps the notices and the lines that match the search. */
  #selectMatches(lines: readonly Line[]): Line[] {
    return lines
      .map((line) => ({ ...line, text: stripColours(line.text) }))
      .filter(({ kind, text }) => kind === 'notice' || this.#pattern.test(text));
  }
}

export const countOutputLines = (lines: readonly Line[]): number =>
  lines.filter(({ kind }) => kind !== 'notice').length;

/** Of the lines before the time of a search result, keeps only the last `CONTEXT_LINES`. */
function trimContext(lines: readonly Line[], resultAt: number): Line[] {
  const resultIndex = lines.findIndex(({ time }) => time !== null && time >= resultAt);
  const earlierLines = resultIndex < 0 ? lines.length : resultIndex;
  return lines.slice(Math.max(0, earlierLines - CONTEXT_LINES));
}

/** As many lines from the beginning as fit into an excerpt. */
function takeFirst(lines: readonly Line[]): Line[] {
  const taken: Line[] = [];
  let chars = 0;
  for (const line of lines) {
    chars += line.text.length;
    if (taken.length >= MAX_LINES || chars > MAX_CHARS) break;
    taken.push(line);
  }
  return taken;
}

const takeLast = (lines: readonly Line[]): Line[] => takeFirst(lines.toReversed()).reverse();
