import { formatFirst } from '../../model/text/counts.ts';
import type { NodeView } from '../../protocol/schemas/nodes.ts';
import { Ago, ErrorMessage, Meter, Section } from '../components/common.tsx';
import { FactList } from '../components/fact-list.tsx';
import { Volumes } from '../components/volumes.tsx';
import { useQuery } from '../hooks.ts';
import { can } from '../rights.ts';
import { linkTo } from '../router.ts';
import { count, memory } from '../text.ts';
import type { DetailProps } from '../view-props.ts';
import { NodeActions } from './nodes/actions.tsx';
import { Labels, listMeasured, listReserved, NodeState, type Usage } from './nodes/facts.tsx';
import { Notices } from './nodes/notices.tsx';
import { RunTimes } from './nodes/run-times.tsx';
import { LastFailures, RunningWork } from './nodes/work.tsx';

const POLL_MS = 2000;
const MAX_HANDLERS = 30;

export function Node({ id, role, scope }: DetailProps) {
  const { response, error, refresh } = useQuery('getNode', { params: { id } }, POLL_MS);
  const isGone = error?.code === 'nodeNotFound';
  const node = isGone ? null : response;

  return (
    <>
      <div class="title">
        <h1>{id}</h1>
        {node !== null && <NodeState node={node} />}
        {node !== null && can({ role, scope }, 'drainNode') && (
          <NodeActions node={node} done={refresh} />
        )}
      </div>
      {isGone ? (
        <p>
          There is no such node. A node is removed when its worker stops, or some time after it was
          lost. <a href={linkTo(['nodes'])}>Show all nodes</a>
        </p>
      ) : (
        <ErrorMessage error={error} />
      )}
      {node !== null && (
        <>
          <Notices node={node} />
          <div class="beside">
            <div>
              <Meters title="Resources" aside="reserved by its tasks" rows={listReserved(node)} />
              {node.usage && <Meters title="Machine" aside="measured" rows={listMeasured(node)} />}
            </div>
            <Worker node={node} />
          </div>
          <RunTimes node={node} />
          <RunningWork node={node} />
          <Volumes filter={({ nodeId }) => nodeId === id} showsNodes={false} />
          <LastFailures node={node} />
        </>
      )}
    </>
  );
}

const Meters = ({
  title,
  aside,
  rows,
}: {
  readonly title: string;
  readonly aside: string;
  readonly rows: readonly Usage[];
}) => (
  <Section title={title} aside={aside}>
    <dl class="node-resources">
      {rows.map(({ name, text, percent }) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>
            <Meter percent={percent} /> {text}
          </dd>
        </div>
      ))}
    </dl>
  </Section>
);

function Worker({ node }: { readonly node: NodeView }) {
  const { labels, capabilities, devices, secrets, queues, joinToken, metrics, crashes } = node;
  const handlers = capabilities?.handlers ?? [];
  const own = node.usage?.worker;
  const kinds = (['programs', 'containers'] as const).filter(
    (kind) => capabilities?.[kind] === true,
  );

  const facts = {
    Labels: Object.keys(labels).length > 0 && <Labels labels={labels} />,
    Devices: Object.entries(devices)
      .map(([kind, ids]) => `${kind}: ${ids.join(', ') || 'none available'}`)
      .join('; '),
    Handlers: formatFirst(handlers, MAX_HANDLERS),
    [handlers.length > 0 ? 'Also runs' : 'Runs']: kinds.join(', '),
    'Only queues': queues?.join(', '),
    Secrets: secrets.join(', '),
    Metrics: metrics,
    Memory: own && `${memory(own.memoryMiB)} in its process`,
    'JavaScript heap': own && `${memory(own.heapMiB)} of ${memory(own.heapLimitMiB)}`,
    Crashes: crashes !== undefined && (
      <>
        {count(crashes.count)}, most recently <Ago at={crashes.lastAt} />
      </>
    ),
    Registered: (
      <>
        <Ago at={node.registeredAt} />
        {joinToken !== null && `, with the token ${joinToken.name}`}
      </>
    ),
  };

  return (
    <Section title="Worker">
      <FactList facts={facts} />
    </Section>
  );
}
