import { createContext } from 'preact';
import { useContext } from 'preact/hooks';
import { getCondition } from '../../model/tasks/condition.ts';
import type { Overview } from '../../protocol/schemas/overview.ts';
import type { TaskView } from '../../protocol/schemas/tasks.ts';
import { State } from './common.tsx';

/** The nodes of the latest overview. */
export const KnownNodes = createContext<Pick<Overview['nodes'], 'ids' | 'states'>>({
  ids: [],
  states: '',
});

/** Nobody knows what still runs on a lost node, whatever its worker has last reported. */
export const StateOnLostNode = () => <State of="lost">unknown: the node is lost</State>;

export function TaskState({ task }: { readonly task: TaskView }) {
  const { ids, states } = useContext(KnownNodes);
  const isOnNode = task.state === 'assigned' || task.state === 'running';
  const isOnLostNode = isOnNode && states[ids.indexOf(task.nodeId ?? '')] === 'l';
  return isOnLostNode ? <StateOnLostNode /> : <State of={getCondition(task)} />;
}
