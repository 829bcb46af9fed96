import type { CollectedFiles } from '../../../model/task.ts';
import { formatBytes } from '../../../model/text/bytes.ts';
import { pluralize } from '../../../model/text/counts.ts';
import type { TaskView } from '../../../protocol/schemas/tasks.ts';
import { fetchFiles } from '../../api.ts';
import { ErrorMessage, Section } from '../../components/common.tsx';
import { saveBlob } from '../../components/log/download.tsx';
import { useAction, useQuery } from '../../hooks.ts';

const CALLER_POLL_MS = 60_000;

/** The files that a task has collected, with a button that downloads them as a tar archive. */
export function Files({
  task,
  files,
}: {
  readonly task: TaskView;
  readonly files: CollectedFiles;
}) {
  const { busy, error, run } = useAction();
  const { response: caller } = useQuery('whoAmI', {}, CALLER_POLL_MS);
  const hasFailed = task.state !== 'succeeded';
  const download = async (): Promise<void> =>
    saveBlob(await fetchFiles(task.id, hasFailed), `${task.id}.tar`);

  // The role is null if the cluster needs no tokens.
  const mayRead =
    caller?.role === null || caller?.role === 'admin' || caller?.name === task.submittedBy;
  return (
    <Section title="Files">
      <p>
        {pluralize(files.count, 'file')} in an archive of {formatBytes(files.bytes)}, on node{' '}
        {task.nodeId}. {hasFailed && 'They may be incomplete, because the task has not succeeded. '}
        {caller !== null && !mayRead && 'Only the submitter and admins may download them.'}
      </p>
      {mayRead && (
        <button type="button" disabled={busy} onClick={() => run(download)}>
          {busy ? 'Downloading…' : 'Download files'}
        </button>
      )}
      <ErrorMessage error={error} />
    </Section>
  );
}
