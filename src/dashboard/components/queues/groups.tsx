import { useState } from 'preact/hooks';
import type { GroupOrder, GroupView, QueueView } from '../../../protocol/schemas/queues.ts';
import { useQuery } from '../../hooks.ts';
import { linkTo, navigate, type Query } from '../../router.ts';
import { capitalize, clusterNow, count, duration } from '../../text.ts';
import { ErrorMessage, Section, Tabs, TaskLink } from '../common.tsx';
import { Form } from '../form.tsx';
import { type Column, Table } from '../table.tsx';
import { GroupActions } from './actions.tsx';
import { LimitsDialog } from './limits-dialog.tsx';
import { NONE } from './status.tsx';

const POLL_MS = 5000;
const LIMIT = 10;
const MAX_LINKED_TASKS = 2;
const ORDERS: { readonly [Order in GroupOrder]: string } = {
  wait: 'Longest wait',
  backlog: 'Largest backlog',
};

/** The groups of a queue with the longest waits or largest backlogs, or the group in the URL. */
export function Groups({
  queue,
  query,
  mayChange,
  onChange,
}: {
  readonly queue: QueueView;
  readonly query: Query;
  readonly mayChange: boolean;
  readonly onChange: () => void;
}) {
  const { name: id } = queue;
  const { group, order: wanted } = query;
  const order: GroupOrder = wanted === 'backlog' ? wanted : 'wait';
  const input = { params: { id }, query: { order, limit: LIMIT, group } };
  const { response, error, refresh } = useQuery('listGroups', input, POLL_MS);
  const { groups = [], total = 0 } = response ?? {};
  const linkWith = (changes: Query): string => linkTo(['queues', id], { ...query, ...changes });

  const [editedGroup, setEditedGroup] = useState<string | null>(null);
  const refreshAll = (): void => {
    refresh();
    onChange();
  };
  const actions: Column<GroupView> = {
    title: '',
    cellClass: 'full',
    // The empty name stands for the tasks without a group, which have no pause and no limits.
    cell: (row) =>
      row.name !== '' && (
        <GroupActions
          queue={id}
          group={row}
          onChange={refreshAll}
          onEdit={() => setEditedGroup(row.name)}
        />
      ),
  };

  return (
    <Section title="Groups" aside={total > groups.length && `${groups.length} of ${count(total)}`}>
      <Tabs
        class="choices"
        aria-label="Order of the groups"
        tabs={Object.entries(ORDERS).map(([choice, text]) => [
          text,
          linkWith({ order: choice, group: '' }),
          choice === order && !group,
        ])}
      />
      <Form
        class="group-search"
        aria-label="Find a group"
        act={(form) => navigate(linkWith({ group: String(new FormData(form).get('group')) }))}
      >
        <input
          key={group}
          name="group"
          aria-label="Name of a group"
          placeholder="name of a group"
          defaultValue={group ?? ''}
          maxLength={128}
          autocapitalize="off"
          spellcheck={false}
        />
        <button type="submit">Show</button>
      </Form>
      {queue.pausedGroups !== undefined && (
        <p class="paused-groups">
          Paused:
          {queue.pausedGroups.map((name) => (
            <a key={name} href={linkWith({ group: name })}>
              {name}
            </a>
          ))}
        </p>
      )}
      <ErrorMessage error={error} />
      <Table
        class="groups stacked"
        columns={[...listColumns(queue), ...(mayChange ? [actions] : [])]}
        rows={groups}
        keyOf={({ name }) => name}
      />
      {editedGroup !== null && (
        <LimitsDialog
          queue={queue}
          group={editedGroup}
          onChange={refreshAll}
          onClose={() => setEditedGroup(null)}
        />
      )}
    </Section>
  );
}

function listColumns({ name: queue, sharedLimit }: QueueView): Column<GroupView>[] {
  const linkToTasks = ({ name }: GroupView, filter: Query): string =>
    linkTo(['tasks'], {
      // The figures of a shared queue include its sharers, and a list has only one queue.
      ...((sharedLimit === undefined || name === '') && { queue }),
      ...(name === '' ? { hasGroup: 'no' } : { group: name }),
      ...filter,
    });
  const countColumn = (state: 'running' | 'backlog' | 'retrying'): Column<GroupView> => ({
    title: capitalize(state),
    class: 'number',
    isLabelled: true,
    cell: (group) =>
      group[state] === 0 ? (
        <span class="quiet">0</span>
      ) : (
        <a href={linkToTasks(group, { state })}>{count(group[state])}</a>
      ),
  });

  return [
    {
      title: 'Group',
      cell: (group) => <a href={linkToTasks(group, {})}>{group.name || '(no group)'}</a>,
    },
    countColumn('running'),
    countColumn('backlog'),
    countColumn('retrying'),
    {
      title: 'Longest wait',
      class: 'number',
      isLabelled: true,
      cell: ({ backlog, oldestDueAgeMs }) => (backlog === 0 ? NONE : duration(oldestDueAgeMs)),
    },
    {
      title: 'Held back by',
      class: 'blockers',
      cellClass: 'full blockers',
      cell: (group) => <Blockers group={group} />,
    },
  ];
}

/** What holds the group back, with the tasks that it waits for. */
function Blockers({ group: { bottleneck, runningTasks } }: { readonly group: GroupView }) {
  if (bottleneck === null) return <span class="quiet">{NONE}</span>;
  const { code, detail, taskId } = bottleneck;
  return (
    <>
      <span class="sentence">{detail}</span>
      {taskId !== undefined && (
        <p>
          <TaskLink id={taskId} />
        </p>
      )}
      {code === 'concurrency' &&
        runningTasks.slice(0, MAX_LINKED_TASKS).map(({ id, since }) => (
          <p key={id}>
            <TaskLink id={id} /> <small>running for {duration(clusterNow() - since)}</small>
          </p>
        ))}
    </>
  );
}
