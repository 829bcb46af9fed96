import type { Command } from '../../../../src/model/command.js';
import t from '../../../exact-tap.js';
import { submit } from '../helpers.js';
import { cancel, job, N, PROGRAM, putSchedule, putService, Story, trigger } from './story.js';

const limited = (command: Command): Command => ({ ...command, scope: ['work'] });
const outOfScope = (subject: string) => ({ code: 'outOfScope', subject }) as const;

t.test('a limited caller changes only its own tasks', async () => {
  const c = new Story();
  c.accepts(
    submit('a', { queue: 'other' }),
    submit('b', { queue: 'work', run: { type: 'handler', name: 'other' } }),
    submit('c', { run: PROGRAM }),
    submit('own'),
  );
  c.refuses(limited(cancel('a')), { code: 'taskNotFound', taskId: 'a' });
  c.refuses(limited(cancel('b')), outOfScope('handler other'));
  c.refuses(
    { ...cancel('c'), handlersOnly: true },
    { code: 'permissionDenied', kind: 'task', id: 'c' },
  );
  c.accepts(limited(cancel('own')));
});

t.test('a limited caller changes only its own schedules', async () => {
  const c = new Story();
  c.accepts(putSchedule({ task: job('', { run: PROGRAM, queue: 'other' }) }));
  c.refuses(limited(putSchedule()), outOfScope('the existing schedule s'));
  c.refuses(limited(trigger('a')), { code: 'scheduleNotFound', id: 's' });
  c.refuses(
    { ...trigger('a'), handlersOnly: true },
    { code: 'permissionDenied', kind: 'schedule', id: 's' },
  );
  c.accepts(putSchedule(), limited(trigger('a')));
});

t.test('a limited caller changes only its own services', async () => {
  const c = new Story();
  c.accepts(putService('other'), limited(putService('work')), limited(putService('work')));
  for (const id of ['other', 'unknown'])
    c.refuses(limited({ type: 'removeService', id }), { code: 'serviceNotFound', id });
  c.refuses(
    limited(putService('other', { queue: 'work' })),
    outOfScope('the existing service other'),
  );
  c.refuses(limited(putService('new')), outOfScope('queue new'));
  c.accepts(limited({ type: 'removeService', id: 'work' }));
});

t.test('a limited caller changes only its own volumes', async () => {
  const c = new Story();
  c.register('n', { volumes: [{ name: 'other', id: '1' }] });
  const create = (id: string) => limited({ type: 'createVolume', id, nodeId: N, isPinned: true });
  c.refuses(create('new'), outOfScope('volume new'));
  c.refuses(limited({ type: 'deleteVolume', id: 'other' }), {
    code: 'volumeNotFound',
    id: 'other',
  });
  c.accepts(create('work'));
});

t.test('a limited caller changes only its own queues, and not the cluster', async () => {
  const c = new Story();
  c.refuses(limited({ type: 'pause', queue: 'other' }), outOfScope('queue other'));
  c.refuses(limited({ type: 'pause', queue: null }), outOfScope('the whole cluster'));
  c.refuses(limited({ type: 'removeNode', nodeId: N }), outOfScope('the whole cluster'));
  c.accepts(limited({ type: 'pause', queue: 'work' }), { type: 'tick', handlersOnly: true });
});
