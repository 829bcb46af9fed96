import { useEffect, useState } from 'preact/hooks';
import { count } from '../text.ts';

const FOLDED = { lines: 16, chars: 1500 };
const UNFOLDED = { lines: 2000, chars: 100_000 };

const cut = (text: string, { lines, chars }: typeof FOLDED): string =>
  text.slice(0, chars).split('\n', lines).join('\n');

/**
 * A section for a text of any size, such as JSON. Only the beginning of a long text is shown, but
 * the Copy button copies the whole text.
 */
export function TextBlock({ title, text }: { readonly title: string; readonly text: string }) {
  const [isOpen, setOpen] = useState(false);
  const shown = cut(text, isOpen ? UNFOLDED : FOLDED);
  const isCut = shown.length < text.length;

  return (
    <section aria-label={title} class="text-block">
      <div>
        <h2>{title}</h2>
        <CopyButton text={text} name={title.toLowerCase()} />
      </div>
      {/* biome-ignore lint/a11y/noNoninteractiveTabindex: the arrow keys scroll it */}
      <pre tabIndex={0}>{isCut ? `${shown}…` : shown}</pre>
      {(isCut || isOpen) && (
        <div>
          <button type="button" aria-expanded={isOpen} onClick={() => setOpen(!isOpen)}>
            {isOpen ? 'Show less' : 'Show more'}
          </button>
          {isCut && (
            <small>
              The first {count(shown.length)} of {count(text.length)} characters. Copy takes all.
            </small>
          )}
        </div>
      )}
    </section>
  );
}

/** A fallback for pages without TLS, which lack `navigator.clipboard`. Returns true on success. */
function copyWithCommand(text: string): boolean {
  const onCopy = (event: ClipboardEvent): void => {
    event.clipboardData?.setData('text/plain', text);
    event.preventDefault();
  };
  document.addEventListener('copy', onCopy);
  const isCopied = document.execCommand('copy');
  document.removeEventListener('copy', onCopy);
  return isCopied;
}

function CopyButton({ text, name }: { readonly text: string; readonly name: string }) {
  const [outcome, setOutcome] = useState<string | null>(null);
  useEffect(() => {
    if (outcome === null) return;
    const timer = setTimeout(() => setOutcome(null), 3000);
    return () => clearTimeout(timer);
  }, [outcome]);

  const onClick = async (): Promise<void> => {
    try {
      await navigator.clipboard.writeText(text);
      setOutcome('Copied');
    } catch {
      setOutcome(copyWithCommand(text) ? 'Copied' : 'The browser did not allow copying');
    }
  };

  return (
    <span>
      <small role="status">{outcome}</small>{' '}
      <button type="button" aria-label={`Copy ${name}`} onClick={() => void onClick()}>
        Copy
      </button>
    </span>
  );
}
