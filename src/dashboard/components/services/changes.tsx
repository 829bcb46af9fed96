import { HIDDEN } from '../../../model/access/credentials.ts';
import { formatValue } from '../../../model/text/differences.ts';
import type { ServiceView } from '../../../protocol/schemas/services.ts';

/** What a version has changed. The manager has replaced every value that may be a secret. */
export const Changes = ({
  changes,
  previous,
}: Pick<ServiceView['versions'][number], 'changes'> & { readonly previous: number | undefined }) =>
  previous === undefined ? null : (
    <div class="service-changes">
      <small>
        {changes.length === 0 ? 'The same definition as' : 'Changes from'} version {previous}
      </small>
      <ul>
        {changes.map(({ field, before, after }) => (
          <li key={field}>
            <code>{field}</code>
            {before === HIDDEN && after === HIDDEN ? (
              <small>changed; its value is hidden</small>
            ) : (
              <>
                {before !== null && <del>− {formatValue(before)}</del>}
                {after !== null && <ins>+ {formatValue(after)}</ins>}
              </>
            )}
          </li>
        ))}
      </ul>
    </div>
  );
