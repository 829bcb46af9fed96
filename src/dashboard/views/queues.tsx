import { useState } from 'preact/hooks';
import { callApi } from '../api.js';
import { ErrorMessage, Section } from '../components/common.js';
import { BusiestQueues, NoQueues } from '../components/queues/busiest.js';
import { QueueTable } from '../components/queues/table.js';
import { useAction, useQuery } from '../hooks.js';
import { linkTo, navigate } from '../router.js';
import { count } from '../text.js';
import type { ViewProps } from '../view-props.js';
import { can } from '../rights.js';

const PAGE_SIZE = 50;
const POLL_MS = 2000;

export function Queues(props: ViewProps) {
  const { role, scope, overview, query, refreshOverview } = props;
  const { cursor } = query;
  const { response, error, refresh } = useQuery(
    'listQueues',
    { query: { limit: PAGE_SIZE, ...(cursor !== undefined && { cursor }) } },
    POLL_MS,
  );
  const onChange = (): void => {
    refresh();
    refreshOverview();
  };
  const resume = useAction(onChange);
  const canOperate = can({ role, scope }, 'updateQueue');
  const hasPages = cursor !== undefined || response?.cursor != null;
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
          {canOperate && scope === undefined && (
            <button type="button" onClick={() => resume.run(() => callApi('resume', { body: {} }))}>
              Resume the cluster
            </button>
          )}
        </p>
      )}
      {hasPages && cursor === undefined && (
        <BusiestQueues {...props} title="Late and busy" refreshOverview={onChange} />
      )}
      {response !== null && (
        <Section
          title={scope === undefined ? 'All queues' : 'Your queues'}
          aside={count(overview.queues.total)}
        >
          {response.queues.length === 0 ? (
            <NoQueues />
          ) : (
            <QueueTable queues={response.queues} canOperate={canOperate} onChange={onChange} />
          )}
        </Section>
      )}
      {hasPages && (
        <nav class="queue-pages" aria-label="Pages">
          {cursor !== undefined && <a href={linkTo(['queues'])}>First page</a>}
          {response?.cursor != null && (
            <a
              href={linkTo(['queues'], { cursor: response.cursor })}
              onClick={() => scrollTo(0, 0)}
            >
              Next page
            </a>
          )}
        </nav>
      )}
    </>
  );
}

function OpenQueue() {
  const [name, setName] = useState('');
  return (
    <form
      class="queue-actions"
      onSubmit={(event) => {
        event.preventDefault();
        navigate(linkTo(['queues', name.trim()]));
      }}
    >
      <input
        required
        aria-label="Name of a queue"
        placeholder="Name of a queue"
        value={name}
        onInput={({ currentTarget }) => setName(currentTarget.value)}
      />
      <button type="submit">Open</button>
    </form>
  );
}
