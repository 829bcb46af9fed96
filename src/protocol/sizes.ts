/** Parses a size into bytes, or NaN. As in Kubernetes, `G` or `GB` is 1000^3 and `Gi` 1024^3. */
export function parseBytes(text: string): number {
  // `1.5GiB` gives '1.5', 'G' and 'i'. Without a match, the missing amount makes the result NaN.
  const [, amount, prefix = '', binary] = /^(\d{1,15}(?:\.\d+)?)([KMGT])(i)?B?$/.exec(text) ?? [];
  const base = binary === undefined ? 1000 : 1024;
  const exponent = 'KMGT'.indexOf(prefix) + 1;
  return Math.round(Number(amount) * base ** exponent);
}
