/**
 * Records contain names that the code looks up in tables or switches. If a release writes a new name
 * before its cluster version has taken effect, the previous release will fail after a rollback. These
 * tests fail when a name is added, to remind you that the name needs a gate.
 */

import { ROLES } from '../../../src/model/access/credentials.ts';
import { VOLUME_CONTENTS } from '../../../src/model/backups/volumes.ts';
import { CHANNEL_FORMATS } from '../../../src/model/channel.ts';
import { RUN_OUTCOMES } from '../../../src/model/schedule.ts';
import { HEALTH_STATES, ROLLOUT_STATES } from '../../../src/model/service.ts';
import { APPENDED_KINDS } from '../../../src/model/steps/history.ts';
import { ATTEMPT_OUTCOMES, CONDITIONS, TASK_STATES } from '../../../src/model/task.ts';
import { TASK_KINDS } from '../../../src/model/tasks/kind.ts';
import { ENCODINGS } from '../../../src/model/tasks/payload.ts';
import type { Rule } from '../../../src/model/versions.ts';
import t from '../../support/exact-tap.ts';

interface StoredNames {
  readonly list: readonly string[];
  /** The names that release 0.12.0 knows. Never add a name to this text. */
  readonly version9: string;
  /** Each later name, with the rule that keeps the name out of the log during an upgrade. */
  readonly later?: Readonly<Record<string, Rule>>;
}

const STORED_NAMES: readonly StoredNames[] = [
  { list: ROLES, version9: 'metrics read submit execute operate admin worker manager' },
  {
    list: APPENDED_KINDS,
    version9: 'begin step failure backoff sleep wait children undoable undone note',
    later: { irreversible: 'irreversibleSteps', irreversibleDone: 'irreversibleSteps' },
  },
  { list: TASK_KINDS, version9: 'job workflow instance rollout backup' },
  {
    list: CONDITIONS,
    version9: 'succeeded succeededOrSkipped failed ranAndFailed finished always',
  },
  { list: TASK_STATES, version9: 'pending assigned running succeeded failed cancelled' },
  {
    list: ATTEMPT_OUTCOMES,
    version9:
      'succeeded failed timedOut cancelled released postponed suspended skipped rejected lost',
  },
  {
    list: RUN_OUTCOMES,
    version9: 'succeeded failed cancelled overlap paused missed expired rejected changed',
  },
  { list: HEALTH_STATES, version9: 'waiting starting healthy unhealthy restarting stopping' },
  { list: ROLLOUT_STATES, version9: 'progressing complete rollingBack rolledBack failed' },
  { list: ENCODINGS, version9: 'identity br', later: { zstd: 'zstdPayloads' } },
  { list: VOLUME_CONTENTS, version9: 'tar.gz dump.gz' },
  { list: CHANNEL_FORMATS, version9: 'slack discord ntfy alertmanager heartbeat' },
];

t.test('each stored name is known to 0.12.0, or has a rule', async (t) => {
  for (const { list, version9, later = {} } of STORED_NAMES)
    t.same(
      list.filter((name) => !(name in later)),
      version9.split(' '),
    );
});
