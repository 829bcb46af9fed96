/** What Compose and BullMQ call our fields. These names are too different to count as typos. */
const OUR_NAMES: ReadonlyMap<string, string> = new Map([
  ['environment', 'env'],
  ['attempts', 'maxAttempts'],
  ['jobid', 'id'],
  ['concurrency', 'capacity.slots'],
]);

/** Returns our name for another tool's field, if our field is among the known names. */
export function findOurName(word: string, known: readonly string[]): string | null {
  const path = OUR_NAMES.get(word.toLowerCase()) ?? '';
  const [field = ''] = path.split('.');
  return known.includes(field) ? path : null;
}
