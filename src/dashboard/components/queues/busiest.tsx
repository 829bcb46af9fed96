import { linkTo } from '../../router.js';
import { count } from '../../text.js';
import type { ViewProps } from '../../view-props.js';
import { Section } from '../common.js';
import { QueueTable } from './table.js';
import { can } from '../../rights.js';

export const NoQueues = () => <p class="quiet">None yet. A submit creates its queue.</p>;

/** The queues that the overview lists. They are sorted by name, so that rows stay in their place. */
export function BusiestQueues({
  title,
  overview: { queues },
  role,
  scope,
  refreshOverview,
}: ViewProps & { readonly title: string }) {
  const { listed, total } = queues;
  const aside = total > listed.length && (
    <>
      the {listed.length} most relevant of <a href={linkTo(['queues'])}>{count(total)} queues</a>
    </>
  );
  return (
    <Section title={title} aside={aside}>
      {listed.length === 0 ? (
        <NoQueues />
      ) : (
        <QueueTable
          queues={listed.toSorted((a, b) => (a.name < b.name ? -1 : 1))}
          canOperate={can({ role, scope }, 'updateQueue')}
          onChange={refreshOverview}
        />
      )}
    </Section>
  );
}
