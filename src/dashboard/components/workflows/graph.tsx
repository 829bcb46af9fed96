/*
 * Draws a workflow as boxes and arrows, which the library dagre lays out. Each box is a *stage*: a
 * single task, or an array or group of tasks that is collapsed into one box.
 */
import { Graph, layout, type Point } from '@dagrejs/dagre';
import { useEffect, useMemo, useRef } from 'preact/hooks';
import type { WorkflowStage } from '../../../protocol/schemas/workflows.ts';
import { clusterNow, count, duration } from '../../text.ts';
import { formatStageCounts, stageLink, stageName, stageState } from './stages.ts';

/** Sizes are in pixels. The width of a character is that of the monospaced names. */
const CHAR_WIDTH = 7.6;
const PADDING = 12;
const MAX_NAME_CHARS = 30;
const MAX_COUNTS_IN_BOX = 2;
const SIZES = {
  task: { width: 156, height: 52 },
  collapsed: { width: 212, height: 70 },
} as const;
const LABEL_SIZE = { width: 76, height: 16 } as const;
const ARROWHEAD_LENGTH = 6;
/** The labels of the arrows. An ordinary dependency, which waits for a success, has no label. */
const ARROW_LABELS: { readonly [on: string]: string } = {
  succeededOrSkipped: 'or skipped',
  failed: 'on failure',
  ranAndFailed: 'if it ran and failed',
  finished: 'on any end',
  always: 'always',
};

interface Props {
  readonly workflowId: string;
  readonly stages: readonly WorkflowStage[];
  /** The id of the stage whose tasks are shown. */
  readonly opened: string | undefined;
}

/** `x` and `y` are the centre of the box. */
interface Box extends Point {
  readonly width: number;
  readonly height: number;
}

const shorten = (name: string): string =>
  name.length <= MAX_NAME_CHARS
    ? name
    : `${name.slice(0, MAX_NAME_CHARS / 2 - 1)}…${name.slice(-MAX_NAME_CHARS / 2)}`;

function computeLayout(workflowId: string, stages: readonly WorkflowStage[]) {
  const graph = new Graph();
  graph.setGraph({ rankdir: 'LR', nodesep: 18, ranksep: 44, edgesep: 10, marginx: 8, marginy: 8 });

  const keys = new Map(stages.map(({ id }, index) => [id, String(index)]));
  for (const [index, stage] of stages.entries()) {
    const { width, height } = SIZES[stage.type === 'task' ? 'task' : 'collapsed'];
    const nameWidth = shorten(stageName(workflowId, stage)).length * CHAR_WIDTH + 2 * PADDING;
    graph.setNode(String(index), { width: Math.max(width, Math.ceil(nameWidth)), height });
    for (const { id, on } of stage.dependsOn)
      graph.setEdge(keys.get(id) as string, String(index), {
        text: ARROW_LABELS[on],
        ...(on in ARROW_LABELS && { ...LABEL_SIZE, labelpos: 'c' }),
      });
  }

  layout(graph);
  const { width = 0, height = 0 } = graph.graph();
  return {
    width,
    height,
    boxes: stages.map((_, index) => graph.node(String(index)) as Box),
    edges: graph.edges().map((edge) => {
      const { points, text, x, y } = graph.edge(edge);
      // dagre calls the ends of an edge `v` and `w`. Its first and last points are left out,
      // because `toPath` attaches the curve to the sides of the boxes.
      const [from, to] = [edge.v, edge.w].map((key) => graph.node(key)) as [Box, Box];
      return {
        path: toPath(from, points.slice(1, -1), to),
        text: text as string | undefined,
        x,
        y,
      };
    }),
  };
}

/**
 * An SVG curve from the right side of one box to the left side of another box. The curve is
 * horizontal at both ends, and at each of the points in `between`.
 */
function toPath(from: Box, between: readonly Point[], to: Box): string {
  let last = { x: from.x + from.width / 2, y: from.y };
  let path = `M${last.x},${last.y}`;
  for (const point of [...between, { x: to.x - to.width / 2 - ARROWHEAD_LENGTH, y: to.y }]) {
    const middle = (last.x + point.x) / 2;
    path += `C${middle},${last.y} ${middle},${point.y} ${point.x},${point.y}`;
    last = point;
  }
  return path;
}

/** The stages as links, in the order of their dependencies. */
export function WorkflowGraphView({ workflowId, stages, opened }: Props) {
  // A layout is costly, so it is kept while only the states of the stages change.
  const shape = JSON.stringify(stages.map(({ id, lastId, dependsOn }) => [id, lastId, dependsOn]));
  const { width, height, boxes, edges } = useMemo(() => computeLayout(workflowId, stages), [shape]);
  const area = useRef<HTMLDivElement>(null);

  // If the graph does not fit, scroll to the first failed stage, or else the first unfinished one.
  useEffect(() => {
    const failed = stages.findIndex(({ failedTask }) => failedTask !== null);
    const unfinished = stages.findIndex(({ finishedAt }) => finishedAt === null);
    const box = boxes[failed >= 0 ? failed : unfinished];
    const { current } = area;
    if (box !== undefined)
      current?.scrollTo(box.x - current.clientWidth / 2, box.y - current.clientHeight / 2);
  }, [shape]);

  return (
    <div class="flow-graph" ref={area}>
      {/* biome-ignore lint/a11y/useSemanticElements: a fieldset cannot be drawn on */}
      <svg width={width} height={height} role="group" aria-label="Stages and their dependencies">
        <marker
          id="flow-arrow"
          markerUnits="userSpaceOnUse"
          markerWidth={ARROWHEAD_LENGTH}
          markerHeight="8"
          refY="4"
        >
          <path d="M0,0L6,4L0,8z" />
        </marker>
        {edges.map(({ path, text, x, y }) => (
          <g key={path} class={text === undefined ? 'edge' : 'edge conditional'}>
            <path d={path} marker-end="url(#flow-arrow)" />
            {text !== undefined && (
              <text x={x} y={y - 5}>
                {text}
              </text>
            )}
          </g>
        ))}
        {stages.map((stage, index) => (
          <Stage
            key={stage.id}
            {...{ workflowId, stages, opened, stage }}
            box={boxes[index] as Box}
          />
        ))}
      </svg>
    </div>
  );
}

function formatSizeOrDuration({ type, size, startedAt, finishedAt }: WorkflowStage): string | null {
  if (type === 'array') return `array of ${count(size)}`;
  if (type === 'group') return `${count(size)} tasks`;
  return startedAt === null ? null : duration((finishedAt ?? clusterNow()) - startedAt);
}

function Stage({
  workflowId,
  stages,
  opened,
  stage,
  box: { x, y, width, height },
}: Props & { readonly stage: WorkflowStage; readonly box: Box }) {
  const { type } = stage;
  const name = stageName(workflowId, stage);
  const { tone, word } = stageState(stage);
  const isCollapsed = type !== 'task';
  const detail = formatSizeOrDuration(stage);

  const after = stage.dependsOn.map(({ id, on }) => {
    const other = stages.find((candidate) => candidate.id === id) as WorkflowStage;
    return stageName(workflowId, other) + (on in ARROW_LABELS ? ` (${ARROW_LABELS[on]})` : '');
  });
  const label = [
    `${name}: ${word}`,
    detail,
    isCollapsed && formatStageCounts(stage),
    after.length > 0 && `after ${after.join(' and ')}`,
  ].filter(Boolean);

  return (
    <a
      href={stageLink(workflowId, stage)}
      class={`stage ${tone}${stage.failedTask === null ? '' : ' cause'}`}
      aria-current={opened === stage.id ? 'true' : undefined}
    >
      <title>{label.join(', ')}</title>
      <g transform={`translate(${x - width / 2} ${y - height / 2})`}>
        {isCollapsed && <rect x="4" y="4" width={width} height={height} rx="7" />}
        <rect width={width} height={height} rx="7" />
        <text class="id" x={PADDING} y="21">
          {shorten(name)}
        </text>
        <circle cx={PADDING + 4} cy="36" r="4" />
        <text x={PADDING + 14} y="40">
          {word} <tspan class="detail">{detail !== null && `· ${detail}`}</tspan>
        </text>
        {isCollapsed && (
          <text class="detail" x={PADDING} y="58">
            {formatStageCounts(stage, MAX_COUNTS_IN_BOX)}
          </text>
        )}
      </g>
    </a>
  );
}
