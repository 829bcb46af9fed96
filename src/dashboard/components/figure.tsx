export type Figure = readonly [name: string, note: string, value: string, link?: string];

/** The main numbers of a page. */
export const FigureList = ({ rows }: { readonly rows: readonly Figure[] }) => (
  <dl class="figures">
    {rows.map(([name, note, value, link]) => (
      <div key={name}>
        <dt>
          {name} <small>{note}</small>
        </dt>
        <dd>{link === undefined ? value : <a href={link}>{value}</a>}</dd>
      </div>
    ))}
  </dl>
);
