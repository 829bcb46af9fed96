import {
  type ParsedError,
  parseErrorText,
  type StackFrame,
  withStatus,
} from '../../model/error-text.js';
import { pluralize } from '../text.js';

const RELATIONS = { thrown: '', cause: 'Caused by', member: 'Including' } as const;

/**
 * An error with its causes, and their stacks in a folded block. `error` is the text of the API:
 * `result.error` of a task, or `reason` of an attempt. `code` is `result.errors[0].code`. For a
 * sentence or a row of a list, use `summarizeError` of model/error-text.ts instead.
 */
export function ErrorView({
  error,
  code = null,
}: {
  readonly error: string;
  readonly code?: string | number | null | undefined;
}) {
  const errors = parseErrorText(error);
  const [thrown, ...related] = errors;
  const stacks = errors.filter(({ frames }) => frames.length > 0);
  return (
    <div class="error-view">
      <p class="message">
        {withStatus(thrown)}
        {code !== null && !thrown.message.includes(String(code)) && <code>{code}</code>}
      </p>
      {related.map((each, index) => (
        <p key={index} class="related">
          <span class="quiet">{RELATIONS[each.relation]}</span> {withStatus(each)}
        </p>
      ))}
      {stacks.length > 0 && (
        <details>
          <summary>Stack trace</summary>
          <div class="stack">
            {stacks.map((each, index) => (
              <Stack key={index} error={each} hasTitle={related.length > 0} />
            ))}
          </div>
        </details>
      )}
    </div>
  );
}

/** The user's frames, then the whole stack in its order, folded again. */
function Stack({ error, hasTitle }: { readonly error: ParsedError; readonly hasTitle: boolean }) {
  const { relation, message, frames } = error;
  const own = frames.filter(({ isUser }) => isUser);
  return (
    <div>
      {hasTitle && (
        <p class="stack-title">
          {RELATIONS[relation]} {message.split('\n', 1)[0]}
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
    {frames.map(({ text, isUser }, index) => (
      <li key={index} class={isUser ? undefined : 'quiet'}>
        <code>at {text.replace('file://', '')}</code>
      </li>
    ))}
  </ol>
);
