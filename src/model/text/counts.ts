/** Formats counts for the command line and the dashboard. */

/**
 * Formats an integer as 1,234,567, with a comma wherever a multiple of three digits follows. Intl
 * is avoided, because it takes longer to load than most commands take to run.
 */
export const formatCount = (value: number): string =>
  String(value).replace(/\B(?=(\d{3})+$)/g, ',');

/** `1 task`, `2 tasks` */
export const pluralize = (value: number, singular: string, plural = `${singular}s`): string =>
  `${formatCount(value)} ${value === 1 ? singular : plural}`;

/** Lists the first `max` items, as in `a, b, c and 2 more`. */
export function formatFirst<Item>(
  items: readonly Item[],
  max: number,
  format: (item: Item) => string = String,
): string {
  const named = items.slice(0, max).map(format).join(', ');
  return items.length > max ? `${named} and ${items.length - max} more` : named;
}

/** For example `node a`, or `nodes a, b, c and 2 more`. */
export const formatNames = (noun: string, names: readonly string[], maxNamed = 3): string =>
  `${noun}${names.length > 1 ? 's' : ''} ${formatFirst(names.toSorted(), maxNamed)}`;
