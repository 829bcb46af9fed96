import { getNodeLimit } from '../../../../src/cluster/state/usage.js';
import { MAX_RETAINED_ATTEMPTS } from '../../../../src/model/attempts.js';
import type { Command } from '../../../../src/model/command.js';
import { nodeId, session } from '../../../../src/model/ids.js';
import { FIRST_VERSION } from '../../../../src/model/versions.js';
import t from '../../../exact-tap.js';
import { item, register, submit } from '../helpers.js';
import { N, putToken, Story, stale, verdict } from './story.js';

const SUPERSEDED = { code: 'sessionSuperseded', nodeId: 'n' } as const;

t.test('commands for a removed node are refused', async () => {
  const c = new Story();
  const commands: Command[] = [
    c.reportOf(item('a', 1, 'running')),
    { type: 'setDraining', nodeId: N, draining: true },
    c.lossOf(),
    { type: 'removeNode', nodeId: N },
  ];
  c.accepts(...commands);
  for (const command of commands) c.refuses(command, { code: 'nodeNotFound', nodeId: 'n' });
  const worker = { nodeId: N, tokenId: 'a', key: 'k', renewsKey: null };
  c.accepts(putToken('a'), { type: 'issueCertificate', id: 'worker/n/1', worker });
  c.refuses({ type: 'removeNode', nodeId: N, session: session(1) }, { code: 'nodeNotFound' });
  c.accepts({ type: 'removeNode', nodeId: N });
});

t.test('a worker that reconnects does not take its node from a newer one', async () => {
  const c = new Story();
  const reconnect = (id: string) => ({ ...register(id, {}), session: session(1) }) as Command;
  c.accepts(reconnect('n'), reconnect('unknown'), register('n', { incarnation: 'second' }));
  c.refuses(reconnect('n'), SUPERSEDED);
});

t.test('the memory of nodes is limited', async () => {
  const c = new Story();
  c.fill().refuses(register('m', { labels: { large: 'x'.repeat(getNodeLimit(c.state)) } }), {
    code: 'stateFull',
    of: 'nodes',
  });
});

t.test('a node is lost, and then removed, only under its current session', async () => {
  const c = new Story();
  const old = c.lossOf();
  const current = c.register('n').session;
  c.refuses(old, stale(/registered again/));
  c.refuses({ type: 'removeNode', nodeId: N, session: current }, stale(/is not lost/));
  c.accepts(c.lossOf());
  c.refuses(c.lossOf(), stale(/lost already/));
  c.refuses({ type: 'removeNode', nodeId: N, session: old.session }, stale(/is not lost/));
  c.accepts({ type: 'removeNode', nodeId: N, session: current });
});

t.test('reports count neither under an old session nor from a lost node', async () => {
  const c = new Story();
  const success = item('a', 1, 'succeeded');
  const old = c.start('a').reportOf(success);
  c.register('n', { held: [['a', 1]] });
  c.refuses(old, SUPERSEDED);
  c.accepts(c.lossOf()).refuses(c.reportOf(success), SUPERSEDED);
});

t.test('a report counts only for the current attempt of its node', async (t) => {
  const c = new Story();
  const success = (ofEpoch: number, node = N) => c.reportOf(item('a', ofEpoch, 'succeeded'), node);
  c.refuses(success(1), verdict('unknown'));
  c.accepts(submit('a'), register('m', {})).refuses(success(1), verdict('unknown'));
  c.run('a').refuses(success(1, nodeId('m')), verdict('unknown'));
  c.refuses(success(2), verdict('unknown'));
  c.report('a', 'released');
  t.equal(c.reportAs('n', 1, 'a', 1, 'released'), 'accepted', 'a repeat');
  c.run('a').refuses(success(1), verdict('superseded'));
  for (let count = 0; count < MAX_RETAINED_ATTEMPTS; count++) {
    c.report('a', 'released');
    c.run('a');
  }
  c.refuses(success(1), verdict('superseded'));
  c.refuses(success(99), verdict('unknown'));
});

t.test('only a newer session than that of a lost node may be from before a restore', async () => {
  const [c, old] = [new Story(), new Story()];
  const reconnect = (ahead: number) =>
    ({ ...register('n', { incarnation: 'other' }), session: c.node(N).session + ahead }) as Command;
  c.refuses(reconnect(1), SUPERSEDED);
  c.accepts(c.lossOf()).refuses(reconnect(0), SUPERSEDED);
  for (const { state } of [old.leader, old.follower, old.restarted]) state.version = FIRST_VERSION;
  old.accepts(old.lossOf()).refuses(reconnect(1), SUPERSEDED);
  c.accepts(reconnect(1));
});
