import { useContext, useRef, useState } from 'preact/hooks';
import { mayChangeQueueSetting } from '../../../model/access/permissions.ts';
import { getOwnLimits, type StartLimits } from '../../../model/queue.ts';
import { formatExactDuration } from '../../../model/text/durations.ts';
import type { QueueOptions, QueueView } from '../../../protocol/schemas/queues.ts';
import type { ApiError } from '../../api.ts';
import { useAction } from '../../hooks.ts';
import { CurrentCaller, toRights } from '../../rights.ts';
import { write } from '../../write.ts';
import { ErrorMessage } from '../common.tsx';
import {
  CloseButton,
  Dialog,
  Field,
  Form,
  toDuration,
  toNumberOrText,
  useFocusOnInvalid,
} from '../form.tsx';

/** The text of each input, by the path of its setting. Empty means the default. */
type Fields = { readonly [path: string]: string };

/**
 * Edits the limits of a queue, or with `group` the limits of only that group. `queue` is read once,
 * so that a poll does not overwrite the input.
 */
export function LimitsDialog({
  queue,
  group,
  onChange,
  onClose,
}: {
  readonly queue: QueueView;
  readonly group?: string;
  readonly onChange: () => void;
  readonly onClose: () => void;
}) {
  const dialog = useRef<HTMLDialogElement>(null);
  const [initial] = useState(() =>
    group === undefined
      ? toFields(queue.settings)
      : formatLimits('', getOwnLimits(queue.settings, group)),
  );
  const [fields, setFields] = useState(initial);
  const save = useAction(() => {
    dialog.current?.close();
    onChange();
  });

  const rights = toRights(useContext(CurrentCaller));
  const invalidField = findInvalidField(save.error, fields);
  useFocusOnInvalid(dialog, save.error);

  const input = (path: string, label: string, placeholder: string, { disabled = false } = {}) => (
    <Field
      {...{ label, placeholder, disabled }}
      value={fields[path] ?? ''}
      error={path === invalidField ? save.error?.problem?.reason : undefined}
      onChange={(value) => setFields((before) => ({ ...before, [path]: value }))}
    />
  );
  const renderLimits = (legend: string, prefix: string, unset = 'no limit') => {
    const hasNoRate = fields[`${prefix}max`] === '';
    return (
      <fieldset>
        <legend>{legend}</legend>
        {input(`${prefix}concurrency`, 'Concurrency', unset)}
        {input(`${prefix}max`, 'Rate: starts', unset)}
        {input(`${prefix}per`, 'Per', '1s', { disabled: hasNoRate })}
        {input(`${prefix}burst`, 'Burst', 'none', { disabled: hasNoRate })}
      </fieldset>
    );
  };

  const title = group === undefined ? queue.name : `group ${group}`;
  const toChanges = (): QueueOptions => {
    if (group === undefined) return findChanges(toOptions(initial), toOptions(fields));
    const limits = findChanges(parseLimits(initial, ''), parseLimits(fields, ''));
    return { groupLimits: { [group]: limits } };
  };

  const submit = (): void =>
    save.run(async () => {
      const body = toChanges();
      if (Object.keys(body).length === 0) return;
      await write('updateQueue', { params: { id: queue.name }, body });
    });

  return (
    <Dialog element={dialog} title={`Limits of ${title}`} onClose={onClose}>
      <Form act={submit}>
        {group === undefined ? (
          <>
            {renderLimits('The whole queue', '')}
            <fieldset>
              <legend>The limits of another queue</legend>
              {input('limitedBy', 'Limited by', 'no queue')}
            </fieldset>
            {renderLimits('Each group', 'perGroup.')}
            <fieldset>
              <legend>Submits and fairness</legend>
              {input('maxPending', 'Max pending', 'no limit')}
              {mayChangeQueueSetting(rights, 'weight') && input('weight', 'Weight', '1')}
            </fieldset>
          </>
        ) : (
          renderLimits(`Only this group of ${queue.name}`, '', 'default')
        )}
        <p class="quiet">
          Changes apply to waiting tasks at once. Tasks that are already running will not be
          stopped. Write a period as 1s, 5m or 1h.
          {queue.settings.limitedBy &&
            ` The limits of queue ${queue.settings.limitedBy} apply too, and no limit here can lift them.`}
        </p>
        <ErrorMessage error={invalidField === null ? save.error : null} />
        <div class="buttons">
          <CloseButton>Cancel</CloseButton>
          <button type="submit" class="first">
            Save
          </button>
        </div>
      </Form>
    </Dialog>
  );
}

/** The field that an error is about, or null. `groupLimits.acme.rateLimit.max` is the field `max`. */
function findInvalidField(error: ApiError | null, fields: Fields): string | null {
  const path = error?.problem?.path ?? [];
  const name = path
    .slice(path[0] === 'groupLimits' ? 2 : 0)
    .join('.')
    .replace(/rateLimit$/, 'max')
    .replace('rateLimit.', '');
  return Object.hasOwn(fields, name) ? name : null;
}

const formatLimits = (prefix: string, { concurrency, rateLimit: rate }: StartLimits): Fields => ({
  [`${prefix}concurrency`]: String(concurrency ?? ''),
  [`${prefix}max`]: String(rate?.max ?? ''),
  [`${prefix}per`]: rate === null ? '' : formatExactDuration(rate.per),
  [`${prefix}burst`]: String(rate?.burst ?? ''),
});

function toFields(settings: QueueView['settings']): Fields {
  return {
    ...formatLimits('', settings),
    ...formatLimits('perGroup.', settings.perGroup),
    limitedBy: settings.limitedBy ?? '',
    maxPending: String(settings.maxPending ?? ''),
    weight: String(settings.weight),
  };
}

/** An empty field becomes null, which means the default. */
const parseField = (fields: Fields, path: string) =>
  fields[path]?.trim() ? toNumberOrText(fields[path]) : null;

function parseLimits(fields: Fields, prefix: string) {
  const max = parseField(fields, `${prefix}max`);
  const per = fields[`${prefix}per`]?.trim() || '1s';
  const burst = parseField(fields, `${prefix}burst`) ?? undefined;
  return {
    concurrency: parseField(fields, `${prefix}concurrency`),
    rateLimit:
      max === null
        ? null
        : { max, per: toDuration(`${prefix}rateLimit.per`.split('.'), per), burst },
  };
}

/** Converts the form to settings for the API. */
const toOptions = (fields: Fields): Record<string, unknown> => ({
  ...parseLimits(fields, ''),
  perGroup: parseLimits(fields, 'perGroup.'),
  // The name of a queue stays text, even if it consists of digits.
  limitedBy: fields['limitedBy']?.trim() || null,
  maxPending: parseField(fields, 'maxPending'),
  weight: parseField(fields, 'weight'),
});

/** Returns the changed settings. Sending only these preserves concurrent changes to others. */
function findChanges(
  before: Record<string, unknown>,
  after: Record<string, unknown>,
): QueueOptions {
  const changes: Record<string, unknown> = {};
  for (const [name, value] of Object.entries(after)) {
    if (JSON.stringify(value) === JSON.stringify(before[name])) continue;

    // The limits inside `perGroup` can be changed separately too.
    changes[name] =
      name === 'perGroup'
        ? findChanges(before[name] as typeof before, value as typeof after)
        : value;
  }
  return changes;
}
