const UNIT_MS: Readonly<Record<string, number>> = {
  ms: 1,
  s: 1000,
  m: 60_000,
  h: 3_600_000,
  d: 86_400_000,
};

/**
 * Parses `250ms`, `30s`, `5m`, `2h`, `1d`, `1m30s` or `0` into whole milliseconds. Returns NaN for
 * other texts, and for values that are too large.
 */
export function millisecondsOf(text: string): number {
  if (text === '0') return 0;
  if (!/^(\d+(\.\d+)?(ms|s|m|h|d))+$/.test(text)) return Number.NaN;
  let total = 0;
  for (const [, amount, , unit] of text.matchAll(/(\d+(\.\d+)?)(ms|s|m|h|d)/g))
    total += Number(amount) * (UNIT_MS[unit as string] as number);
  const whole = Math.round(total);
  return Number.isSafeInteger(whole) ? whole : Number.NaN;
}
