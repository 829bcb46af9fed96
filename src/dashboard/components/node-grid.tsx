import { useEffect, useRef, useState } from 'preact/hooks';
import { NODE_CONDITIONS, type NodeCondition, toCondition } from '../../model/nodes/sort-order.ts';
import { pluralize } from '../../model/text/counts.ts';
import type { Overview } from '../../protocol/schemas/overview.ts';
import { linkTo, navigate } from '../router.ts';
import { count } from '../text.ts';
import { Meter, State } from './common.tsx';

interface Tile {
  readonly id: string;
  readonly state: NodeCondition;
  readonly tasks: number;
  readonly utilization: number;
}

/** With more nodes there is no room for names. */
const MAX_NAMED_NODES = 60;
/** Beyond MAX_NAMED_NODES, only nodes that are not ready are named, and at most this many. */
const MAX_NAMED_UNREADY = 8;
/** The overview has one letter for the state of each node. */
const STATES = { r: 'ready', d: 'draining', l: 'lost' } as const;
const byName = new Intl.Collator('en', { numeric: true });

function describeTile({ id, state, tasks, utilization }: Tile): string {
  const load = `${pluralize(tasks, 'task')}, ${utilization}% full`;
  return state === 'ready' ? `${id}: ${load}` : `${id}: ${state}, ${load}`;
}

/** Shows each node as a tile, filled by its load. */
export function NodeGrid({ nodes }: { readonly nodes: Overview['nodes'] }) {
  const degraded = new Set(nodes.degraded);
  const crashing = new Set(nodes.crashing);
  const tiles = nodes.ids.map(
    (id, index): Tile => ({
      id,
      state: toCondition(STATES[nodes.states[index] as keyof typeof STATES], {
        isDegraded: degraded.has(id),
        isCrashing: crashing.has(id),
      }),
      tasks: nodes.tasks[index] ?? 0,
      utilization: nodes.utilization[index] ?? 0,
    }),
  );

  if (tiles.length <= MAX_NAMED_NODES) return <NamedTiles tiles={tiles.sort(worstFirst)} />;

  const unready = tiles.filter(({ state }) => state !== 'ready').sort(worstFirst);
  const more = unready.length - MAX_NAMED_UNREADY;
  return (
    <>
      {unready.length > 0 && <NamedTiles tiles={unready.slice(0, MAX_NAMED_UNREADY)} />}
      {more > 0 && (
        <p>
          <a href={linkTo(['nodes'])}>{count(more)} more</a> {more === 1 ? 'is' : 'are'} not ready.
        </p>
      )}
      <Canvas tiles={tiles} />
    </>
  );
}

const worstFirst = (a: Tile, b: Tile): number =>
  NODE_CONDITIONS.indexOf(b.state) - NODE_CONDITIONS.indexOf(a.state) || byName.compare(a.id, b.id);

const NamedTiles = ({ tiles }: { readonly tiles: readonly Tile[] }) => (
  <ul class="node-tiles">
    {tiles.map(({ id, state, tasks, utilization }) => (
      <li key={id} class={state}>
        <a href={linkTo(['nodes', id])}>
          <b>{id}</b>
          <Meter percent={utilization} />
          <State of={state} />
          <small>
            {pluralize(tasks, 'task')}, {utilization}% full
          </small>
        </a>
      </li>
    ))}
  </ul>
);

// The sizes on the canvas, in pixels. Tiles are squares.
const MIN_SIDE = 3;
const MAX_SIDE = 24;
const GAP = 2;
const MAX_HEIGHT = 260;

/**
 * Draws a large cluster as small tiles without names. The tile that the user chooses with the
 * pointer or the arrow keys is described below the canvas.
 *
 * PERF: rendering 5,000 DOM elements takes longer than a frame, whereas drawing 5,000 rectangles on
 * a canvas takes two milliseconds.
 */
function Canvas({ tiles }: { readonly tiles: readonly Tile[] }) {
  const canvas = useRef<HTMLCanvasElement>(null);
  const [width, setWidth] = useState(0);
  const [chosen, setChosen] = useState<number | null>(null);
  const { side, columns } = layout(tiles.length, width);

  useEffect(() => {
    const element = canvas.current?.parentElement as HTMLElement;
    const observer = new ResizeObserver(([entry]) =>
      setWidth(Math.floor(entry?.contentRect.width ?? 0)),
    );
    observer.observe(element);
    return () => observer.disconnect();
  }, []);

  useEffect(() => {
    if (canvas.current !== null && width > 0)
      draw(canvas.current, tiles, { side, columns, width }, chosen);
  });

  const tile = chosen === null ? undefined : tiles[chosen];
  const move = (by: number): void =>
    setChosen(Math.min(tiles.length - 1, Math.max(0, (chosen ?? -1) + by)));
  const busyCount = tiles.filter(({ utilization }) => utilization >= 90).length;

  return (
    <div class="node-field">
      <canvas
        ref={canvas}
        role="img"
        tabIndex={0}
        aria-label={`${pluralize(tiles.length, 'node')}, ${busyCount} of them at least 90% full. Use the arrow keys to select a node, and Enter to open its page.`}
        onPointerMove={({ offsetX, offsetY }) => {
          const row = Math.floor(offsetY / (side + GAP));
          const column = Math.min(columns - 1, Math.floor(offsetX / (side + GAP)));
          const index = row * columns + column;
          setChosen(index < tiles.length ? index : null);
        }}
        onPointerLeave={() => setChosen(null)}
        onClick={() => tile !== undefined && navigate(linkTo(['nodes', tile.id]))}
        onKeyDown={(event) => {
          const steps = { ArrowLeft: -1, ArrowRight: 1, ArrowUp: -columns, ArrowDown: columns };
          if (event.key in steps) {
            move(steps[event.key as keyof typeof steps]);
            event.preventDefault();
          } else if (event.key === 'Enter' && tile !== undefined) {
            navigate(linkTo(['nodes', tile.id]));
            event.preventDefault();
          }
        }}
      />
      <p aria-live="polite">
        {tile === undefined
          ? `${busyCount} of ${pluralize(tiles.length, 'node')} are at least 90% full.`
          : describeTile(tile)}
      </p>
    </div>
  );
}

/** Returns the largest tiles that fit into the height. */
function layout(count: number, width: number): { readonly side: number; readonly columns: number } {
  for (let side = MAX_SIDE; ; side--) {
    const columns = Math.max(1, Math.floor((width + GAP) / (side + GAP)));
    const height = Math.ceil(count / columns) * (side + GAP);
    if (height <= MAX_HEIGHT || side === MIN_SIDE) return { side, columns };
  }
}

function draw(
  canvas: HTMLCanvasElement,
  tiles: readonly Tile[],
  { side, columns, width }: { side: number; columns: number; width: number },
  chosen: number | null,
): void {
  const context = canvas.getContext('2d');
  if (context === null) return;

  const scale = devicePixelRatio;
  const height = Math.ceil(tiles.length / columns) * (side + GAP);
  if (canvas.width !== width * scale || canvas.height !== height * scale) {
    canvas.width = width * scale;
    canvas.height = height * scale;
    canvas.style.width = `${width}px`;
    canvas.style.height = `${height}px`;
  }

  const style = getComputedStyle(canvas);
  const colours = {
    empty: style.getPropertyValue('--empty'),
    full: style.getPropertyValue('--full'),
    broken: style.getPropertyValue('--failed'),
    draining: style.getPropertyValue('--paused'),
    outline: style.getPropertyValue('--text'),
  };

  context.setTransform(scale, 0, 0, scale, 0, 0);
  context.clearRect(0, 0, width, height);
  for (const [index, { state, utilization }] of tiles.entries()) {
    const x = (index % columns) * (side + GAP);
    const y = Math.floor(index / columns) * (side + GAP);
    const isBroken = state !== 'ready' && state !== 'draining';
    const barHeight = Math.round((side * utilization) / 100);

    context.fillStyle = isBroken ? colours.broken : colours.empty;
    context.fillRect(x, y, side, side);
    context.fillStyle = state === 'draining' ? colours.draining : colours.full;
    if (!isBroken) context.fillRect(x, y + side - barHeight, side, barHeight);

    if (index !== chosen) continue;
    context.strokeStyle = colours.outline;
    context.lineWidth = 2;
    context.strokeRect(x, y, side, side);
  }
}
