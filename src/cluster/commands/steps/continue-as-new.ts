/*
 * A handler that runs forever calls `continueAsNew` now and then, so that its history of steps and
 * waits does not grow without end. The task then starts over with a new input.
 */

import type { HistoryHeader, HistoryTables } from '../../../model/steps/stored-history.ts';
import { hasRule } from '../../../model/versions.ts';
import type { ApplyContext, TaskEntry } from '../../state/state.ts';
import {
  changeHeader,
  headerOf,
  putRow,
  readEntry,
  readRow,
  readRowName,
} from '../../state/steps/records.ts';
import { cancelChildren } from '../tasks/finish.ts';
import { dropHistory } from './manual-retry.ts';
import { keepSignal } from './signals.ts';
import { append, cancelHistory } from './waits.ts';

type Signal = Required<HistoryTables['signal']>;

/** How many request ids a new history takes over. If it kept all ids, it would grow forever. */
const MAX_KEPT_REQUESTS = 1000;

/**
 * Replaces the task's history with a new history. The new history has only the note at `index`,
 * which holds the next input, and any signals and cancel that the handler has not seen.
 */
export function continueAsNew(context: ApplyContext, task: TaskEntry, index: number): void {
  const header = headerOf(task);
  if (index >= header.length) return;

  const { payload = 'null', seen = index } = readEntry(context, header, index).entry;
  const signals = [
    ...listUnseenSignals(context, header, seen),
    ...listUnusedSignals(context, header),
  ];

  cancelChildren(context, task, 'has continued as new');
  // The records of the old history are deleted at the end of the batch, or later.
  dropHistory(context, task);

  append(context, task, { entry: { kind: 'note', name: '', payload }, at: context.state.nowMs });
  // The task has made progress, so its lost attempts so far no longer count against its limit.
  changeHeader(context, task, { lostBefore: task.status.lostAttempts });
  // A bulk retry must be able to tell this history from that of a fresh start
  // (abandoned-children.ts).
  if (hasRule(context.state, 'undoingCoversAllowedFailures'))
    changeHeader(context, task, { firstSince: header.firstSince ?? header.since });
  const { rulesVersion } = header;
  if (rulesVersion !== undefined) changeHeader(context, task, { rulesVersion });
  // A later undoing must not make the task look as if none of its work had stayed.
  if (header.irreversible === 'done') changeHeader(context, task, { irreversible: 'done' });
  if (header.isCancelled) cancelHistory(context, task);

  for (const signal of signals) keepSignal(context, task, signal);
  // The ids of the requests that have sent signals let the task recognize a repeated signal.
  const requests = header.counts.request;
  for (let position = Math.max(0, requests - MAX_KEPT_REQUESTS); position < requests; position++)
    putRow(context, task, 'request', readRowName(context, header, 'request', position), true);
}

/** The signals that open waits have taken after the handler had seen `seen` entries. */
function* listUnseenSignals(context: ApplyContext, header: HistoryHeader, seen: number) {
  for (let index = seen; index < header.length; index++) {
    const { entry, at } = readEntry(context, header, index);
    if (entry.kind !== 'end' || entry.payload === undefined) continue;
    const { name } = readEntry(context, header, entry.ref as number).entry;
    yield { name, at, payload: entry.payload };
  }
}

/** The signals that no wait has taken, oldest first. A signal that was taken has no payload. */
function listUnusedSignals(context: ApplyContext, header: HistoryHeader): Signal[] {
  const signals: Signal[] = [];
  for (let position = header.counts.signal - 1; signals.length < header.unusedSignals; position--) {
    const { name, at, payload } = readRow(context, header, 'signal', position);
    if (payload !== undefined) signals.push({ name, at, payload });
  }
  return signals.reverse();
}
