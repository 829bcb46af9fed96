/** The Details section of a task's page: what the task belongs to, its times and its options. */

import type { ComponentChildren } from 'preact';
import { formatOtherOptions } from '../../../model/options/task.ts';
import { isScheduleKey } from '../../../model/schedule.ts';
import { type Condition, handlerOf } from '../../../model/task.ts';
import { formatPreemptor } from '../../../model/tasks/preemption.ts';
import { pluralize } from '../../../model/text/counts.ts';
import type { TaskView } from '../../../protocol/schemas/tasks.ts';
import { Ago, Section, TaskLink } from '../../components/common.tsx';
import { FactList } from '../../components/fact-list.tsx';
import { linkTo } from '../../router.ts';
import { capitalize, count, duration, formatCores, formatDateTime, memory } from '../../text.ts';
import { dueAt, isDelayed, isWorkflow, runOf } from './facts.ts';
import type { Filter } from './filter.ts';

const MAX_DEPENDENCIES_SHOWN = 20;

/** When a task will start, in words that follow the id of its dependency. */
const CONDITION_TEXTS: Readonly<Record<Exclude<Condition, 'succeeded'>, string>> = {
  succeededOrSkipped: 'once it has succeeded or was skipped',
  failed: 'once it has failed',
  ranAndFailed: 'once it has run and failed',
  finished: 'once it has finished',
  always: 'once it has finished, even if the workflow is cancelled',
};

// These helpers return a falsy value if there is nothing to show. FactList then leaves the row out.
const link = (page: string, id: string | null | undefined) =>
  id && <a href={linkTo([page, id])}>{id}</a>;
const filterLink = (filter: Filter, text: string | null | undefined) =>
  text && (
    <a key={text} href={linkTo(['tasks'], filter)}>
      {text}
    </a>
  );
const stack = (items: readonly ComponentChildren[]) =>
  items.length > 0 && <div class="values">{items}</div>;
const formatOptionalTime = (at: number) => at > 0 && formatDateTime(at);

function linkToPreemptor({ by }: NonNullable<TaskView['preemption']>) {
  if (by?.serviceId) return link('services', by.serviceId);
  if (by?.taskId) return link('tasks', by.taskId);
  return formatPreemptor(null);
}

function getLinks(task: TaskView) {
  const { queue, group, unique, labels, dependsOn = [] } = task;
  const handler = handlerOf(runOf(task)) ?? '';
  const ofKind = task.kind === 'job' ? {} : { kind: task.kind };
  const hidden = dependsOn.length - MAX_DEPENDENCIES_SHOWN;

  return {
    Id: <code>{task.id}</code>,
    Queue: task.kind === 'job' ? link('queues', queue) : queue,
    Handler: filterLink({ handler }, handler),
    Node: link('nodes', task.nodeId),
    Parent: link('tasks', task.parentId),
    Workflow: link('workflows', task.workflowId),
    Schedule: link('schedules', task.scheduleId),
    'Started by hand': task.startedBy && `by ${task.startedBy}`,
    Service: link('services', task.serviceId),
    Group: filterLink({ queue, group }, group),
    'Unique key':
      unique &&
      !isScheduleKey(unique.key, task.scheduleId) &&
      filterLink({ ...ofKind, queue, key: unique.key }, unique.key),
    Labels: stack(
      Object.entries(labels)
        .map(([name, value]) => `${name}=${value}`)
        .map((label) => filterLink({ ...ofKind, label }, label)),
    ),
    'Depends on': stack([
      ...dependsOn.slice(0, MAX_DEPENDENCIES_SHOWN).map(({ id, on }) => (
        <span key={id}>
          <TaskLink id={id} /> {on !== 'succeeded' && <small>{CONDITION_TEXTS[on]}</small>}
        </span>
      )),
      ...(hidden > 0 ? [`and ${count(hidden)} more`] : []),
    ]),
    'Caused by': link('tasks', task.causedBy),
    'Ends as': link('tasks', task.joined),
    'Preempted for': task.preemption && linkToPreemptor(task.preemption),
    'Replaced by': link('tasks', task.replacedBy),
  };
}

function getTimes(task: TaskView) {
  const { submittedAt, submittedBy, finishedAt, result } = task;
  const exitCode = result?.exitCode ?? null;
  return {
    Submitted: (
      <>
        {formatDateTime(submittedAt)}
        <small>
          <Ago at={submittedAt} />
          {submittedBy !== '' && `, ${task.startedBy ? 'with the rights of' : 'by'} ${submittedBy}`}
        </small>
      </>
    ),
    Retried: formatOptionalTime(task.retriedAt),
    Due: isDelayed(task) && formatDateTime(dueAt(task)),
    Ended: finishedAt && (
      <>
        {formatDateTime(finishedAt)}
        <small>after {duration(finishedAt - submittedAt)}</small>
      </>
    ),
    'Ended with': result?.signal ?? (exitCode !== null && `exit code ${exitCode}`),
  };
}

/** The options that have rows of their own on the page. */
const SHOWN_OPTIONS = [
  'queue',
  'group',
  'unique',
  'labels',
  'cwd',
  'env',
  'resources',
  'devices',
  'priority',
  'timeout',
  'maxAttempts',
];

function getOptions(task: TaskView) {
  const { resources, devices, priority, timeout } = task;
  const { cpuMillis, memoryMiB, slots } = resources;
  const run = runOf(task);
  const others = formatOtherOptions(task, formatDateTime, SHOWN_OPTIONS);
  const needs = [
    cpuMillis > 0 && formatCores(cpuMillis),
    memoryMiB > 0 && memory(memoryMiB),
    slots > 0 && pluralize(slots, 'slot'),
    ...Object.entries(devices).map(([kind, number]) => `${number} ${kind}`),
  ];

  return {
    Image: run.type === 'container' && run.image,
    Directory: 'cwd' in run && run.cwd,
    // Show only the names, because values may be secrets and others often see the screen.
    Environment: 'env' in run && Object.keys(run.env ?? {}).join(', '),
    Resources: needs.filter(Boolean).join(', '),
    Priority: priority,
    'Time limit': timeout > 0 && duration(timeout),
    ...Object.fromEntries(others.map(([label, text]) => [capitalize(label), text])),
  };
}

export const Details = ({ task }: { readonly task: TaskView }) => (
  <Section title="Details">
    <FactList
      facts={{ ...getLinks(task), ...getTimes(task), ...(!isWorkflow(task) && getOptions(task)) }}
    />
  </Section>
);
