import type { ChannelView } from '../../protocol/schemas/channels.ts';
import { useQuery } from '../hooks.ts';
import { formatDayTime } from '../text.ts';
import { Section, State } from './common.tsx';
import { type Column, Table } from './table.tsx';

const POLL_MS = 10_000;
const COLOURS = { active: 'good', muted: 'warn', failing: 'failed', off: 'warn' } as const;

const COLUMNS: Column<ChannelView>[] = [
  { title: 'Channel', cell: ({ name }) => name },
  { title: 'Format', cell: ({ format }) => format },
  {
    title: 'State',
    cell: ({ state, mutedUntil }) => (
      <>
        <State of={COLOURS[state]}>{state}</State>
        {mutedUntil !== null && <small> (no messages until {formatDayTime(mutedUntil)})</small>}
      </>
    ),
  },
  {
    title: 'Last delivery',
    cell: ({ lastDelivery }) => {
      if (lastDelivery === null) return 'None yet';
      const outcome = lastDelivery.error ?? `delivered, with status ${lastDelivery.status}`;
      return `${formatDayTime(lastDelivery.at)}: ${outcome}`;
    },
  },
];

/** The notification channels. The section is hidden until the list has been loaded. */
export function Channels() {
  const { response } = useQuery('listChannels', {}, POLL_MS);
  if (!response) return null;
  return (
    <Section title="Notifications">
      {response.channels.length === 0 ? (
        <p class="quiet">
          Nobody will be told when something breaks. Add a channel:{' '}
          <code>quorate channels add</code>
        </p>
      ) : (
        <Table columns={COLUMNS} rows={response.channels} keyOf={({ name }) => name} />
      )}
    </Section>
  );
}
