export type Figure<Value> = readonly [name: string, note: string, value: Value, link?: string];

interface Props<Value> {
  readonly rows: readonly Figure<Value>[];
  readonly format?: (value: Value) => string;
}

/** The main numbers of a page. */
export const FigureList = <Value,>({ rows, format = String }: Props<Value>) => (
  <dl class="figures">
    {rows.map(([name, note, value, link]) => (
      <div key={name}>
        <dt>
          {name} <small>{note}</small>
        </dt>
        <dd>{link === undefined ? format(value) : <a href={link}>{format(value)}</a>}</dd>
      </div>
    ))}
  </dl>
);
