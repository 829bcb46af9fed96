import type { SerializedError, StackFrame } from '../../model/task.ts';
import {
  formatFrame,
  listErrors,
  mentions,
  type RelatedError,
} from '../../model/tasks/error-text.ts';
import { pluralize } from '../../model/text/counts.ts';

const RELATIONS = { thrown: '', cause: 'Caused by', member: 'Including' } as const;

/**
 * An error with its causes, and their stacks in a folded block. `error` and `errors` are those of a
 * result, or `reason` and `errors` of an attempt. For a sentence or a row of a list, use
 * `summarizeError` of model/tasks/error-text.ts instead.
 */
export function ErrorView({
  error,
  errors = [],
  code = errors[0]?.code ?? null,
}: {
  readonly error: string;
  readonly errors?: readonly SerializedError[] | undefined;
  readonly code?: string | number | null;
}) {
  const [thrown, ...related] = listErrors({ error, errors });
  const stacks = [thrown, ...related].filter(({ frames }) => frames.length > 0);

  return (
    <div class="error-view">
      <p class="message">
        {thrown.title}
        {code !== null && !mentions(thrown.title, code) && <code>{code}</code>}
      </p>
      {related.map((relatedError, index) => (
        <p key={index} class="related">
          <span class="quiet">{RELATIONS[relatedError.relation]}</span> {relatedError.title}
        </p>
      ))}
      {stacks.length > 0 && (
        <details>
          <summary>Stack trace</summary>
          <div class="stack">
            {stacks.map((stack, index) => (
              <Stack key={index} error={stack} hasTitle={related.length > 0} />
            ))}
          </div>
        </details>
      )}
    </div>
  );
}

/** Shows the frames in the user's own code. The whole stack follows in a collapsed block. */
function Stack({ error, hasTitle }: { readonly error: RelatedError; readonly hasTitle: boolean }) {
  const { relation, title, frames } = error;
  const own = frames.filter(({ isUser }) => isUser);
  return (
    <div>
      {hasTitle && (
        <p class="stack-title">
          {RELATIONS[relation]} {title.split('\n', 1)[0]}
        </p>
      )}
      <Frames frames={own.length > 0 ? own : frames} />
      {own.length > 0 && own.length < frames.length && (
        <details>
          <summary>With {pluralize(frames.length - own.length, 'library frame')}</summary>
          <Frames frames={frames} />
        </details>
      )}
    </div>
  );
}

const Frames = ({ frames }: { readonly frames: readonly StackFrame[] }) => (
  <ol>
    {frames.map((frame, index) => (
      <li key={index} class={frame.isUser ? undefined : 'quiet'}>
        <code>at {formatFrame({ ...frame, file: frame.file.replace('file://', '') })}</code>
      </li>
    ))}
  </ol>
);
