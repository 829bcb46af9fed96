import { useState } from 'preact/hooks';
import { ActionButton } from '../components/action-button.tsx';
import { ErrorMessage, Section, type Tab, Tabs } from '../components/common.tsx';
import { Form } from '../components/form.tsx';
import { Pager } from '../components/pager.tsx';
import { QueueTable } from '../components/queues/table.tsx';
import { useAction, useQuery } from '../hooks.ts';
import { can } from '../rights.ts';
import { linkTo, navigate } from '../router.ts';
import { count } from '../text.ts';
import type { ViewProps } from '../view-props.ts';
import { write } from '../write.ts';

const PAGE_SIZE = 50;
const POLL_MS = 2000;

export function Queues({
  role,
  scope,
  controlsQueues,
  overview,
  query,
  refreshOverview,
}: ViewProps) {
  const { cursor } = query;
  const order = query['order'] === 'name' || cursor !== undefined ? 'name' : 'urgency';
  const input = { query: { order, cursor, limit: PAGE_SIZE } } as const;
  const { response, error, refresh } = useQuery('listQueues', input, POLL_MS);

  const onChange = (): void => {
    refresh();
    refreshOverview();
  };
  const resume = useAction(onChange);

  const canOperate = can({ role, scope, controlsQueues }, 'updateQueue');
  // The grant `controlsQueues` does not cover the whole cluster.
  const canResumeCluster = scope === undefined && can({ role, scope }, 'resume');
  const { total } = overview.queues;
  const hasPages = total > PAGE_SIZE;
  const part = hasPages && order === 'urgency' ? `the ${PAGE_SIZE} most urgent of ` : '';
  const tabs = ['urgency', 'name'].map(
    (choice): Tab => [`By ${choice}`, linkTo(['queues'], { order: choice }), choice === order],
  );

  return (
    <>
      <div class="title queue-title">
        <h1>Queues</h1>
        {hasPages && <OpenQueue />}
      </div>
      <ErrorMessage error={error ?? resume.error} />
      {overview.cluster.paused.some(({ queue }) => queue === null) && (
        <p>
          The whole cluster is paused: no task starts.{' '}
          {canResumeCluster && (
            <ActionButton act={() => resume.run(() => write('resume', { body: {} }))}>
              Resume the cluster
            </ActionButton>
          )}
        </p>
      )}
      <Section
        title={scope === undefined ? 'All queues' : 'Your queues'}
        aside={part + count(total)}
      >
        <Tabs class="choices" aria-label="Order" tabs={tabs} />
        {response !== null && (
          <QueueTable queues={response.queues} canOperate={canOperate} onChange={onChange} />
        )}
      </Section>
      <Pager page="queues" query={query} next={response?.cursor ?? null} />
    </>
  );
}

function OpenQueue() {
  const [name, setName] = useState('');
  return (
    <Form class="queue-actions" act={() => navigate(linkTo(['queues', name.trim()]))}>
      <input
        required
        aria-label="Name of a queue"
        placeholder="Name of a queue"
        value={name}
        onInput={({ currentTarget }) => setName(currentTarget.value)}
      />
      <button type="submit">Open</button>
    </Form>
  );
}
