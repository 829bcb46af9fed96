import type { ServiceSummary } from '../../../protocol/schemas/services.js';

const TONES: { readonly [state: string]: string } = {
  ready: 'good',
  healthy: 'good',
  updating: 'running',
  starting: 'running',
  degraded: 'failed',
  unhealthy: 'failed',
  failed: 'failed',
  unknown: 'warn',
  removing: 'warn',
};

/** The state of a service or an instance. */
export const Health = ({ of }: { readonly of: string }) => (
  <span class={`state ${TONES[of] ?? ''}`}>
    <i aria-hidden="true" />
    {of}
  </span>
);

/** The latest rollout in a few words. */
export function describeRollout({ rollout, version, blocked, held }: ServiceSummary): string {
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
