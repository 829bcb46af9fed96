import type { ComponentChildren } from 'preact';

/** Names with their values. Those without a value are left out. */
export const FactList = ({
  facts,
}: {
  readonly facts: { readonly [name: string]: ComponentChildren };
}) => (
  <dl class="fact-list">
    {Object.entries(facts)
      .filter(([, value]) => value)
      .map(([name, value]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{value}</dd>
        </div>
      ))}
  </dl>
);
