export interface Panel {
  readonly title: string;
  /** Per cent, for each per cent of demand. */
  readonly lines: readonly { readonly name: string; readonly values: readonly number[] }[];
}

const STYLES = ['stroke="#0969da"', 'stroke="#bc4c00" stroke-dasharray="6 3"'];
const WIDTH = 330;
const x = (demand: number): number => 50 + 2 * demand;
const y = (percent: number): number => Math.round(2400 - 20 * percent) / 10;

function drawPanel({ title, lines }: Panel, index: number): string {
  return [
    `<g transform="translate(${index * WIDTH})">`,
    `<text x="50" y="22" font-weight="bold">${title}</text>`,
    ...[0, 25, 50, 75, 100].map(
      (n) =>
        `<path d="M50 ${y(n)}H${x(130)}" stroke="#ddd"/><text x="44" y="${y(n) + 4}" text-anchor="end">${n} %</text><text x="${x(n)}" y="256" text-anchor="middle">${n} %</text>`,
    ),
    '<text x="180" y="274" text-anchor="middle">GPUs asked for</text>',
    ...lines.map(
      ({ name, values }, i) =>
        `<path d="M${values.map((value, demand) => `${x(demand)} ${y(value)}`).join(' ')}M${70 + 120 * i} 292h24" fill="none" stroke-width="2" ${STYLES[i]}/><text x="${100 + 120 * i}" y="296">${name}</text>`,
    ),
    '</g>',
  ].join('\n');
}

/** Line charts side by side, as SVG. */
export const drawChart = (panels: readonly Panel[]): string =>
  `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 ${panels.length * WIDTH} 310" font-family="sans-serif" font-size="12">
<title>Packing on Alibaba's trace</title>
<rect width="100%" height="100%" fill="#fff"/>
${panels.map(drawPanel).join('\n')}
</svg>
`;
