/** The schemas for how long tasks have recently waited and run. */

import { type Static, Type } from 'typebox';
import { FINISHED_STATES } from '../../model/task.ts';
import { Nullable } from './common.ts';

const PercentilesSchema = (description: string) =>
  Type.Object(
    {
      count: Type.Integer({ description: 'How many durations were measured' }),
      medianMs: Type.Integer(),
      p95Ms: Type.Integer({ description: 'The 95th percentile' }),
      maxMs: Type.Integer(),
    },
    { description },
  );
export type Percentiles = Static<ReturnType<typeof PercentilesSchema>>;

export const QueueTimesSchema = Type.Object(
  {
    wait: Nullable(PercentilesSchema('From when a task became due until it was assigned')),
    run: Nullable(PercentilesSchema('How long the attempts ran that finished their tasks')),
  },
  {
    description:
      'The waits and run times of the last 10 to 15 minutes, or null if there were none. The percentiles are within 5 % of their exact values',
  },
);
export type QueueTimesView = Static<typeof QueueTimesSchema>;

export const SlowTaskSchema = Type.Object({
  id: Type.String(),
  handler: Nullable(Type.String({ description: 'Null for a program or container' })),
  nodeId: Nullable(Type.String()),
  state: Type.Enum(FINISHED_STATES),
  ranMs: Type.Integer({ description: "How long the task's final attempt ran" }),
  finishedAt: Type.Number(),
});
export type SlowTask = Static<typeof SlowTaskSchema>;

export const HandlerRunTimeSchema = Type.Object({
  handler: Type.String(),
  count: Type.Integer({
    description: "How many of the handler's tasks have succeeded on this node",
  }),
  medianMs: Type.Integer({ description: 'The median of up to 30 of those run times' }),
  peerMedianMs: Nullable(
    Type.Integer({
      description: 'The same figure for a typical other node, or null if none has run the handler',
    }),
  ),
  isSlow: Type.Boolean({
    description: 'Whether this node is consistently at least three times as slow as the others',
  }),
});
export type HandlerRunTime = Static<typeof HandlerRunTimeSchema>;
