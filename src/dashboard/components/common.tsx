import type { ComponentChildren, ComponentProps } from 'preact';
import { useContext } from 'preact/hooks';
import { AROUND_NODE_TO_UNDRAIN } from '../../model/nodes/drain-advice.ts';
import { CurrentCaller } from '../rights.ts';
import { linkTo } from '../router.ts';
import { clusterNow, duration, formatDateTime, withoutRetryAdvice } from '../text.ts';

/** A state as a word with its colour (styles/states.css). `children` replace the word. */
export const State = ({
  of,
  children = of,
}: {
  readonly of: string;
  readonly children?: ComponentChildren;
}) => (
  <span class={`state ${of}`}>
    <i aria-hidden="true" />
    {children}
  </span>
);

export const Ago = ({ at }: { readonly at: number }) => (
  <time dateTime={new Date(at).toISOString()} title={formatDateTime(at)}>
    {duration(clusterNow() - at)} ago
  </time>
);

/** Links to the page of one queue, node or the like, with its id as the text. */
export const PageLink = ({ page, id }: { readonly page: string; readonly id: string }) => (
  <a href={linkTo([page, id])}>{id}</a>
);

export const TaskLink = ({ id }: { readonly id: string }) => (
  <a class="id" href={linkTo(['tasks', id])}>
    {id}
  </a>
);

/** A token that is limited to queues cannot open the page of a node, so it gets no link. */
export const NodeLink = ({
  id,
  isLinked,
}: {
  readonly id: string | null;
  readonly isLinked: boolean;
}) => (id !== null && isLinked ? <PageLink page="nodes" id={id} /> : <span>{id ?? '–'}</span>);

/** A manager's sentence. If it advises to undrain a node, it links to the page with that button. */
export function Advice({ text }: { readonly text: string }) {
  const isLinked = useContext(CurrentCaller).scope === undefined;
  const [, before, id, after] = AROUND_NODE_TO_UNDRAIN.exec(text) ?? [];
  return id === undefined ? text : [before, <NodeLink key={id} {...{ id, isLinked }} />, after];
}

export const Section = ({
  title,
  aside,
  children,
}: {
  readonly title: string;
  readonly aside?: ComponentChildren;
  readonly children: ComponentChildren;
}) => (
  <section aria-label={title}>
    <h2>
      {title} {aside && <small>{aside}</small>}
    </h2>
    {children}
  </section>
);

export const ErrorMessage = ({
  error,
}: {
  readonly error: { readonly message: string } | string | null;
}) =>
  error === null ? null : (
    <p role="alert" class="error">
      {withoutRetryAdvice(typeof error === 'string' ? error : error.message)}
    </p>
  );

export type Tab = readonly [title: ComponentChildren, href: string, isCurrent: boolean];

/** Links to the variants of a list or a chart. */
export const Tabs = ({ tabs, ...attributes }: ComponentProps<'nav'> & { readonly tabs: Tab[] }) => (
  <nav {...attributes}>
    {tabs.map(([title, href, isCurrent], index) => (
      <a key={index} href={href} aria-current={isCurrent ? 'true' : undefined}>
        {title}
      </a>
    ))}
  </nav>
);

/** A bar that is filled to a percentage. Screen readers skip it, so show the number beside it. */
export const Meter = ({ percent }: { readonly percent: number }) => (
  <span class="meter" aria-hidden="true" style={{ '--filled': `${Math.min(100, percent)}%` }} />
);
