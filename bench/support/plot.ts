export interface PlotLine {
  readonly name: string;
  readonly points: readonly { readonly x: number; readonly y: number }[];
}

const AREA = { left: 80, right: 600, top: 40, bottom: 320 };
const COLORS = ['#0072b2', '#d55e00', '#009e73', '#8b4fa8'];

/** Round values from 0 to at least the largest of `values`. */
function axisTicks(values: readonly number[]): number[] {
  const max = Math.max(1, ...values);
  const unit = 10 ** Math.floor(Math.log10(max / 6));
  const step = unit * ([1, 2, 5].find((factor) => factor * unit * 6 >= max) ?? 10);
  return Array.from({ length: Math.ceil(max / step) + 1 }, (_, index) => index * step);
}

/** An SVG chart of up to four lines. Both axes begin at 0. */
export function plotLines(titles: { x: string; y: string }, lines: readonly PlotLine[]): string {
  const { left, right, top, bottom } = AREA;
  const all = lines.flatMap(({ points }) => points);
  const xTicks = axisTicks(all.map(({ x }) => x));
  const yTicks = axisTicks(all.map(({ y }) => y));

  const toX = (x: number) => Math.round(left + ((right - left) * x) / Math.max(...xTicks));
  const toY = (y: number) => Math.round(bottom - ((bottom - top) * y) / Math.max(...yTicks));
  const text = (x: number, y: number, value: string | number, anchor = 'middle') =>
    `<text x="${x}" y="${y}" text-anchor="${anchor}">${value.toLocaleString('en-US')}</text>`;

  return [
    '<svg xmlns="http://www.w3.org/2000/svg" width="640" height="405" font-family="sans-serif" font-size="13">',
    `<title>${titles.y} against ${titles.x}</title>`,
    '<rect width="640" height="405" fill="white"/>',
    ...yTicks.map((y) => `<path d="M${left} ${toY(y)}H${right}" stroke="#ddd"/>`),
    ...yTicks.map((y) => text(left - 8, toY(y) + 4, y, 'end')),
    ...xTicks.map((x) => text(toX(x), bottom + 20, x)),
    text((left + right) / 2, bottom + 45, titles.x),
    text(left, top - 16, titles.y, 'start'),
    ...lines.flatMap(({ name, points }, index) => [
      `<g fill="${COLORS[index]}">`,
      `<polyline points="${points.map(({ x, y }) => `${toX(x)},${toY(y)}`).join(' ')}" fill="none" stroke="${COLORS[index]}" stroke-width="2"/>`,
      text(left + 135 * index, bottom + 70, `● ${name}`, 'start'),
      '</g>',
    ]),
    '</svg>\n',
  ].join('\n');
}
