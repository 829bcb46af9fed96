import { type ComponentChildren, type ComponentProps, createContext, type RefObject } from 'preact';
import { useContext, useEffect, useId, useLayoutEffect, useRef } from 'preact/hooks';
import { parseDurationMs } from '../../model/text/durations.ts';
import { invalid } from '../api.ts';
import { leaveGuard } from '../router.ts';

const LeaveDialog = createContext((): void => {});

/** Closes the dialog around it, as Escape does. */
export const CloseButton = ({ children }: { readonly children: string }) => (
  <button type="button" onClick={useContext(LeaveDialog)}>
    {children}
  </button>
);

/** A modal dialog, which is open from its first render on. It asks before it discards input. */
export function Dialog({
  element,
  title,
  children,
  ...events
}: {
  readonly element: RefObject<HTMLDialogElement | null>;
  readonly title: string;
  readonly children: ComponentChildren;
  readonly onClose: () => void;
  readonly onCancel?: (event: Event) => void;
}) {
  useLayoutEffect(() => element.current?.showModal(), []);

  const isEdited = useRef(false);
  const onInput = (): void => {
    isEdited.current = true;
  };
  const leave = (): void => {
    if (!isEdited.current || confirm('Discard what you have entered?')) element.current?.close();
  };

  // Back leads either to another view of this page, or to another page.
  useEffect(() => {
    const address = location.href;
    leaveGuard.current = () => {
      leave();
      if (element.current?.open) history.pushState(null, '', address);
    };
    window.onbeforeunload = (event) => void (isEdited.current && event.preventDefault());
    return () => {
      leaveGuard.current = null;
      window.onbeforeunload = null;
    };
  }, []);

  const onKeyDown = (event: KeyboardEvent): void => {
    // The key that has opened the dialog may still be down, and must not submit the form.
    const isHeldEnter = event.key === 'Enter' && event.repeat;
    if (isHeldEnter && !(event.target instanceof HTMLTextAreaElement)) event.preventDefault();

    // The event `cancel` would not do, because a browser lets a page prevent it only once in a row.
    if (event.key !== 'Escape' || !isEdited.current) return;
    event.preventDefault();
    leave();
  };

  // If a double click has opened the dialog, its second click may land on the submit button.
  const onClick = (event: MouseEvent): void => {
    if (event.detail > 1 && event.target instanceof HTMLButtonElement) event.preventDefault();
  };

  return (
    <dialog ref={element} aria-label={title} {...{ onInput, onKeyDown, onClick }} {...events}>
      <h2>{title}</h2>
      <LeaveDialog.Provider value={leave}>{children}</LeaveDialog.Provider>
    </dialog>
  );
}

/** After each new error, moves the focus to the dialog's field that shows the error. */
export function useFocusOnInvalid(
  dialog: RefObject<HTMLElement | null>,
  error: Error | null,
): void {
  useEffect(() => {
    const control = dialog.current?.querySelector<HTMLElement>('[aria-invalid=true]');
    control?.closest('details')?.setAttribute('open', '');
    control?.focus();
  }, [error]);
}

/** A form that calls `act` instead of loading a page. */
export const Form = ({
  act,
  ...attributes
}: ComponentProps<'form'> & { readonly act: (form: HTMLFormElement) => void }) => (
  <form
    {...attributes}
    onSubmit={(event) => {
      event.preventDefault();
      act(event.currentTarget);
    }}
  />
);

/** A labelled input. With `rows` it takes several lines. */
export function Field({
  label,
  onChange,
  error,
  ...attributes
}: {
  readonly label: string;
  readonly value: string;
  readonly onChange: (value: string) => void;
  readonly error?: string | undefined;
  readonly placeholder?: string | undefined;
  readonly disabled?: boolean;
  readonly rows?: number | undefined;
}) {
  const id = useId();
  const Control = (attributes.rows === undefined ? 'input' : 'textarea') as 'input';
  return (
    <div class="field">
      <label for={id}>{label}</label>
      <Control
        id={id}
        {...attributes}
        autocomplete="off"
        autocapitalize="off"
        spellcheck={false}
        aria-invalid={error !== undefined}
        aria-describedby={error && `${id}-error`}
        onInput={({ currentTarget }) => onChange(currentTarget.value)}
      />
      {error && (
        <p id={`${id}-error`} role="alert" class="error">
          {error}
        </p>
      )}
    </div>
  );
}

/** A labelled choice. `titles` has the text of each value. */
export const Choice = ({
  label,
  value,
  titles,
  onChange,
}: {
  readonly label: string;
  readonly value: string;
  readonly titles: { readonly [value: string]: string };
  readonly onChange: (value: string) => void;
}) => (
  <label>
    {label}
    <select value={value} onChange={({ currentTarget }) => onChange(currentTarget.value)}>
      {Object.entries(titles).map(([choice, title]) => (
        <option key={choice} value={choice}>
          {title}
        </option>
      ))}
    </select>
  </label>
);

/** Converts a field to a number if possible. Other text is left for the API to validate. */
export const toNumberOrText = (text: string): number | string =>
  Number.isFinite(Number(text)) ? Number(text) : text.trim();

/** Checks the field at `path`. It needs a unit, because the API reads a number as milliseconds. */
export function toDuration(path: readonly string[], field: string): string {
  const text = field.trim();
  if (!Number.isNaN(parseDurationMs(text))) return text;
  throw invalid(
    path,
    `"${text}" is not a valid duration: write it with a unit, such as 30s, 5m or 1h30m`,
  );
}
