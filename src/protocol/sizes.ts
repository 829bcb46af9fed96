/**
 * Parses a size with a unit into bytes, or returns NaN. As in Kubernetes, `2G` is 2 * 1000^3 and
 * `2Gi` is 2 * 1024^3. A final `B` is optional.
 */
export function parseBytes(text: string): number {
  const [, amount, prefix = '', binary] = /^(\d{1,15}(?:\.\d+)?)([KMGT])(i)?B?$/.exec(text) ?? [];
  return Math.round(
    Number(amount) * (binary === undefined ? 1000 : 1024) ** ('KMGT'.indexOf(prefix) + 1),
  );
}
