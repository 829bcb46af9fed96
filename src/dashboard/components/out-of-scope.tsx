import { linkTo } from '../router.js';

/** Stands in for a page that a token limited to queues cannot use. */
export const OutOfScope = ({
  title,
  scope,
  what,
}: {
  readonly title: string;
  readonly scope: readonly string[];
  /** Ends the sentence "It cannot see". */
  readonly what: string;
}) => (
  <>
    <h1>{title}</h1>
    <p>
      Your token is limited to the {scope.length === 1 ? 'queue' : 'queues'} {scope.join(', ')}. It
      cannot see {what}. <a href={linkTo(['queues'])}>Show your queues</a>
    </p>
  </>
);
