import { useEffect, useState } from 'preact/hooks';
import { NODE_ORDERS, type NodeOrder, type NodeSortKey } from '../../model/nodes/sort-order.ts';
import { pluralize } from '../../model/text/counts.ts';
import type { NodeView } from '../../protocol/schemas/nodes.ts';
import { ErrorMessage, Meter } from '../components/common.tsx';
import { Form } from '../components/form.tsx';
import { Pager } from '../components/pager.tsx';
import { useQuery } from '../hooks.ts';
import { linkTo, navigate } from '../router.ts';
import { count, memory } from '../text.ts';
import type { ViewProps } from '../view-props.ts';
import { Labels, listMeasured, listReserved, NodeState } from './nodes/facts.tsx';

const POLL_MS = 2000;
const PAGE_SIZE = 50;
const MAX_LABELS = 3;
const DEFAULT_ORDER = '-state';

/** In an order, a minus sign means descending. */
const COLUMNS: readonly {
  key: NodeSortKey;
  title: string;
  firstOrder: NodeOrder;
  className?: string;
}[] = [
  { key: 'id', title: 'Node', firstOrder: 'id' },
  { key: 'state', title: 'State', firstOrder: '-state' },
  { key: 'utilization', title: 'Usage', firstOrder: '-utilization' },
  { key: 'tasks', title: 'Tasks', firstOrder: '-tasks', className: 'number' },
  { key: 'failures', title: 'Failures, 15 min', firstOrder: '-failures', className: 'number' },
];

export function Nodes({ query }: ViewProps) {
  const { text = '', cursor } = query;
  const order = NODE_ORDERS.find((known) => known === query['order']) ?? DEFAULT_ORDER;
  const input = { query: { text, order, cursor, limit: PAGE_SIZE } };
  const { response, error } = useQuery('listNodes', input, POLL_MS);

  // Keep the old rows until the new rows arrive, so that a clicked heading keeps the focus.
  const [shown, setShown] = useState(response);
  useEffect(() => {
    if (response !== null || error !== null) setShown(response);
  }, [response, error]);

  return (
    <>
      <div class="title node-heading">
        <h1>Nodes {shown?.total !== undefined && <small>{count(shown.total)}</small>}</h1>
        <Search text={text} order={query['order']} />
      </div>
      <ErrorMessage error={error} />
      {shown?.nodes.length === 0 && <Empty isSearch={text !== '' || cursor !== undefined} />}
      {shown !== null && shown.nodes.length > 0 && (
        <table class="node-list" aria-busy={response === null}>
          <thead>
            <tr>
              {COLUMNS.map((column) => (
                <SortHeading key={column.key} column={column} order={order} text={text} />
              ))}
              <th class="labels">Labels</th>
            </tr>
          </thead>
          <tbody>
            {shown.nodes.map((node) => (
              <Row key={node.id} node={node} />
            ))}
          </tbody>
        </table>
      )}
      <Pager page="nodes" query={query} next={response?.cursor ?? null} />
    </>
  );
}

function Search({ text, order }: { readonly text: string; readonly order: string | undefined }) {
  const [typed, setTyped] = useState(text);
  useEffect(() => setTyped(text), [text]);
  return (
    <Form act={() => navigate(linkTo(['nodes'], { text: typed.trim(), order }))}>
      <input
        type="search"
        aria-label="Name, state or label"
        placeholder="Name, state or label"
        maxLength={256}
        value={typed}
        onInput={({ currentTarget }) => setTyped(currentTarget.value)}
      />
      <button type="submit">Search</button>
    </Form>
  );
}

const Empty = ({ isSearch }: { readonly isSearch: boolean }) => (
  <p class="quiet">
    {isSearch ? (
      <>
        No node matches. <a href={linkTo(['nodes'])}>Show all</a>
      </>
    ) : (
      <>
        None yet. Start a worker: <code>quorate worker --managers {location.origin}</code>
      </>
    )}
  </p>
);

/** Undefined if the list is sorted by another column. */
function getDirection(order: NodeOrder, key: NodeSortKey): 'ascending' | 'descending' | undefined {
  if (order === key) return 'ascending';
  if (order === `-${key}`) return 'descending';
  return undefined;
}

function SortHeading({
  column: { key, title, firstOrder, className },
  order,
  text,
}: {
  readonly column: (typeof COLUMNS)[number];
  readonly order: NodeOrder;
  readonly text: string;
}) {
  const direction = getDirection(order, key);
  const reversed = direction === 'ascending' ? `-${key}` : key;
  const next = direction === undefined ? firstOrder : reversed;

  return (
    <th class={className} aria-sort={direction}>
      <a href={linkTo(['nodes'], { text, order: next })}>
        {title}
        {direction && <span aria-hidden="true"> {direction === 'ascending' ? '↑' : '↓'}</span>}
      </a>
    </th>
  );
}

function Row({ node }: { readonly node: NodeView }) {
  const { id, tasks, recentFailures, crashes, usage, labels } = node;
  const [scarcest] = listReserved(node).sort((a, b) => b.percent - a.percent);
  return (
    <tr>
      <th scope="row">
        <a href={linkTo(['nodes', id])}>{id}</a>
      </th>
      <td>
        <NodeState node={node} />
        {crashes && <small class="measured">{pluralize(crashes.count, 'crash', 'crashes')}</small>}
      </td>
      <td class="node-usage">
        {scarcest !== undefined && (
          <>
            <Meter percent={scarcest.percent} /> {scarcest.percent}%{' '}
            <small>of {scarcest.name.toLowerCase()}</small>
          </>
        )}
        <small class="measured">
          {listMeasured(node)
            .map(({ name, percent }) => `${name} ${percent}%`)
            .join(' · ')}
          {usage?.worker && ` · Worker ${memory(usage.worker.memoryMiB)}`}
        </small>
      </td>
      <Amount value={tasks} noun="task" />
      <Amount value={recentFailures} noun="failure" />
      <td class="labels">
        <Labels labels={labels} max={MAX_LABELS} />
      </td>
    </tr>
  );
}

/** A number with its noun, which is shown on small screens because they have no columns. */
const Amount = ({ value, noun }: { readonly value: number | undefined; readonly noun: string }) => (
  <td class="number" data-noun={value === 1 ? noun : `${noun}s`}>
    {value === undefined ? '–' : count(value)}
  </td>
);
