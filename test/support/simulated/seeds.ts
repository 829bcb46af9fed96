/** Parses '7', '1..500' or '3,9,12..20' into a list of seeds. */
export function getSeeds(text: string): number[] {
  return text.split(',').flatMap((part) => {
    const [from, to] = part.split('..').map(Number);
    if (
      from === undefined ||
      !Number.isSafeInteger(from) ||
      (to !== undefined && (!Number.isSafeInteger(to) || to < from))
    )
      throw new Error(`${text} is not a seed, a range or a list of them`);
    return Array.from({ length: (to ?? from) - from + 1 }, (_, at) => from + at);
  });
}
