import type { Command, ReportItem } from '../../../../src/model/command.js';
import { MAX_HISTORY_BYTES } from '../../../../src/model/history.js';
import { epoch, nodeId, taskId } from '../../../../src/model/ids.js';
import t from '../../../exact-tap.js';
import { item, submit } from '../helpers.js';
import { A, cancel, type Entry, putService, Story, stale, verdict } from './story.js';

const STALE = stale(/would not let task/);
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
  const c = open().accepts(
    submit('equal', { priority: -1 }),
    submit('late', { delay: 1000 }),
    submit('huge', { resources: { slots: 17 } }),
    submit('gone'),
    cancel('gone'),
    putService('s'),
  );
  c.run(c.addInstance('s'));
  for (const id of ['equal', 'late', 'huge', 'gone', c.addInstance('s')])
    c.refuses(preempt(id), STALE);
  c.refuses(preempt('u', 9), STALE);
  c.refuses(preempt('u', 1, 'none'), STALE);
  c.accepts(preempt('u')).refuses(preempt('u'), STALE);
});

t.test('no preemption interrupts a step that runs at most once', async (t) => {
  const c = open();
  c.append('a', STARTED).append('a', { kind: 'step', name: 'other' }).refuses(preempt('u'), STALE);
  c.append('a', { kind: 'step', name: 'pay' })
    .accepts(preempt('u'))
    .append('a', { kind: 'begin', name: 's' });
  const write = (payload: string) => {
    const entries = [{ kind: 'step', name: 's', payload }, STARTED];
    return c.reportOf({
      ...item('a', 1, 'running'),
      write: { seq: c.index, entries, values: [] },
    } as ReportItem);
  };
  c.refuses(write('1'.repeat(MAX_HISTORY_BYTES + 1)), verdict('tooLarge'));
  c.refusesWithEffect(write('1'), verdict('superseded'));
  t.match(c.task('a').status, {
    state: 'pending',
    attempt: 0,
    history: { length: 5, lastStep: 's' },
  });
});
