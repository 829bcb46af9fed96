/** One number in a `<dl class="figures">`. */
export const Figure = ({
  name,
  value,
  note,
  link,
}: {
  readonly name: string;
  readonly value: string;
  readonly note?: string;
  readonly link?: string;
}) => (
  <div>
    <dt>
      {name} {note !== undefined && <small>{note}</small>}
    </dt>
    <dd>{link === undefined ? value : <a href={link}>{value}</a>}</dd>
  </div>
);
