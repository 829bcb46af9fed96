/** The subjects in which faults are generated, and the tests that should notice those faults. */
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { packageRoot } from '../../support/package-root.ts';

export interface Subject {
  readonly name: string;
  /** Files and folders. */
  readonly sources: readonly string[];
  /**
   * A file of test/unit, test/integration or test/simulation belongs to the subject if one of these
   * matches.
   */
  readonly tests: readonly RegExp[];
}

export const SUBJECTS: readonly Subject[] = [
  {
    name: 'mask',
    sources: ['src/worker/executors/secret-mask.ts', 'src/worker/service-secrets.ts'],
    tests: [
      /mask|worker\/(service-secrets|resources\/(attempt-resources|resolve-run)|tasks\/log-times)\./,
      /tasks\/error-text|sdk\/steps\/values/,
    ],
  },
  {
    name: 'batches',
    sources: [
      'src/worker/executors/handler/batches',
      'src/worker/executors/handler/processes/batches.ts',
    ],
    tests: [/(sdk|worker)\/.*batch/],
  },
  {
    name: 'sagas',
    sources: [
      'src/cluster/commands/steps/children.ts',
      'src/cluster/commands/steps/abandoned-children.ts',
      'src/cluster/commands/steps/manual-retry.ts',
      'src/cluster/commands/steps/undo.ts',
      'src/worker/steps/undos.ts',
      'src/worker/steps/failed-children.ts',
    ],
    tests: [
      /saga|steps\/(undo|failed-children)/,
      /cluster\/(refusals\/)?(history|retry|bulk-retry)/,
      /commands\/(steps\/history|tasks\/retry)\.|model\/tasks\/attempts/,
      /sdk\/steps\/(in-progress|replay|stories|steps)\./,
    ],
  },
  {
    name: 'retries',
    sources: [
      'src/model/tasks/attempts.ts',
      'src/cluster/commands/tasks/next-attempt.ts',
      'src/cluster/commands/tasks/reopen.ts',
      'src/cluster/commands/tasks/retry.ts',
      'src/cluster/commands/tasks/retry-checks.ts',
      'src/cluster/commands/workflows/retry-members.ts',
      'src/cluster/commands/steps/rate-limits.ts',
      'src/manager/api/handlers/run-again/retry-by-filter.ts',
      'src/manager/api/handlers/run-again/check.ts',
      'src/worker/steps/backoffs.ts',
      'src/worker/steps/retries.ts',
      'src/manager/api/handlers/run-again/facts.ts',
      'src/manager/api/handlers/run-again/retry-refusals.ts',
    ],
    tests: [
      /(unit|integration)\/.*(retry|retries|run-again|saga|failed-children)/,
      /tasks\/(attempts|life-cycle)\.|refusals\/halts|api\/bulk/,
      /sdk\/(tasks\/batch-isolation|steps\/(backoffs|limits|steps|undo)|workflows\/failures)\./,
    ],
  },
  {
    name: 'probation',
    sources: [
      'src/model/services/probation.ts',
      'src/cluster/commands/tasks/failure-blame.ts',
      'src/cluster/commands/services/probation.ts',
      'src/cluster/queries/services/probation.ts',
      'src/manager/services/probation-view.ts',
      'src/scheduler/rollout-search.ts',
    ],
    tests: [
      /probation|failure-blame|(awaited|standby)-workers/,
      /deployments\/registration|planning\/old-version/,
    ],
  },
  {
    name: 'deployments',
    sources: [
      'src/model/deployment.ts',
      'src/cluster/commands/deployments/advance.ts',
      'src/cluster/commands/deployments/begin.ts',
      'src/cluster/commands/deployments/history.ts',
      'src/cluster/commands/deployments/manual-changes.ts',
      'src/cluster/commands/deployments/revert-services.ts',
      'src/cluster/commands/deployments/roll-back.ts',
      'src/cluster/queries/deployments/deployments.ts',
      'src/cluster/state/deployments.ts',
      'src/manager/leadership/controllers/deployments.ts',
      'src/manager/api/handlers/deployments/deployments.ts',
    ],
    tests: [/deployments/],
  },
  {
    name: 'permissions',
    sources: [
      'src/model/access/permissions.ts',
      'src/model/access/scope.ts',
      'src/cluster/commands/access/permissions.ts',
      'src/cluster/commands/tasks/retry-rights.ts',
      'src/manager/api/access',
      'src/manager/services/rights.ts',
      'src/manager/shared/roles.ts',
    ],
    tests: [
      /(api|manager|model)\/access\/|keys\/certificates|handlers\/access\/|events\/audit|revoked-tokens/,
      /permissions|rights|refusals\/retry/,
    ],
  },
  {
    name: 'services',
    sources: ['src/scheduler/services'],
    tests: [
      /(integration|scheduler)\/services\/|\/services\.|standby/,
      /integration\/(nodes|volumes|backups\/(safeguards|volumes))/,
      /deployments\/(appl|compose|differences|single-node)/,
    ],
  },
];

/** The TypeScript files at a path, which names a file or a folder. */
function listFiles(path: string): string[] {
  if (path.endsWith('.ts')) return [path];
  return readdirSync(join(packageRoot(), path), { recursive: true, encoding: 'utf8' })
    .filter((name) => name.endsWith('.ts'))
    .map((name) => `${path}/${name}`)
    .sort();
}

export const listSources = ({ sources }: Subject): string[] => sources.flatMap(listFiles);

export const listTestFiles = ({ tests }: Subject): string[] =>
  ['test/unit', 'test/integration', 'test/simulation']
    .flatMap(listFiles)
    .filter((path) => path.endsWith('.test.ts') && tests.some((pattern) => pattern.test(path)));
