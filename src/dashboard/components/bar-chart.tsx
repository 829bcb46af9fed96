import { useEffect, useRef, useState } from 'preact/hooks';
import uPlot from 'uplot';
import { formatExactDuration } from '../../model/text/durations.ts';
import { count, duration, formatTime } from '../text.ts';

export interface BarSeries {
  readonly label: string;
  /** The name of one of the six colours of styles/states.css. */
  readonly kind: string;
  /** One value for each interval. An entry is null if its interval has no value. */
  readonly values: readonly (number | null)[];
}

interface Props {
  readonly label: string;
  /** The beginning of the first interval, in milliseconds since 1970. */
  readonly startAt: number;
  readonly intervalMs: number;
  /** The series are stacked, first at the bottom. Their number and kinds must not change. */
  readonly series: readonly BarSeries[];
  readonly unit: keyof typeof UNITS;
  /** Whether nothing is known about an interval. It is then shaded. */
  readonly isGap: (interval: number) => boolean;
}

const HEIGHT = 190;
const MINUTE_MS = 60_000;
/** uPlot hides a cursor that is outside the plot. */
const HIDDEN_CURSOR = { left: -10, top: -10 };
const READOUT_GAP_PX = 8;

// The distances between the ticks of an axis. uPlot takes the smallest at which the labels fit.
const TIME_TICKS = [1, 2, 5, 10, 15, 30, 60, 120, 180, 360, 720].map(
  (minutes) => minutes * MINUTE_MS,
);
const COUNT_TICKS = [0, 1, 2, 3, 4, 5, 6, 7].flatMap((power) =>
  [1, 2, 5].map((digit) => digit * 10 ** power),
);
const COMPACT = new Intl.NumberFormat('en', { notation: 'compact' });
const SECOND_TICKS = [1, 2, 5, 10, 30].map((seconds) => seconds * 1000);
const DAY_TICKS = [1, 2, 5, 10, 50, 200].map((days) => days * 1440 * MINUTE_MS);

const UNITS = {
  count: { ticks: COUNT_TICKS, formatTick: COMPACT.format, format: count },
  ms: {
    ticks: [...COUNT_TICKS.filter((ms) => ms < 1000), ...SECOND_TICKS, ...TIME_TICKS, ...DAY_TICKS],
    formatTick: (ms: number) =>
      ms > 1000 && ms < MINUTE_MS ? `${ms / 1000}s` : formatExactDuration(ms),
    format: (ms: number) => (ms < 1000 ? `${ms} ms` : duration(ms)),
  },
};

/**
 * Shows values over time as stacked bars. The user can choose an interval with the pointer or the
 * arrow keys to see its values.
 */
export function BarChart(props: Props) {
  const { label, startAt, intervalMs, series, unit, isGap } = props;
  const [cursorInterval, setCursorInterval] = useState<number | null>(null);
  const { container, plot } = usePlot(props, setCursorInterval);

  const lastInterval = (series[0]?.values.length ?? 1) - 1;
  const interval = Math.min(lastInterval, cursorInterval ?? lastInterval);
  const formatStart = (index: number) =>
    formatTime(startAt + index * intervalMs, intervalMs < MINUTE_MS);
  const period = `${formatStart(interval)} to ${formatStart(interval + 1)}`;
  const format = ({ values }: BarSeries): string => {
    const value = values[interval] ?? null;
    // The label follows, as in "no mean wait".
    return value === null ? 'no' : UNITS[unit].format(value);
  };
  const valuesText = series.map((bars) => `${format(bars)} ${bars.label}`).join(', ');

  const toCentreX = (index: number): number =>
    plot.current?.valToPos(startAt + (index + 0.5) * intervalMs, 'x') ?? 0;
  const choose = (index: number): void => {
    plot.current?.setCursor({ left: toCentreX(index), top: 0 });
    setCursorInterval(index);
  };
  const intervalByKey: { readonly [key: string]: number } = {
    ArrowLeft: Math.max(0, interval - 1),
    ArrowRight: Math.min(lastInterval, interval + 1),
    Home: 0,
    End: lastInterval,
  };

  return (
    <div
      class="chart"
      role="slider"
      tabIndex={0}
      aria-label={label}
      aria-valuemin={0}
      aria-valuemax={lastInterval}
      aria-valuenow={interval}
      aria-valuetext={`${period}: ${isGap(interval) ? 'no data' : valuesText}`}
      onFocus={() => choose(interval)}
      onBlur={() => {
        plot.current?.setCursor(HIDDEN_CURSOR);
        setCursorInterval(null);
      }}
      onKeyDown={(event) => {
        const index = intervalByKey[event.key];
        if (index === undefined) return;
        event.preventDefault();
        choose(index);
      }}
    >
      <div ref={container} />
      {cursorInterval !== null && (
        <div class="readout" style={placeReadout(plot.current, toCentreX(interval))}>
          <small>{period}</small>
          {isGap(interval) ? <p>no data</p> : <Legend series={series} format={format} />}
        </div>
      )}
    </div>
  );
}

/** Puts the box with the chosen values beside the bar at `x`, on the side that has more room. */
function placeReadout(plot: uPlot | null, x: number) {
  const left = x + (plot?.over.offsetLeft ?? 0);
  const width = plot?.width ?? 0;
  if (left < width / 2) return { left: `${left + READOUT_GAP_PX}px` };
  return { right: `${width - left + READOUT_GAP_PX}px` };
}

/** A colour, a number and a word for each series. */
export const Legend = ({
  series,
  format,
}: {
  readonly series: readonly BarSeries[];
  readonly format: (series: BarSeries) => string;
}) => (
  <ul class="legend">
    {series.map((bars) => (
      <li key={bars.kind} class={bars.kind}>
        <b>{format(bars)}</b> {bars.label}
      </li>
    ))}
  </ul>
);

/** Keeps a plot in `container` up to date with the data, its width and the colour scheme. */
function usePlot(props: Props, onCursor: (interval: number | null) => void) {
  const { startAt, intervalMs, series } = props;
  const container = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot | null>(null);

  useEffect(() => {
    const element = container.current as HTMLDivElement;
    const created = new uPlot(createOptions(element, props, onCursor), [[]], element);
    plot.current = created;

    const resize = new ResizeObserver(() =>
      created.setSize({ width: element.clientWidth, height: HEIGHT }),
    );
    resize.observe(element);

    const scheme = matchMedia('(prefers-color-scheme: dark)');
    const redraw = (): void => created.redraw();
    scheme.addEventListener('change', redraw);

    return () => {
      scheme.removeEventListener('change', redraw);
      resize.disconnect();
      created.destroy();
    };
  }, []);

  useEffect(() => {
    plot.current?.setData(toPlotData(props));
  }, [startAt, intervalMs, series]);

  return { container, plot };
}

/** The rows are in the order of `series` in `createOptions`: the times, the gaps and the bars. */
function toPlotData({ startAt, intervalMs, series, isGap }: Props): uPlot.AlignedData {
  const times = (series[0]?.values ?? []).map(
    (_, interval) => startAt + (interval + 0.5) * intervalMs,
  );
  const gaps = times.map((_, interval) => (isGap(interval) ? 1 : null));

  // To stack the series, draw each bar from the axis up to the running total, and then draw the
  // bars of the lower series over it.
  let sums = times.map(() => 0);
  const tops: (number | null)[][] = [];
  for (const { values } of series) {
    sums = sums.map((sum, interval) => sum + (values[interval] ?? 0));
    tops.push(sums.map((sum, interval) => (values[interval] ? sum : null)));
  }

  return [times, gaps, ...tops.reverse()];
}

function createOptions(
  element: HTMLElement,
  { series, unit }: Props,
  onCursor: (interval: number | null) => void,
): uPlot.Options {
  const style = getComputedStyle(element);
  const colour = (name: string) => () => style.getPropertyValue(`--${name}`);
  const axis = { stroke: colour('quiet'), font: `12px ${style.fontFamily}` };
  const bars = uPlot.paths.bars as uPlot.Series.BarsPathBuilderFactory;
  const line = { stroke: colour('line'), width: 1 };
  const halfInterval = ({ data: [times] }: uPlot): number =>
    ((times[1] ?? 0) - (times[0] ?? 0)) / 2;

  return {
    width: element.clientWidth,
    height: HEIGHT,
    // Times are in milliseconds, instead of uPlot's default of seconds.
    ms: 1,
    padding: [10, 16, 0, 0],
    legend: { show: false },
    cursor: { y: false, points: { show: false }, drag: { x: false, y: false } },
    scales: {
      x: { range: (plot, min, max) => [min - halfInterval(plot), max + halfInterval(plot)] },
      // The axis reaches at least 4, and leaves a little room above the highest bar.
      y: { range: (_plot, _min, max) => [0, Math.max(4, max * 1.05)] },
      gaps: { range: [0, 1] },
    },
    axes: [
      {
        ...axis,
        size: 28,
        space: 64,
        incrs: TIME_TICKS,
        grid: { show: false },
        ticks: { ...line, size: 5 },
        values: (_plot, ticks) => ticks.map((at) => formatTime(at)),
      },
      {
        ...axis,
        size: 52,
        incrs: UNITS[unit].ticks,
        grid: line,
        ticks: { show: false },
        values: (_plot, ticks) => ticks.map((value) => UNITS[unit].formatTick(value)),
      },
    ],
    series: [
      // The first series is the times, which are not drawn.
      {},
      {
        scale: 'gaps',
        fill: colour('gap'),
        width: 0,
        points: { show: false },
        paths: bars({ size: [1] }),
      },
      ...series.toReversed().map(({ kind }) => ({
        fill: colour(kind),
        stroke: colour(kind),
        // The outline keeps one failure visible beside thousands of successes.
        width: 1,
        points: { show: false },
        // A bar fills 80% of its interval, but is at most 24 pixels wide.
        paths: bars({ size: [0.8, 24] }),
      })),
    ],
    hooks: { setCursor: [({ cursor }) => onCursor(cursor.idx ?? null)] },
  };
}
