/**
 * The part of the story with the optional fields of commands and
 * records. Streams and aborted steps need a real worker, so they are in sdk-story.ts.
 */
import { specFromRequest } from '../../../src/cluster/commands/tasks/spec.ts';
import type { Replica } from '../../../src/manager/replica/replica.ts';
import { createAlert } from '../../../src/model/alert.ts';
import { ALERT_KINDS, type AlertCode } from '../../../src/model/alert-kinds.ts';
import type { Problem } from '../../../src/model/channel.ts';
import type { Command } from '../../../src/model/command.ts';
import { nodeId, taskId } from '../../../src/model/ids.ts';
import { must } from '../../../src/model/util/invariant.ts';
import { STORE, toStoredBackup } from '../../support/backups/examples.ts';
import { handler } from '../../support/cluster/replicas.ts';
import { waitUntil } from '../../support/wait.ts';

const DAY = 86_400_000;

/** The manager, and the functions with which story.ts plays its workers. */
export interface Stage {
  readonly replica: Replica;
  propose(...commands: Command[]): Promise<void>;
  assign(node: string, id: string): Promise<void>;
  report(node: string, id: string, state: 'running' | 'succeeded' | 'failed'): Promise<void>;
}

/** Needs the service `migrated`, and the node `keeper` with its volume `shrunk`. */
export async function playFieldStory(stage: Stage): Promise<void> {
  await addCallers(stage);
  await addMigrations(stage);
  await addBackupSafeguards(stage);
  await addOpenProblem(stage);
}

/** One task has only its creator. Another task was joined, and outlives its creator's cancel. */
async function addCallers({ replica, propose }: Stage): Promise<void> {
  const submitAs = (callerId: string, id: string): Command => ({
    type: 'submit',
    task: specFromRequest({ run: handler }, taskId(id)),
    callerId,
  });
  await propose(submitAs('first', 'awaited'), submitAs('first', 'joined'));

  // The cancel is rejected, but it stays in the log.
  const giveUp = {
    type: 'cancel',
    taskId: taskId('joined'),
    reason: '',
    unlessJoined: true,
  } as const;
  await replica.propose([submitAs('second', 'joined'), giveUp], 0, 'internal');
}

async function addMigrations({ replica, propose, assign, report }: Stage): Promise<void> {
  const getService = () => must(replica.state.services.byId.get('migrated'), 'the service exists');
  const getTaskId = () => getService().beforeRolloutTaskId ?? taskId('none');
  const migrate = async (): Promise<void> => {
    await waitUntil('a migration is due', () => replica.state.tasks.get(getTaskId()) !== undefined);
    await assign('keeper', getTaskId());
    await report('keeper', getTaskId(), 'succeeded');
  };

  await migrate();
  await propose({ type: 'restartService', id: 'migrated', requestId: 'again', migrate: true });
  await migrate();
}

/** A backup has shrunk, its dump command has changed since, and a test of its restore waits. */
async function addBackupSafeguards({ replica, propose, assign, report }: Stage): Promise<void> {
  const name = 'shrunk';
  const declare = (dump: string, more: { mayShrink?: true } = {}): Promise<void> => {
    const commands = { service: 'idle', dump: [dump], restore: { file: 'dump.rdb' }, ready: null };
    const policy = { everyMs: DAY, keep: {}, isLive: false, commands, idleTimeoutMs: DAY, ...more };
    const backups = [{ name, policy }];
    return propose({
      type: 'applyManifest',
      application: '',
      parts: [],
      adopts: [],
      replace: false,
      backups,
    });
  };

  await declare('first');
  await propose({ type: 'backUpVolume', id: name });
  const id = must(replica.state.volumes.backups.get(name)?.taskId, 'the backup has a task');
  await assign('keeper', id);
  await report('keeper', id, 'running');

  const { epoch } = must(replica.state.tasks.get(id), 'the backup runs').status;
  const collapse = { backupId: 'a', bytes: 5000, plainBytes: 9000, expiresAt: 2 };
  const last = { id: 'b', createdAt: 1, bytes: 1, volumeId: '1', store: STORE.to, collapse };
  await propose({ type: 'recordVolumeBackup', id: name, epoch, last });
  await report('keeper', id, 'succeeded');
  await declare('second', { mayShrink: true });

  const source = { backup: toStoredBackup('b'), content: 'dump.gz', sealedKey: 'sealed' } as const;
  await propose({
    type: 'restoreVolume',
    id: name,
    nodeId: nodeId('keeper'),
    parts: [{ name, replacedId: '1', source, check: 'dumpChanged' }],
    test: { memoryMiB: 64 },
  });
}

/** A channel has announced a stalled queue in its second incident. */
async function addOpenProblem({ replica, propose }: Stage): Promise<void> {
  // Without other alerts, the leader has no reason to replace the channel's problems by its own.
  const exclude = (Object.keys(ALERT_KINDS) as AlertCode[]).filter(
    (code) => code !== 'queueStalled',
  );
  await propose({
    type: 'putChannel',
    settings: { name: 'pager', format: 'alertmanager', include: [], exclude },
    target: { url: 'http://127.0.0.1:1', authorization: null },
  });

  const { nowMs, notifications } = replica.state;
  const alert = createAlert('queueStalled', 'mail', 'Queue mail is stalled.');
  const problem: Problem = {
    key: 'queue mail',
    alert: { ...alert, facts: { isDown: true, blockingQueues: ['mail'] } },
    since: nowMs,
    appearedAt: [nowMs],
    earlierMs: 0,
    badSince: nowMs,
    warnSince: null,
    quietSince: null,
    phase: 'open',
    announced: { code: 'queueStalled', level: 'bad', at: nowMs },
    down: { since: nowMs, endedAt: null, isAnnounced: true },
    incident: 2,
  };
  const { revision } = must(notifications.channels.get('pager'), 'the channel exists');
  await propose({
    type: 'recordChannel',
    id: 'pager',
    revision,
    problems: [problem],
    lastDelivery: null,
  });
}
