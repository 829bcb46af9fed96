import type { ServiceSummary } from '../../../protocol/schemas/services.js';

/** The latest rollout in a few words. */
export function describeRollout({ rollout, version, blocked, held }: ServiceSummary): string {
  // `blocked` says why the rollout makes no progress. That is expected while the version is `held`,
  // for example until its dependencies are ready.
  const obstructed = held ? 'Waiting to roll out' : 'Stuck rolling out';
  const failed = `Version ${rollout.failure?.version ?? version} failed`;
  return {
    progressing: `${blocked === null ? 'Rolling out' : obstructed} version ${version}`,
    complete: `Version ${version} is rolled out`,
    rollingBack: `${failed}, rolling back to version ${version}`,
    rolledBack: `${failed} and was rolled back`,
    failed: `${failed}, and cannot be rolled back`,
  }[rollout.state];
}
