/** What the user wants to see of a log. */
export interface LogFilter {
  /** Only lines that contain this text are shown. */
  readonly search: string;
  /** The value of the Since field: a local time without a zone, or empty. */
  readonly since: string;
  /** The time of the search result that the user has clicked, in milliseconds since 1970. */
  readonly around?: number;
}

export const NO_FILTER: LogFilter = { search: '', since: '' };

/** The filter that shows the lines around a search result. */
export function toContextFilter(time: number): LogFilter {
  const since = toLocalTime(time).slice(0, 'YYYY-MM-DDThh:mm:ss'.length);
  return { search: '', since, around: time };
}

/** For example 2026-12-24T18:00:00.250, in the browser's time zone. */
export const toLocalTime = (at: number): string =>
  new Date(at - new Date(at).getTimezoneOffset() * 60_000).toISOString().slice(0, -1);

/**
 * A pattern that matches the search text literally, ignoring case. The capturing group makes
 * `split` return the matches too.
 */
export const toPattern = (search: string): RegExp =>
  new RegExp(`(${search.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&')})`, 'i');
