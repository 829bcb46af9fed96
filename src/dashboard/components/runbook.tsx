/** Shows an alert's entry in docs/operations/alerts.md, which the managers serve with the page. */
import type { ComponentChild } from 'preact';
import { useState } from 'preact/hooks';
import type { AlertCode } from '../../model/alert-kinds.ts';
import { ApiError } from '../api.ts';
import { NO_POLLING, useLoader } from '../hooks.ts';

export function Runbook({ code }: { readonly code: AlertCode }) {
  const [isOpen, setOpen] = useState(false);
  return (
    <details class="runbook" onToggle={({ currentTarget }) => setOpen(currentTarget.open)}>
      <summary>What to do</summary>
      {isOpen && <Entry code={code} />}
    </details>
  );
}

function Entry({ code }: { readonly code: AlertCode }) {
  const { response: blocks, error } = useLoader(loadEntry, code, NO_POLLING);
  if (error !== null) return <p role="alert">{error.message}</p>;
  if (blocks === null) return <p class="quiet">Loading…</p>;
  return (
    <div>
      {blocks.map((block, index) => (
        <Block key={index} text={block} />
      ))}
    </div>
  );
}

/** Matches a block of code, which may contain empty lines, or else a paragraph, list or table. */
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
  if (text.startsWith('|')) return <MarkdownTable lines={lines} />;

  const marker = /^(-|\d+\.) /;
  if (!marker.test(text)) return <p>{formatText(text)}</p>;
  const items = lines.map((line) => <li key={line}>{formatText(line.replace(marker, ''))}</li>);
  return text.startsWith('-') ? <ul>{items}</ul> : <ol>{items}</ol>;
}

/** Each row becomes a list of its cells with their titles, because a table would not fit a phone. */
function MarkdownTable({ lines }: { readonly lines: readonly string[] }) {
  const [titles = [], _ruler, ...rows] = lines.map((line) => line.split('|').slice(1, -1));
  return (
    <ul>
      {rows.map((cells) => (
        <li key={cells[0]}>
          {cells.map((cell, index) => (
            <div key={index}>
              <span class="quiet">{titles[index]?.trim()}:</span> {formatText(cell.trim())}
            </div>
          ))}
        </li>
      ))}
    </ul>
  );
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
