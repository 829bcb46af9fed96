/** The manager's explanation of why a task waits. */
import type { Explanation } from '../../protocol/schemas/explanation.ts';
import { omitState } from '../conditions.ts';
import { useQuery } from '../hooks.ts';
import { toLocalTimes } from '../text.ts';
import { Advice } from './common.tsx';

const POLL_MS = 3000;

export function TaskExplanation({ id }: { readonly id: string }) {
  const { response } = useQuery('explainTask', { params: { id } }, POLL_MS);
  return response && <Explained {...response} />;
}

export const Explained = ({ summary, unblock }: Explanation) => (
  <>
    <p>{toLocalTimes(omitState(summary))}</p>
    {unblock.map((advice) => (
      <p key={advice} class="quiet">
        <Advice text={toLocalTimes(advice)} />
      </p>
    ))}
  </>
);
