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

/** For example `node a`, or `nodes a, b, c and 2 more`. */
export function formatNames(noun: string, names: readonly string[], maxNamed = 3): string {
  const named = names.toSorted().slice(0, maxNamed).join(', ');
  const more = names.length - maxNamed;
  return `${noun}${names.length > 1 ? 's' : ''} ${named}${more > 0 ? ` and ${more} more` : ''}`;
}
