/**
 * Commands that are refused because the caller's token is limited to certain queues or to handlers.
 *
 * A `Story` is a cluster in memory with one node, `n`. `refuses` asserts the outcome of a command,
 * and that nothing has changed.
 */

import type { Command } from '../../../../src/model/command.ts';
import { nodeId } from '../../../../src/model/ids.ts';
import { queueOf } from '../../../../src/model/queue.ts';
import { submit } from '../../../support/cluster/replicas.ts';
import {
  add,
  cancel,
  job,
  N,
  PROGRAM,
  putSchedule,
  putService,
  putToken,
  retry,
  Story,
  trigger,
  withLinks,
  workflow,
} from '../../../support/cluster/story.ts';
import t from '../../../support/exact-tap.ts';

/** The command as sent by a caller who is limited to the queue `work`. */
const limited = (command: Command): Command => ({ ...command, scope: ['work'] });
const outOfScope = (subject: string) => ({ code: 'outOfScope', subject }) as const;

t.test('a limited caller changes only its own tasks', async () => {
  const cluster = new Story();
  cluster.accepts(
    submit('a', { queue: 'other' }),
    submit('b', { queue: 'work', run: { type: 'handler', name: 'other' } }),
    submit('c', { run: PROGRAM }),
    submit('own'),
  );

  cluster.refuses(limited(cancel('a')), { code: 'taskNotFound', taskId: 'a' });
  cluster.refuses(limited(cancel('b')), outOfScope('handler other'));
  cluster.refuses(
    { ...cancel('c'), handlersOnly: true },
    { code: 'permissionDenied', kind: 'task', id: 'c', usesSecret: undefined },
  );
  cluster.accepts(limited(cancel('own')));
});

t.test('a limited caller changes only its own schedules', async () => {
  const cluster = new Story();
  cluster.accepts(putSchedule({ task: job('', { run: PROGRAM, queue: 'other' }) }));

  cluster.refuses(limited(putSchedule()), outOfScope('the existing schedule s'));
  cluster.refuses(limited(trigger('a')), { code: 'scheduleNotFound', id: 's' });
  cluster.refuses(
    { ...trigger('a'), handlersOnly: true },
    { code: 'permissionDenied', kind: 'schedule', id: 's' },
  );
  cluster.accepts(putSchedule(), limited(trigger('a')));
});

t.test('a limited caller changes only its own services', async () => {
  const cluster = new Story();
  cluster.accepts(putService('other'), limited(putService('work')), limited(putService('work')));

  for (const id of ['other', 'unknown'])
    cluster.refuses(limited({ type: 'removeService', id }), { code: 'serviceNotFound', id });
  cluster.refuses(
    limited(putService('other', { queue: 'work' })),
    outOfScope('the existing service other'),
  );
  cluster.refuses(limited(putService('new')), outOfScope('queue new'));
  cluster.accepts(limited({ type: 'removeService', id: 'work' }));
});

t.test('a limited caller changes only its own volumes', async () => {
  const cluster = new Story();
  cluster.register('n', { volumes: [{ name: 'other', id: '1' }] });
  const create = (id: string) => limited({ type: 'createVolume', id, nodeId: N, isPinned: true });

  cluster.refuses(create('new'), outOfScope('volume new'));
  cluster.refuses(limited({ type: 'deleteVolume', id: 'other' }), {
    code: 'volumeNotFound',
    id: 'other',
  });
  cluster.accepts(create('work'));
});

t.test('a limited caller changes only its own queues, and not the cluster', async () => {
  const cluster = new Story();
  cluster.refuses(limited({ type: 'pause', queue: 'other' }), outOfScope('queue other'));
  cluster.refuses(limited({ type: 'pause', queue: null }), outOfScope('the whole cluster'));
  cluster.refuses(limited({ type: 'removeNode', nodeId: N }), outOfScope('the whole cluster'));
  cluster.accepts(limited({ type: 'pause', queue: 'work' }), { type: 'tick', handlersOnly: true });
});

t.test('a limited caller does not revive a workflow that it may not retry', async () => {
  const cluster = new Story();
  const members = [job(':own'), job(':other', { queue: 'other' }, ':own')];
  const spec = workflow('w', ...members);
  const uses = members.map((member) => ({ queue: queueOf(member), run: member.run }));
  const contents = { digest: '', ...spec.own.links?.workflow, uses };
  cluster.accepts(add(withLinks(spec, { workflow: contents }))).accepts(cancel('w'));

  cluster.refuses(limited(retry('w:other')), { code: 'taskNotFound' });
  cluster.refuses(limited(retry('missing')), { code: 'taskNotFound' });
  cluster.refuses(limited(retry('w:own')), { code: 'retryDenied', taskId: 'w:own' });
  cluster.accepts({ ...retry('w:own'), scope: ['work', 'other'] });
});

t.test(
  'a limited caller creates schedules, and obtains certificates only for workers',
  async () => {
    const cluster = new Story().accepts(limited(putSchedule()), putToken('join'));
    const worker = { nodeId: nodeId('new'), tokenId: 'join', key: 'k', renewsKey: null };

    cluster.refuses(
      limited({ type: 'issueCertificate', id: '1' }),
      outOfScope('the whole cluster'),
    );
    cluster.accepts(limited({ type: 'issueCertificate', id: '1', worker }));
  },
);
