/** `512 B`, `48 KiB`, `1.5 GiB` */
export function formatBytes(bytes: number): string {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];
  const power = Math.min(units.length - 1, Math.floor(Math.log2(Math.max(1, bytes)) / 10));
  const value = bytes / 1024 ** power;
  const showsDecimal = power > 0 && value < 10;
  const amount = showsDecimal ? value.toFixed(1) : Math.round(value);
  return `${amount} ${units[power]}`;
}
