import { join } from 'node:path';
import { specFromRequest } from '../../../src/cluster/commands/tasks/spec.ts';
import { findTask } from '../../../src/cluster/queries/views.ts';
import type { RunningManager } from '../../../src/manager/manager.ts';
import { acceptArchive } from '../../../src/manager/tasks/archives.ts';
import type { RestoreSource } from '../../../src/model/backups/volumes.ts';
import type { Command, CommandOf } from '../../../src/model/command.ts';
import { getLatest } from '../../../src/model/deployment.ts';
import {
  epoch,
  nodeId,
  type ScheduleId,
  session,
  type TaskId,
  taskId,
} from '../../../src/model/ids.ts';
import { DEFAULT_UPDATE, type InstanceTemplate } from '../../../src/model/service.ts';
import { NO_RESULT } from '../../../src/model/task.ts';
import { EXPLICIT_LOST_ATTEMPTS } from '../../../src/model/tasks/attempts.ts';
import { HANDED_BACK, PREFETCH_FEATURE } from '../../../src/model/tasks/prefetch.ts';
import { withOptions } from '../../../src/model/tasks/spec.ts';
import { must } from '../../../src/model/util/invariant.ts';
import { RELEASE_MARK } from '../../../src/model/worker-features.ts';
import { STORE, toStoredBackup } from '../../support/backups/examples.ts';
import { handler, item, register, submit } from '../../support/cluster/replicas.ts';
import { waitUntil } from '../../support/wait.ts';
import { playFieldStory } from './field-story.ts';
import { playProbationStory } from './probation-story.ts';
import { playSdkStory } from './sdk-story.ts';
import { playVersion12Story } from './version-12-story.ts';

/** A date in 2100, so that nothing comes due during the scenario or in later tests. */
const FAR_FUTURE = 4_102_444_800_000;
const DAY = 86_400_000;

/**
 * Every kind of command, so that a directory holds tasks in each state and every other kind of
 * record.
 */
export async function playStory(
  { replica, apiAddress }: RunningManager,
  publicKey: string,
  workerDirectory: string,
): Promise<void> {
  /** Applies the commands, and throws if any of them is rejected. */
  const propose = async (...commands: Command[]): Promise<void> => {
    const outcomes = await replica.propose(commands, 1000, 'internal');
    outcomes.forEach((outcome, at) => {
      if (!('revision' in outcome) && outcome.code !== 'assigned')
        throw new Error(`${JSON.stringify(commands[at])}: ${JSON.stringify(outcome)}`);
    });
  };

  const sessionOf = (node: string) => replica.state.nodes.get(nodeId(node))?.session ?? session(0);
  const epochOf = (id: string) =>
    findTask(replica.state, taskId(id), replica.finished)?.status.epoch ?? epoch(0);
  const assign = (node: string, ...ids: string[]): Promise<void> =>
    propose({
      type: 'assign',
      pairs: ids.map((id) => ({ taskId: taskId(id), nodeId: nodeId(node) })),
    });
  const report = (
    node: string,
    id: string,
    ...rest: [Parameters<typeof item>[2], Parameters<typeof item>[3]?]
  ): Promise<void> =>
    propose({
      type: 'report',
      nodeId: nodeId(node),
      session: sessionOf(node),
      items: [item(id, epochOf(id), ...rest)],
    });

  await propose(submit('delayed-for-long', { labels: { team: 'a' }, delay: 100 * DAY }));

  const archive = acceptArchive(Buffer.from('files').toString('base64'));
  const sends = { type: 'exec', argv: ['true'], archiveSha256: archive.sha256 } as const;
  const sender = specFromRequest({ run: sends, delay: 100 * DAY }, taskId('sends-files'));
  await propose({ type: 'submit', task: { ...sender, input: archive } });

  // Nodes in each state.
  await propose(
    {
      ...register('ready', {
        labels: { zone: 'a' },
        capabilities: {
          programs: true,
          containers: true,
          handlers: ['work'],
          features: [RELEASE_MARK],
          allows: { grants: ['cap=NET_ADMIN', 'label=traefik.*'] },
        },
        devices: { gpu: ['0', '1'] },
        secrets: ['db'],
      }),
      metrics: '127.0.0.1:9100',
      limits: true,
    } as Command,
    register('draining', {}),
    register('lost', {}),
    register('removed', {}),
    register('crashed', {}),
  );
  await propose(
    { type: 'setDraining', nodeId: nodeId('draining'), draining: true, actor: 'alice' },
    { type: 'removeNode', nodeId: nodeId('removed'), actor: 'alice' },
  );

  // Pending tasks: many similar ones, a large one, and every option.
  await propose(
    ...Array.from({ length: 20 }, (_, at) =>
      submit(`alike-${at}`, { run: { type: 'handler', name: 'mail', input: { to: at } } }),
    ),
  );
  await propose(
    submit('large', { run: { type: 'handler', name: 'mail', input: 'x'.repeat(3000) } }),
    submit('program', {
      run: {
        type: 'exec',
        argv: ['sh', '-c', 'echo "\t\n"'],
        env: { PATH: '/bin' },
        cwd: '/tmp',
        stopSignal: 'SIGINT',
        stopScope: 'main',
        mergeOutput: true,
        childTimeout: 1,
      },
      runAt: FAR_FUTURE,
      startDeadline: FAR_FUTURE + 1,
      deadline: FAR_FUTURE + 2,
      priority: -3,
      labels: { team: 'ä' },
      headers: { tenant: 'a' },
      nonRetryableExitCodes: [3],
      logRetention: DAY,
    }),
    submit('container', {
      run: {
        type: 'container',
        image: 'alpine:3',
        command: ['true'],
        env: { A: 'b' },
        cwd: '/',
        entrypoint: ['env'],
        pullTimeout: 1,
        shmSizeMiB: 1,
        mounts: [{ source: '/a', target: '/b', readOnly: true }],
        user: '1:1',
        network: 'none',
        pull: 'always',
        stopSignal: 'SIGQUIT',
        extraHosts: ['node:host-gateway'],
        tmpfs: ['/run:size=1m'],
        capDrop: ['ALL'],
        capAdd: ['NET_ADMIN'],
        devicePaths: ['/dev/fuse'],
        sysctls: { 'net.core.somaxconn': '77' },
        groupAdd: ['44'],
        containerLabels: { 'traefik.enable': 'true' },
        privileged: true,
      },
      delay: 100 * DAY,
      resources: { cpuMillis: 500, memoryMiB: 64, slots: 1 },
      constraints: [{ label: 'zone', operator: 'in', values: ['a'] }],
      devices: { gpu: 1 },
      secrets: ['db'],
      timeout: DAY,
      stopTimeout: 1,
      maxAttempts: 7,
      maxLostAttempts: 2,
      backoff: { delay: DAY, maxDelay: 2 * DAY, jitter: 0.5 },
    }),
    submit('payload', { run: { ...handler, input: 'large '.repeat(400) }, delay: 100 * DAY }),
    submit('unique', {
      run: handler,
      unique: { key: 'alive', ttl: 0, maxWait: 0, onConflict: 'reject' },
    }),
    {
      ...submit('of-alice', { run: handler }),
      task: specFromRequest({ run: handler }, taskId('of-alice'), 'alice'),
    } as Command,
  );

  // Tasks that were begun, and how they ended.
  const begun = [
    'assigned',
    'running',
    'succeeded',
    'again',
    'failed',
    'cancelled',
    'stopping',
    'retried',
    'kept',
    'silent',
    'alone',
    'released',
    'postponed',
    'rejected',
    'stuck',
    'forced',
    'late',
    'forgotten',
  ];
  await propose(
    ...begun.map((id) =>
      submit(id, {
        run: handler,
        resources: { slots: 0 },
        maxAttempts: id === 'failed' || id === 'retried' ? 1 : 3,
        timeout: id === 'late' ? DAY : 0,
        backoff: { delay: 100 * DAY, maxDelay: 100 * DAY },
        ...(id === 'kept'
          ? { unique: { key: 'kept', ttl: 100 * DAY, maxWait: 0, onConflict: 'ignore' as const } }
          : {}),
      }),
    ),
  );
  await assign('ready', ...begun.filter((id) => id !== 'alone' && id !== 'silent'));
  await assign('lost', 'silent');
  await assign('crashed', 'alone');

  await report('ready', 'forgotten', 'succeeded');
  await propose({ type: 'purge', upTo: 1, byUser: true });

  const unique = { key: 'coalesced', ttl: 0, maxWait: 0, onConflict: 'coalesce' } as const;
  for (const id of ['deleted', 'replaced', 'updated'])
    await propose(submit(id, { unique, delay: 100 * DAY }));
  await propose({ type: 'deleteTask', taskId: taskId('deleted'), retryWindowMs: 100 * DAY });
  await propose({ type: 'updateTask', taskId: taskId('updated'), priority: 7 });

  await report('ready', 'running', 'running');
  await propose({
    type: 'report',
    nodeId: nodeId('ready'),
    session: sessionOf('ready'),
    items: [
      {
        taskId: taskId('running'),
        epoch: epochOf('running'),
        state: 'running',
        progress: { fraction: 0.5, message: 'half' },
      },
    ],
  });

  await report('ready', 'succeeded', 'running');
  await report('ready', 'succeeded', 'succeeded', {
    value: { deep: [1, null, 'ü'] },
    output: 'line\n',
    stdoutMasked: true,
    outputHasGap: true,
    files: { count: 1, bytes: 2048, sha256: '0'.repeat(64) },
    outputTimes: [0, FAR_FUTURE],
    exitCode: 0,
  });
  await report('ready', 'again', 'timedOut', { error: 'too slow' });
  await report('ready', 'failed', 'failed', {
    error: 'broke',
    exitCode: 1,
    signal: 'SIGKILL',
    errors: [{ name: 'Error', message: 'broke', code: 'EIO', details: '{"fields":{"disk":1}}' }],
    nonRetryable: true,
  });

  await propose(
    { type: 'cancel', taskId: taskId('stopping'), reason: 'enough', actor: 'alice' },
    { type: 'cancel', taskId: taskId('cancelled'), reason: 'enough' },
  );
  await report('ready', 'cancelled', 'cancelled', { error: 'enough' });
  await report('ready', 'retried', 'failed', { error: 'broke' });
  await propose({ type: 'retry', taskId: taskId('retried'), actor: 'alice' });
  await report('ready', 'kept', 'succeeded');
  await report('ready', 'released', 'released', { error: 'no room' });

  const attemptOf = (id: string) => ({ taskId: taskId(id), epoch: epochOf(id) });
  await propose(
    {
      type: 'report',
      nodeId: nodeId('ready'),
      session: sessionOf('ready'),
      items: [
        {
          ...attemptOf('postponed'),
          state: 'released',
          result: NO_RESULT,
          postpone: { delay: 100 * DAY, queue: false },
        },
        { ...attemptOf('rejected'), state: 'failed', result: NO_RESULT, rejected: true },
        {
          ...attemptOf('stuck'),
          state: 'running',
          progress: null,
          stuck: { ...NO_RESULT, output: 'so far' },
        },
      ],
    },
    { type: 'cancel', taskId: taskId('forced'), reason: '', force: true },
    register('leaving', {
      stopping: true,
      capabilities: {
        programs: false,
        handlers: ['mail'],
        concurrency: { mail: 1 },
        variant: 'v2',
      },
    }),
    { type: 'setDraining', nodeId: nodeId('leaving'), draining: true, deadlineMs: 300 * DAY },
  );

  // One node crashes twice during the same task, and another node is lost.
  await report('lost', 'silent', 'running');
  await report('crashed', 'alone', 'running');
  await propose(register('crashed', { incarnation: 'second' }));
  await assign('crashed', 'alone');
  await propose(register('crashed', { incarnation: 'third' }));
  await propose({
    type: 'loseNode',
    nodeId: nodeId('lost'),
    session: sessionOf('lost'),
    reason: 'silent',
  });

  await report('ready', 'late', 'running');
  await propose({ type: 'timeoutAttempt', taskId: taskId('late'), epoch: epochOf('late') });

  // A task saves a step, and is then preempted.
  await propose(
    register('preempting', {}),
    submit('victim', { preemptible: true, priority: -1 }),
    submit('urgent'),
  );
  await assign('preempting', 'victim');
  const saved = { seq: 1, entries: [{ kind: 'step', name: 'saved' }], values: [] } as const;
  await propose(
    {
      type: 'report',
      nodeId: nodeId('preempting'),
      session: sessionOf('preempting'),
      items: [{ ...attemptOf('victim'), state: 'running', progress: null, write: saved }],
    },
    {
      type: 'preempt',
      taskId: taskId('urgent'),
      nodeId: nodeId('preempting'),
      victims: [attemptOf('victim')],
      isSecondChoice: false,
    },
  );

  // Prefetched tasks that are lost with their worker, wait, have started, and were handed back.
  const prefetch = (...ids: string[]): Promise<void> =>
    propose(...ids.map((id) => submit(id, { run: handler })), {
      type: 'assign',
      pairs: ids.map((id) => ({ taskId: taskId(id), nodeId: nodeId('quick'), prefetched: true })),
    });
  const quick = {
    capacity: { slots: 1 },
    capabilities: { programs: false, handlers: ['work'], features: [PREFETCH_FEATURE] },
  };

  await propose(register('quick', quick));
  await prefetch('prefetched-lost');
  await propose(register('quick', { ...quick, incarnation: 'second' }));
  await prefetch('prefetched-started', 'prefetched-waiting', 'prefetched-returned');
  await report('quick', 'prefetched-started', 'running');
  await report('quick', 'prefetched-returned', 'released', { error: HANDED_BACK });

  // Schedules with each kind of trigger.
  const schedule = (id: string) => ({
    id: id as ScheduleId,
    overlap: 'skip' as const,
    catchUp: 'latest' as const,
    task: specFromRequest({ run: handler }, '' as TaskId),
  });
  await propose(
    {
      type: 'upsertSchedule',
      schedule: {
        ...schedule('nightly'),
        trigger: { type: 'cron', pattern: '30 2 * * *', timeZone: 'Europe/Berlin' },
      },
      dueAt: FAR_FUTURE,
    },
    {
      type: 'upsertSchedule',
      schedule: { ...schedule('often'), trigger: { type: 'every', everyMs: 1000 * DAY } },
      dueAt: replica.state.nowMs,
    },
    {
      type: 'upsertSchedule',
      schedule: { ...schedule('once'), trigger: { type: 'once', at: FAR_FUTURE } },
      dueAt: FAR_FUTURE,
    },
    {
      type: 'upsertSchedule',
      schedule: { ...schedule('removed'), trigger: { type: 'once', at: FAR_FUTURE } },
      dueAt: FAR_FUTURE,
    },
  );
  await waitUntil(
    'the leader runs the schedule that is due',
    () => replica.state.schedules.get('often' as ScheduleId)?.submitted === 1,
  );

  await propose(
    { type: 'pauseSchedule', id: 'nightly' as ScheduleId },
    { type: 'pauseSchedule', id: 'once' as ScheduleId },
    { type: 'removeSchedule', id: 'removed' as ScheduleId },
  );
  await propose(
    { type: 'resumeSchedule', id: 'once' as ScheduleId },
    { type: 'triggerSchedule', id: 'once' as ScheduleId, taskId: 'once:manual-a' as TaskId },
  );

  // It is rejected, because no run waits, but it stays in the log.
  const run = { dueAt: 1, taskId: 'once:stale' as TaskId };
  await replica.propose(
    [{ type: 'catchUpSchedule', id: 'once' as ScheduleId, run }],
    0,
    'internal',
  );

  // Services. The leader's controller acts too, so each step waits for it, and all end at rest.
  const { services } = replica.state;
  const upsert = (
    id: string,
    replicas: number | null,
    program: string,
  ): CommandOf<'upsertService'> => {
    const run = { type: 'exec', argv: [program], env: { A: 'b' } } as const;
    const template: InstanceTemplate = {
      task: {
        id: '' as TaskId,
        run: specFromRequest({ run }, '' as TaskId).run,
        stopTimeout: 1000,
      },
      ports: [{ name: 'http', containerPort: null }],
      healthCheck: {
        type: 'http',
        port: 'http',
        path: '/healthz',
        interval: 5000,
        timeout: 1000,
        failureThreshold: 3,
      },
      shutdownDelay: 2000,
    };
    const settings = {
      id,
      queue: 'default',
      replicas,
      spreadBy: null,
      update: { ...DEFAULT_UPDATE, minHealthyTime: 0, healthyDeadline: 100 * DAY, maxFailures: 0 },
      route: { rule: `Host(\`${id}.example\`)`, entryPoints: ['web'] },
    };
    return { type: 'upsertService', settings, template, tokenId: 'boss' };
  };

  const nextInstance = async (service: string): Promise<TaskId> => {
    const find = () =>
      [...services.instancesOf(service).keys()].find(
        (id) => replica.state.tasks.get(id)?.status.state === 'pending',
      );
    await waitUntil(`${service} has a new instance`, () => find() !== undefined);
    return find() as TaskId;
  };
  const untilRollout = (service: string, state: string) =>
    waitUntil(`${service} is ${state}`, () => services.byId.get(service)?.rollout.state === state);
  const reportHealthy = async (id: TaskId): Promise<void> => {
    const instance = {
      health: 'healthy',
      message: null,
      host: '10.0.0.1',
      ports: { http: 20_000 },
    } as const;
    await propose({
      type: 'report',
      nodeId: nodeId('serving'),
      session: sessionOf('serving'),
      items: [{ ...attemptOf(id), state: 'running', progress: null, instance }],
    });
  };

  await propose(
    register('serving', {
      capabilities: { programs: true, handlers: [], features: [RELEASE_MARK] },
    }),
    upsert('api', 1, 'good'),
    {
      type: 'applyManifest',
      application: '',
      parts: [upsert('idle', 0, 'good')],
      adopts: [],
      replace: false,
    },
    upsert('gone', 0, 'good'),
  );

  const healthy = await nextInstance('api');
  await assign('serving', healthy);
  await reportHealthy(healthy);
  await untilRollout('api', 'complete');

  // An update fails, and is rolled back.
  await propose(upsert('api', 1, 'bad'));
  const broken = await nextInstance('api');
  await assign('serving', broken);
  await report('serving', broken, 'failed', {
    error: 'broke',
    exitCode: 1,
    output: 'last words\n',
  });
  await untilRollout('api', 'rolledBack');

  await propose({ type: 'scaleService', id: 'api', replicas: 2 });
  await nextInstance('api');
  await propose({ type: 'restartService', id: 'idle', requestId: 'first' });
  await propose({ type: 'rollbackService', id: 'idle', version: 1, requestId: 'second' });
  await propose({ type: 'removeService', id: 'gone' });
  await waitUntil('the service is removed', () => !services.byId.has('gone'));

  // An application is deployed twice, and is then rolled back.
  const application = 'blog';
  for (const program of ['good', 'better']) {
    const part = upsert('blog.idle', 0, program);
    const parts = [{ ...part, settings: { ...part.settings, application } }];
    await propose({ type: 'applyManifest', application, parts, adopts: [], replace: false });
  }
  const { byApplication } = replica.state.deployments;
  const latest = getLatest(must(byApplication.get(application), 'blog is deployed')).revision;
  await propose({ type: 'rollbackApplication', application, to: 1, latest, requestId: 'third' });
  await waitUntil('the rollback has succeeded', () => replica.state.deployments.open.size === 0);

  await playProbationStory({
    replica,
    propose,
    assign,
    report,
    upsert,
    nextInstance,
    reportHealthy,
    untilRollout,
  });

  // One group stays paused, although it has no tasks.
  await propose(
    { type: 'pauseGroup', queue: 'tenants', group: 'acme' },
    { type: 'pauseGroup', queue: 'tenants', group: 'globex' },
    { type: 'resumeGroup', queue: 'tenants', group: 'globex' },
  );

  // The SDK comes before the tokens, because the API requires a token as soon as any exists.
  await playSdkStory(apiAddress, workerDirectory);
  await waitUntil(
    'the node of the application has left',
    () => replica.state.nodes.get(nodeId('application'))?.state !== 'ready',
  );
  const stage = { replica, propose, assign, report };
  await playVersion12Story(stage, apiAddress, join(workerDirectory, 'sent'));

  // Tokens, logins and certificates.
  const token = (id: string, role: 'admin' | 'submit' | 'worker') => ({
    id,
    role,
    name: `${id} name`.replace(' ', '-'),
    hash: 'h',
    createdAt: 1,
    expiresAt: null,
  });
  const authority = (name: string, crossSigned: string | null) => ({
    certificate: `certificate ${name}`,
    crossSigned,
    key: `key ${name}`,
  });

  await propose(
    { type: 'putToken', token: token('boss', 'admin') },
    { type: 'putToken', token: { ...token('team', 'worker'), queues: ['team-*'] } },
    { type: 'putToken', token: { ...token('web', 'submit'), controlsQueues: true } },
    { type: 'putToken', token: token('machines', 'worker') },
    { type: 'removeToken', id: 'machines' },
    { type: 'login', tokenId: 'boss', login: { hash: 'kept', expiresAt: FAR_FUTURE } },
    { type: 'login', tokenId: 'boss', login: { hash: 'ended', expiresAt: FAR_FUTURE } },
    { type: 'logout', tokenId: 'boss', hash: 'ended' },
    {
      type: 'issueCertificate',
      id: 'worker/owned/1',
      worker: { nodeId: nodeId('owned'), tokenId: 'boss', key: 'k', renewsKey: null },
    },
  );

  // That worker moves its node to another token.
  const rotated = { tokenId: 'team', key: 'k2', renewsKey: null, previousKey: 'k' };
  await propose({
    type: 'issueCertificate',
    id: 'worker/owned/2',
    worker: { nodeId: nodeId('owned'), ...rotated },
  });

  // An agent takes the name of its node from the living worker of another token.
  await propose(
    { type: 'putToken', token: { ...token('agent', 'worker'), manager: 'm1' } },
    { ...register('m1', {}), credential: { tokenId: 'boss', key: null } } as Command,
    {
      ...register('m1', { incarnation: 'agent' }),
      credential: { tokenId: 'agent', key: null, isAgent: true },
    } as Command,
  );

  await propose({ type: 'addCa', ca: authority('1', null), after: null }, { type: 'pruneCa' });
  await propose(
    { type: 'addCa', ca: authority('2', 'crossed'), after: 'certificate 1' },
    { type: 'setRecoveryKey', publicKey },
  );

  // The store is removed again, because a manager that opens this data would upload backups to it.
  await propose({ type: 'setBackupStore', settings: STORE, publicKey });
  await propose({ type: 'deleteBackup', id: 'old' });
  await propose({ type: 'setBackupStore', settings: null, publicKey: null });

  // Queues with limits, pauses, and a group that a failure has halted.
  await propose(
    {
      type: 'upsertQueue',
      name: 'limited',
      merge: false,
      settings: {
        concurrency: 2,
        rateLimit: { max: 5, per: 86_400_000, burst: 2 },
        perGroup: { rateLimit: { max: 1, per: 86_400_000, burst: 1 } },
        ordered: true,
        haltOnFailure: true,
        defaults: { maxAttempts: 8, timeout: 30 },
      },
    },
    {
      type: 'submit',
      task: specFromRequest(
        { run: handler, queue: 'limited', group: 'g', timeout: 0 },
        taskId('grouped'),
      ),
    },
    register('limited', {}),
    { type: 'assign', pairs: [{ taskId: taskId('grouped'), nodeId: nodeId('limited') }] },
    { type: 'resetQueue', name: 'other' },
    { type: 'pause', queue: 'mail', actor: 'alice' },
    { type: 'pause', queue: 'other' },
    { type: 'resume', queue: 'other' },
  );

  await propose(
    {
      type: 'submit',
      task: specFromRequest(
        { run: handler, queue: 'limited', group: 'halted', maxAttempts: 1 },
        taskId('halts'),
      ),
    },
    { type: 'assign', pairs: [{ taskId: taskId('halts'), nodeId: nodeId('limited') }] },
  );
  await report('limited', 'halts', 'failed', { error: 'it failed' });

  // A file takes over one setting that an update has set, and keeps the other.
  const updated = { type: 'upsertQueue', name: 'updated' } as const;
  await propose(
    { ...updated, merge: true, settings: { concurrency: 2, weight: 3 } },
    { ...updated, merge: false, keepsUpdates: true, settings: { weight: 3 } },
  );

  await propose({
    type: 'upsertQueue',
    name: 'sharer',
    merge: false,
    settings: { limitedBy: 'limited' },
  });

  // The counters of a quota, a task with explicit lost attempts, and the recovery of a node.
  const quota = { rateLimit: { max: 1_000_000, per: 86_400_000, burst: null } };
  await propose({
    type: 'upsertQueue',
    name: 'quota',
    merge: false,
    settings: { ...quota, perGroup: quota },
  });
  for (const outcome of ['failed', 'succeeded'] as const) {
    const id = taskId(`quota-${outcome}`);
    const task = specFromRequest(
      { run: handler, queue: 'quota', group: 'g', maxAttempts: 1, maxLostAttempts: 3 },
      id,
    );
    await propose({
      type: 'submit',
      task: withOptions(task, { explicitMask: EXPLICIT_LOST_ATTEMPTS }),
    });
    await assign('limited', id);
    await report('limited', id, outcome);
  }

  // Commands about the cluster as a whole.
  await propose(
    { type: 'note', action: 'removeManager', kind: 'manager', id: 'm9', actor: 'alice' },
    { type: 'updateSettings', settings: { name: 'Shop', maxStateBytes: 2 ** 29 }, actor: 'alice' },
    { type: 'updateSettings', settings: { hasProxy: true } },
    { type: 'setClock', downtimeMs: 5, aheadMs: 7 },
    { type: 'planVersion', next: null },
    { type: 'beginTimeline' },
    { type: 'expireOldLeases' },
    { type: 'tick' },
  );

  // It is rejected, because no lease was revoked, but it stays in the log.
  await replica.propose([{ type: 'expireLease', ...attemptOf('running') }], 0, 'internal');

  // Volumes with a backup, with a backup that has failed, after a restore, and during a restore.
  const volumes = ['saved', 'failing', 'restored', 'loading', 'shrunk'].map((name) => ({
    name,
    id: '1',
  }));
  const copy = { name: 'saved', id: '0', path: '/volumes/saved@0', bytes: 4096, setAsideAt: 1 };
  const capabilities = { programs: true, handlers: [], features: [RELEASE_MARK] };
  await propose(register('keeper', { capabilities, volumes, setAsideCopies: [copy] }));

  const commands = { service: 'idle', dump: ['dump'], restore: ['load'], ready: ['ready'] };
  const policy = { everyMs: DAY, keep: { last: 2 }, isLive: false, commands };
  await propose({
    type: 'applyManifest',
    application: '',
    parts: [],
    adopts: [],
    replace: false,
    backups: [
      { name: 'saved', policy },
      { name: 'failing', policy: { ...policy, isLive: true, commands: null } },
      { name: 'restored', policy: false },
      { name: 'loading', policy },
    ],
  });

  /** Starts the task that a command creates for a volume. */
  const begin = async (command: Command & { readonly id: string }) => {
    await propose(command);
    const task = replica.state.volumes.backups.get(command.id)?.taskId ?? '';
    await assign('keeper', task);
    await report('keeper', task, 'running');
    return { task, attempt: { id: command.id, epoch: epochOf(task) } };
  };
  const beginRestore = (name: string, source: RestoreSource | null) =>
    begin({
      type: 'restoreVolume',
      id: name,
      nodeId: nodeId('keeper'),
      parts: [{ name, replacedId: '1', source, allowsUnisolated: true }],
    });

  const good = await begin({ type: 'backUpVolume', id: 'saved' });
  const last = { id: 'b', createdAt: 1, bytes: 1, volumeId: '1', store: STORE.to };
  await propose({ type: 'recordVolumeBackup', ...good.attempt, last });
  await report('keeper', good.task, 'succeeded');

  const bad = await begin({ type: 'backUpVolume', id: 'failing' });
  await report('keeper', bad.task, 'failed', { error: 'no dump', nonRetryable: true });

  const done = await beginRestore('restored', null);
  for (const phase of ['loading', 'done'] as const)
    await propose({ type: 'advanceRestore', ...done.attempt, phase });
  await report('keeper', done.task, 'succeeded');

  const source = { backup: toStoredBackup('b'), content: 'dump.gz', sealedKey: 'sealed' } as const;
  const open = await beginRestore('loading', source);
  await propose({ type: 'advanceRestore', ...open.attempt, phase: 'loading' });

  await playFieldStory(stage);
}
