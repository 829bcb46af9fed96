import type { VolumeView } from '../../protocol/schemas/volumes.ts';
import { formatBackupStatus } from '../../protocol/text/volumes.ts';
import { useQuery } from '../hooks.ts';
import { linkTo } from '../router.ts';
import { clusterNow, count } from '../text.ts';
import { ErrorMessage, Section, State } from './common.tsx';
import { byApplication, type Column, nodeColumn, Table } from './table.tsx';

const POLL_MS = 5000;
/**
 * Each row needs its own request to find what uses the volume. So the number of rows is limited,
 * and those requests are repeated rarely.
 */
const MAX_ROWS = 25;
const USERS_POLL_MS = 30_000;

/** The volumes that `filter` accepts, those with a problem first. Nothing if there are none. */
export function Volumes({
  filter,
  showsNodes,
}: {
  readonly filter: (volume: VolumeView) => boolean;
  readonly showsNodes: boolean;
}) {
  const { response, error } = useQuery('listVolumes', {}, POLL_MS);
  const volumes = (response?.volumes ?? [])
    .filter(filter)
    .sort((a, b) => Number(a.problem === null) - Number(b.problem === null));
  if (volumes.length === 0) return null;

  return (
    <Section title="Volumes" aside="each volume is stored on one node, and is not replicated">
      <ErrorMessage error={error} />
      <Table
        class="stacked"
        columns={listColumns(showsNodes)}
        rows={volumes.slice(0, MAX_ROWS)}
        groupOf={byApplication(volumes)}
        keyOf={({ name }) => name}
      />
      {volumes.length > MAX_ROWS && (
        <p class="quiet">
          These are {MAX_ROWS} of {count(volumes.length)}. Find others by their name or node under{' '}
          <a href={linkTo(['services'])}>Services</a>.
        </p>
      )}
    </Section>
  );
}

const listColumns = (showsNodes: boolean): Column<VolumeView>[] => [
  { title: 'Volume', cell: ({ name }) => name },
  {
    title: 'State',
    cell: ({ state, problem }) => (
      <>
        <State of={state} />
        {problem !== null && <p class="volume-problem quiet">{problem}</p>}
      </>
    ),
  },
  nodeColumn(showsNodes),
  {
    title: 'Last backup',
    isLabelled: true,
    cell: ({ backup }) => (
      <span class={backup?.state === 'overdue' || backup?.state === 'failing' ? 'error' : ''}>
        {formatBackupStatus(backup, clusterNow())}
      </span>
    ),
  },
  {
    title: 'Used by',
    cellClass: 'full',
    isLabelled: true,
    cell: ({ name }) => <Users name={name} />,
  },
];

function Users({ name }: { readonly name: string }) {
  const { response } = useQuery('getVolume', { params: { id: name } }, USERS_POLL_MS);
  return <>{response === null ? '…' : response.usedBy?.join(', ') || 'nothing'}</>;
}
