/** Shows an alert's entry in docs/operations/alerts.md, which the managers serve with the page. */
import type { ComponentChild } from 'preact';
import { useState } from 'preact/hooks';
import { ALERT_KINDS, type AlertCode } from '../../model/alert-kinds.ts';
import { ApiError } from '../api.ts';
import { NO_POLLING, useLoader } from '../hooks.ts';

export function Runbook({ code, title = 'What to do' }: { code: AlertCode; title?: string }) {
  const [isOpen, setOpen] = useState(false);
  return (
    <details class="runbook" onToggle={({ currentTarget }) => setOpen(currentTarget.open)}>
      <summary>{title}</summary>
      {isOpen && <Entry code={code} />}
    </details>
  );
}

function Entry({ code }: { readonly code: AlertCode }) {
  const { response: blocks, error } = useLoader(loadEntry, code, NO_POLLING);
  if (error !== null) return <p role="alert">{error.message}</p>;
  if (blocks === null) return <p class="quiet">Loading…</p>;

  const codes = Object.keys(ALERT_KINDS) as AlertCode[];
  const cited = codes.filter((other) => blocks.join().includes(`](#${other.toLowerCase()})`));
  return (
    <div>
      {blocks.map((block, index) => (
        <Block key={index} text={block} />
      ))}
      {cited.map((other) => (
        <Runbook key={other} code={other} title={`See ${other}`} />
      ))}
    </div>
  );
}

/** Matches a block of code, which may contain empty lines, or else a paragraph or list. */
const BLOCK = /^```.*?^```$|^\S.*?(?=\n\n|\n?$(?!\n))/gms;

/** Returns the entry's blocks of Markdown, except for the first, which only names the level. */
async function loadEntry(code: AlertCode): Promise<string[]> {
  const response = await fetch('/alerts.md').catch(() => null);
  const page = response?.ok ? await response.text() : '';
  const entry = page.split(/^#{2,3} /m).find((section) => section.startsWith(`${code}\n`));
  if (entry === undefined)
    throw new ApiError('unreachable', 'The advice could not be loaded. Close it, and try again.');

  const [_heading, _level, ...blocks] = entry.match(BLOCK) ?? [];
  return blocks;
}

/** Knows only as much of Markdown as the page on alerts uses. */
function Block({ text }: { readonly text: string }) {
  const lines = text.split('\n');
  if (text.startsWith('```')) return <pre>{lines.slice(1, -1).join('\n')}</pre>;

  const marker = /^(-|\d+\.) /;
  if (!marker.test(text)) return <p>{formatText(text)}</p>;
  const items = lines.map((line) => <li key={line}>{formatText(line.replace(marker, ''))}</li>);
  return text.startsWith('-') ? <ul>{items}</ul> : <ol>{items}</ol>;
}

/** Formats code and emphasis. A link leads to a page that is not served, so only its label stays. */
const formatText = (text: string): ComponentChild[] =>
  text
    .replace(/\[([^\]]+)\]\([^)]+\)/g, '$1')
    .split(/(`[^`]+`|\*\*.+?\*\*|\*\w[^*`]*\*)/)
    .map((part, index) => {
      if (part.startsWith('`')) return <code key={index}>{part.slice(1, -1)}</code>;
      if (part.startsWith('**')) return <b key={index}>{formatText(part.slice(2, -2))}</b>;
      if (part.startsWith('*')) return <i key={index}>{part.slice(1, -1)}</i>;
      return part;
    });
