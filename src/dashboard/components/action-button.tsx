/*
 * The second click of a double click lands on whatever the first click has put under the pointer:
 * the answer to "are you sure?", Resume in place of Pause, or the button of another row. So after a
 * click on an `ActionButton`, all of these buttons ignore clicks for a moment, or until the pointer
 * has moved on to something else.
 */
import type { ComponentProps } from 'preact';
import { useEffect, useLayoutEffect, useState } from 'preact/hooks';

/** Most systems count two clicks within 500 ms as a double click. */
const SETTLE_MS = 500;
/** A hand slips by less than this during a double click, and the next row is further away. */
const SLIP_PX = 16;
/** How long a ConfirmButton waits for the second click. */
const CONFIRM_MS = 5000;

let isSettling = false;
const listeners = new Set<(isSettling: boolean) => void>();

function setSettling(value: boolean): void {
  isSettling = value;
  for (const listener of listeners) listener(value);
}

function settleAfter(click: MouseEvent): void {
  const controller = new AbortController();
  const end = (): void => {
    clearTimeout(timer);
    controller.abort();
    setSettling(false);
  };
  const endIfMoved = ({ target, clientX, clientY }: PointerEvent): void => {
    const distancePx = Math.hypot(clientX - click.clientX, clientY - click.clientY);
    if (target !== click.target && distancePx > SLIP_PX) end();
  };

  const timer = setTimeout(end, SETTLE_MS);
  // A finger arrives at another place without moving there.
  for (const type of ['pointermove', 'pointerdown'] as const)
    addEventListener(type, endIfMoved, { signal: controller.signal });
  setSettling(true);
}

/** A button that changes something in the cluster, or that leads to such a button. */
export function ActionButton({
  act,
  disabled,
  ...attributes
}: Omit<ComponentProps<'button'>, 'onClick' | 'type'> & { readonly act: () => void }) {
  const [ignoresClicks, setIgnoresClicks] = useState(isSettling);
  useLayoutEffect(() => {
    listeners.add(setIgnoresClicks);
    return () => void listeners.delete(setIgnoresClicks);
  }, []);

  // `detail` counts the clicks of a series, and is 0 for the keyboard.
  const onClick = (click: MouseEvent): void => {
    const isByPointer = click.detail > 0;
    if (disabled || click.detail > 1 || (isByPointer && isSettling)) return;
    if (isByPointer) settleAfter(click);
    act();
  };

  // A key that is held down would click again and again.
  const onKeyDown = (event: KeyboardEvent): void => {
    if (event.repeat && event.key === 'Enter') event.preventDefault();
  };

  // With the attribute `disabled`, the button would lose the keyboard's focus.
  return (
    <button
      {...attributes}
      type="button"
      aria-disabled={ignoresClicks || disabled === true}
      onClick={onClick}
      onKeyDown={onKeyDown}
    />
  );
}

/** A button for an action that cannot be undone. The user must click it twice. */
export function ConfirmButton({
  text,
  disabled = false,
  act,
}: {
  readonly text: string;
  readonly disabled?: boolean;
  readonly act: () => void;
}) {
  const [confirming, setConfirming] = useState(false);
  useEffect(() => {
    if (!confirming) return;
    const timer = setTimeout(() => setConfirming(false), CONFIRM_MS);
    return () => clearTimeout(timer);
  }, [confirming]);

  return (
    <ActionButton
      disabled={disabled}
      class={confirming ? 'sure' : ''}
      act={() => {
        if (confirming) act();
        setConfirming(!confirming);
      }}
    >
      {confirming ? `${text}: are you sure?` : text}
    </ActionButton>
  );
}
