import { linkTo, type Query } from '../router.ts';

/** Links to the first and the next page of a list whose cursor is in the address. */
export function Pager({
  page,
  query,
  next,
}: {
  readonly page: string;
  readonly query: Query;
  readonly next: string | null;
}) {
  const isFirst = query['cursor'] === undefined;
  if (isFirst && next === null) return null;

  const link = (text: string, cursor?: string) => (
    <a href={linkTo([page], { ...query, cursor })} onClick={() => scrollTo(0, 0)}>
      {text}
    </a>
  );
  return (
    <nav class="page-links" aria-label="Pages">
      {!isFirst && link('First page')}
      {next !== null && link('Next page', next)}
    </nav>
  );
}
