/**
 * Refused preemptions. The urgent task `u` wants the room of the preemptible task `a`.
 *
 * A `Story` is a cluster in memory with one node, `n`. `refuses` asserts the outcome of a command,
 * and that nothing has changed. `refusesWithEffect` expects a change. `start` submits and starts a
 * task. `run` starts a pending task.
 */

import type { Command, ReportItem } from '../../../../src/model/command.ts';
import { epoch, nodeId, taskId } from '../../../../src/model/ids.ts';
import { MAX_HISTORY_BYTES } from '../../../../src/model/steps/history.ts';
import { item, submit } from '../../../support/cluster/replicas.ts';
import {
  A,
  cancel,
  type Entry,
  putService,
  Story,
  stale,
  verdict,
} from '../../../support/cluster/story.ts';
import t from '../../../support/exact-tap.ts';

const STALE = stale(/would not let task/);
/** The note with which a handler begins `pay`, a step that must run at most once. */
const STARTED: Entry = { kind: 'note', name: 'pay', payload: '{"type":"started"}' };
const preempt = (id: string, ofEpoch = 1, node = 'n'): Command => ({
  type: 'preempt',
  taskId: taskId(id),
  nodeId: nodeId(node),
  victims: [{ taskId: A, epoch: epoch(ofEpoch) }],
  isSecondChoice: false,
});
const open = () => new Story().start('a', { preemptible: true, priority: -1 }).accepts(submit('u'));

t.test('a preemption that is out of date stops nothing', async () => {
  const cluster = open().accepts(
    submit('equal', { priority: -1 }),
    submit('late', { delay: 1000 }),
    submit('huge', { resources: { slots: 17 } }),
    submit('gone'),
    cancel('gone'),
    putService('s'),
  );
  cluster.run(cluster.addInstance('s'));

  for (const id of ['equal', 'late', 'huge', 'gone', cluster.addInstance('s')])
    cluster.refuses(preempt(id), STALE);
  cluster.refuses(preempt('u', 9), STALE);
  cluster.refuses(preempt('u', 1, 'none'), STALE);

  cluster.accepts(preempt('u')).refuses(preempt('u'), STALE);
});

t.test('no preemption interrupts a step that runs at most once', async (t) => {
  const cluster = open();
  cluster
    .append('a', STARTED)
    .append('a', { kind: 'step', name: 'other' })
    .refuses(preempt('u'), STALE);

  cluster
    .append('a', { kind: 'step', name: 'pay' })
    .accepts(preempt('u'))
    .append('a', { kind: 'begin', name: 's' });

  // The preempted attempt finishes a step, and tries to begin an at-most-once step.
  const write = (payload: string, notes = [STARTED]) => {
    const entries = [{ kind: 'step', name: 's', payload }, ...notes];
    return cluster.reportOf({
      ...item('a', 1, 'running'),
      write: { seq: cluster.index, entries, values: [] },
    } as ReportItem);
  };

  const hugePayload = '1'.repeat(MAX_HISTORY_BYTES + 1);
  cluster.refuses(write(hugePayload), verdict('tooLarge'));
  cluster.refuses(write(hugePayload, []), verdict('tooLarge'));
  cluster.refusesWithEffect(write('1'), verdict('superseded'));
  // The attempt was released. Its step was added to the four earlier entries, but not its note.
  t.match(cluster.task('a').status, {
    state: 'pending',
    attempt: 0,
    history: { length: 5, lastStep: 's' },
  });
});
