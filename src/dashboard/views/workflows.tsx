import { useState } from 'preact/hooks';
import type { QueryOf } from '../../protocol/http.ts';
import type { WorkflowView } from '../../protocol/schemas/workflows.ts';
import { callApi, collect, keepIfMore } from '../api.ts';
import { Ago, ErrorMessage, State } from '../components/common.tsx';
import { Choice, Field, Form } from '../components/form.tsx';
import { Pager } from '../components/pager.tsx';
import { type Column, Table } from '../components/table.tsx';
import { WorkflowCounts } from '../components/workflows/counts.tsx';
import { formatRunTime, memberName } from '../components/workflows/stages.ts';
import { useLoader } from '../hooks.ts';
import { linkTo, navigate } from '../router.ts';
import { count } from '../text.ts';
import type { ViewProps } from '../view-props.ts';

const PAGE_SIZE = 50;
const POLL_MS = 3000;
const STATES = ['unfinished', 'pending', 'running', 'succeeded', 'failed', 'cancelled'];
const STATE_TITLES = { '': 'all', ...Object.fromEntries(STATES.map((state) => [state, state])) };

type Query = QueryOf<'listWorkflows'>;

async function readWorkflows(filter: Query): Promise<[WorkflowView[], string | null]> {
  const query = { ...filter, omitChildren: true, ...(filter.text && { ignoreCase: true }) };
  const read = async (paging: Query): Promise<[WorkflowView[], string | null]> => {
    const { workflows, cursor } = await callApi('listWorkflows', {
      query: { ...query, ...paging },
    });
    return [workflows, cursor];
  };

  const [workflows, cursor] = await collect(PAGE_SIZE, read);
  return [workflows, await keepIfMore(cursor, read)];
}

export function Workflows({ query, scope }: ViewProps) {
  const { state, text, queue, label, cursor } = query;
  const filter = { state, text, queue, label };
  const { response, error } = useLoader(readWorkflows, { ...filter, cursor } as Query, POLL_MS);
  const [workflows, next = null] = response ?? [];
  const isFiltered = Object.values({ ...filter, cursor }).some(Boolean);

  const explainEmptyList = (): string => {
    if (next !== null) return 'None so far. Older workflows have not been searched yet.';
    if (isFiltered) return 'No such workflows.';
    const scopeNote = scope === undefined ? '' : ' in your queues';
    return `No workflows or arrays${scopeNote} yet. Submit one with quorate submit --file FILE.`;
  };

  return (
    <>
      <h1>Workflows</h1>
      <Filter key={JSON.stringify(filter)} {...filter} />
      <ErrorMessage error={error} />
      <Table
        class="flow-list stacked"
        columns={COLUMNS}
        rows={workflows ?? []}
        keyOf={({ id }) => id}
      />
      {workflows?.length === 0 && <p class="quiet">{explainEmptyList()}</p>}
      <p class="quiet">
        The children of a handler are not listed here, but on their parent's page.
      </p>
      <Pager page="workflows" query={query} next={next} />
    </>
  );
}

const FIELDS = [
  ['text', 'Text', 'id or error'],
  ['queue', 'Queue', ''],
  ['label', 'Label', 'name=value'],
] as const;

function Filter(filter: { readonly [name: string]: string | undefined }) {
  const [draft, setDraft] = useState(filter);
  const show = (change: typeof filter = {}): void => {
    const fields = Object.entries({ ...draft, ...change });
    const trimmed = fields.map(([name, value]) => [name, value?.trim()]);
    navigate(linkTo(['workflows'], Object.fromEntries(trimmed)));
  };

  return (
    <Form class="filter" act={() => show()}>
      <Choice
        label="State"
        value={draft['state'] ?? ''}
        titles={STATE_TITLES}
        onChange={(state) => show({ state })}
      />
      {FIELDS.map(([name, label, placeholder]) => (
        <Field
          key={name}
          {...{ label, placeholder }}
          value={draft[name] ?? ''}
          onChange={(value) => setDraft((before) => ({ ...before, [name]: value }))}
        />
      ))}
      <button type="submit">Show</button>
    </Form>
  );
}

const COLUMNS: Column<WorkflowView>[] = [
  {
    title: 'Workflow',
    cell: ({ id, array, size }) => (
      <>
        <a class="id" href={linkTo(['workflows', id])}>
          {id}
        </a>{' '}
        {array !== null && <small>array of {count(size)}</small>}
      </>
    ),
  },
  {
    title: 'State',
    cell: (workflow) => (
      <>
        <State of={workflow.state} />{' '}
        {workflow.state === 'failed' && workflow.causedBy !== null && (
          <small>at {memberName(workflow, workflow.causedBy)}</small>
        )}
      </>
    ),
  },
  {
    title: 'Progress',
    cellClass: 'full',
    cell: (workflow) => <WorkflowCounts workflow={workflow} />,
  },
  {
    title: 'Took',
    class: 'number wide',
    cell: formatRunTime,
  },
  { title: 'Submitted', class: 'number', cell: ({ submittedAt }) => <Ago at={submittedAt} /> },
];
