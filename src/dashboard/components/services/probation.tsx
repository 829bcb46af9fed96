import { HANDLER_STATE_TEXTS } from '../../../model/services/probation.ts';
import type { HandlerProbationView, ProbationView } from '../../../protocol/schemas/probation.ts';
import { describeResults, NOTHING_COMPARED } from '../../../protocol/text/probation.ts';
import { Section, State, TaskLink } from '../common.tsx';
import { type Column, Table } from '../table.tsx';

/** The classes of states.css. */
const TONES = {
  failed: 'bad',
  comparing: 'warn',
  inconclusive: 'warn',
  untried: 'idle',
  working: 'good',
  passed: 'good',
} satisfies Record<HandlerProbationView['state'], string>;

const COLUMNS: Column<HandlerProbationView>[] = [
  { title: 'Handler', cellClass: 'id', cell: ({ handler }) => handler },
  {
    title: 'State',
    cell: ({ state }) => <State of={TONES[state]}>{HANDLER_STATE_TEXTS[state]}</State>,
  },
  { title: 'Results', cellClass: 'full', cell: describeResults },
  { title: 'Latest error', cellClass: 'full', cell: ({ error }) => error },
  { title: 'Failed task', cell: ({ taskId }) => taskId !== null && <TaskLink id={taskId} /> },
];

/** How each handler has done on the new version, during the rollout and afterwards. */
export const Probation = ({ version, hadOldWorker, handlers }: ProbationView) => (
  <Section title="Handlers" aside={`probation of version ${version}`}>
    {!hadOldWorker && <p class="quiet">In this update, {NOTHING_COMPARED}.</p>}
    <Table
      class="service-handlers stacked"
      columns={COLUMNS}
      rows={handlers}
      keyOf={({ handler }) => handler}
    />
  </Section>
);
