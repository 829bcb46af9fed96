/** Tells the user of `quorate apply` what becomes of the settings that updates have set. */

import { resolveUpdates } from '../../../../cluster/commands/queues/settings.ts';
import { getQueueUpdates } from '../../../../cluster/state/queues/table.ts';
import type { ClusterState } from '../../../../cluster/state/state.ts';
import type { CommandOf } from '../../../../model/command.ts';
import { QUEUE_PATCH } from '../../../../model/options/queue.ts';
import { listSettings } from '../../../../model/queues/updated-settings.ts';
import { formatValue } from '../../../../model/text/differences.ts';
import { type Change, diff } from '../../../services/diff.ts';

type Upsert = CommandOf<'upsertQueue'>;
type Note = NonNullable<Change['notes']>[number];

/** Lists the settings that the file leaves in place, with their values. Null if there are none. */
export function describeKept(state: ClusterState, command: Upsert): string | null {
  const kept = resolveUpdates(state, command);
  if (kept === null) return null;

  const values = diff(null, kept, QUEUE_PATCH).map(
    ({ field, after }) => `${field}: ${formatValue(after)}`,
  );
  return `the queue keeps what an update has set (${values.join(', ')}). To change or remove such a setting, name it in the file with a value or with null`;
}

export function listUpdateNotes(state: ClusterState, command: Upsert): Note[] {
  const notes: Note[] = [];
  const kept = describeKept(state, command);
  if (kept !== null) notes.push({ code: 'settingsKept', text: kept });

  const remaining = new Map(listSettings(resolveUpdates(state, command)));
  const takenOver = listSettings(getQueueUpdates(state.queues, command.name))
    .map(([path]) => path)
    .filter((path) => !remaining.has(path));
  if (takenOver.length > 0)
    notes.push({
      code: 'settingsTakenOver',
      text: `the file takes over what an update has set (${takenOver.join(', ')})`,
    });
  return notes;
}

/** A takeover must be stored even if no value changes, so that a later file can remove the setting. */
export const takesOverSettings = ({ notes = [] }: Change): boolean =>
  notes.some(({ code }) => code === 'settingsTakenOver');
