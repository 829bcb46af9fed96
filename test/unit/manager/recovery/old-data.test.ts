/** Which beginnings of a log this build can replay. Each list of commands is one entry. */
import { logIndex, term } from '../../../../raft/ids.js';
import { applyBatch } from '../../../../src/cluster/commands/apply.js';
import { encodeBatch } from '../../../../src/cluster/commands/command-batch.js';
import { raiseVersion } from '../../../../src/cluster/commands/versions.js';
import { createState } from '../../../../src/cluster/state/state.js';
import { isLogTooOld, refuseOldState } from '../../../../src/manager/replica/old-data.js';
import type { Command } from '../../../../src/model/command.js';
import { revision } from '../../../../src/model/ids.js';
import { VERSIONS } from '../../../../src/model/versions.js';
import t from '../../../exact-tap.js';
import { submit } from '../../cluster/helpers.js';

const raise = (number: number): Command => raiseVersion(number, VERSIONS);

const isTooOld = (...batches: (readonly Command[])[]): Promise<boolean> =>
  isLogTooOld(
    batches.map((commands, position) => ({
      index: logIndex(position + 1),
      term: term(1),
      kind: 'command',
      data: encodeBatch({ at: 1, commands }),
    })),
  );

t.test('the first version decides, even if the log raises it later', async (t) => {
  t.notOk(await isTooOld([raise(7)]));
  t.notOk(await isTooOld([raise(8)]));
  t.ok(await isTooOld([raise(6)], [raise(7)]));
});

t.test('no request may come before the first version', async (t) => {
  t.ok(await isTooOld([submit('a'), raise(7)]));
  t.ok(await isTooOld([submit('a')], [raise(7)]));
  t.notOk(await isTooOld([raise(7), submit('a')]));
});

t.test('a recovery may come before the first version', async (t) => {
  t.notOk(await isTooOld([{ type: 'beginTimeline' }], [raise(7)]));
  t.ok(await isTooOld([{ type: 'beginTimeline' }], [raise(6)]));
});

t.test('records without a version are accepted only if they are empty', async (t) => {
  const state = createState();
  t.doesNotThrow(() => refuseOldState(state));

  applyBatch(state, { at: 1, commands: [submit('a')] }, revision(1), () => undefined);
  t.throws(() => refuseOldState(state), { code: 'dataTooOld' });
});
