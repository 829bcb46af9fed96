import { useState } from 'preact/hooks';
import { pickSamples } from '../../../model/tasks/error-groups.ts';
import { summarizeError } from '../../../model/tasks/error-text.ts';
import type { TaskView } from '../../../protocol/schemas/tasks.ts';
import { ActionButton } from '../../components/action-button.tsx';
import type { Caller } from '../../rights.ts';
import { count } from '../../text.ts';
import { CANCEL, canApply, narrow, RETRY, RUN_NOW, type TaskAction } from './actions.ts';
import { BulkDialog } from './bulk-dialog.tsx';
import { errorOf } from './facts.ts';
import type { Filter } from './filter.ts';

/** The ids of the selected rows, or `all` for every task that matches the filter. */
export type Selection = ReadonlySet<string> | 'all';
export const NO_SELECTION: Selection = new Set();
export const isEmpty = (selection: Selection): boolean =>
  selection !== 'all' && selection.size === 0;

export interface SelectionProps {
  readonly tasks: readonly TaskView[];
  readonly selection: Selection;
  readonly select: (selection: Selection) => void;
  readonly caller: Caller;
}

/** The actions for a selection. It floats above the page, so that no row moves when it appears. */
export function SelectionBar({
  tasks,
  selection,
  select,
  filter,
  caller,
  onChanged,
}: SelectionProps & {
  readonly filter: Filter;
  readonly onChanged: () => void;
}) {
  const [action, setAction] = useState<TaskAction | null>(null);
  const rows = selection === 'all' ? null : tasks.filter(({ id }) => selection.has(id));
  const actions = [RETRY, RUN_NOW, CANCEL].filter((candidate) =>
    rows === null
      ? narrow(candidate, filter).length > 0
      : rows.some((task) => canApply(candidate, caller, task)),
  );

  return (
    <section class="task-selection" aria-label="Selection">
      <b role="status">{rows === null ? 'All that match' : `${count(rows.length)} selected`}</b>
      <button
        type="button"
        class="plain"
        onClick={() => select(rows === null ? new Set(tasks.map(({ id }) => id)) : 'all')}
      >
        {rows === null ? 'Select this page only' : 'Select all that match'}
      </button>
      <div class="buttons">
        {actions.length === 0 && <span class="quiet">No action applies</span>}
        {actions.map((choice) => (
          <ActionButton key={choice.name} act={() => setAction(choice)}>
            {choice.name}…
          </ActionButton>
        ))}
      </div>
      <button type="button" class="plain" onClick={() => select(NO_SELECTION)}>
        Deselect
      </button>
      {action !== null && (
        <BulkDialog
          action={action}
          rows={rows}
          samples={pickSamples(tasks.flatMap((task) => errorOf(task) ?? []).map(summarizeError))}
          filter={filter}
          caller={caller}
          onClose={(hasRun) => {
            setAction(null);
            if (hasRun) onChanged();
          }}
        />
      )}
    </section>
  );
}
