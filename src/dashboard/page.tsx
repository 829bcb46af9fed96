import type { FunctionComponent } from 'preact';
import { inScope, toScope } from '../model/access/scope.js';
import { PAGES, type PagePath } from '../protocol/dashboard-pages.js';
import { linkTo } from './router.js';
import type { DetailProps, ViewProps } from './view-props.js';
import { Failures } from './views/failures.js';
import { Node } from './views/node.js';
import { Nodes } from './views/nodes.js';
import { OverviewPage } from './views/overview.js';
import { Queue } from './views/queue.js';
import { Queues } from './views/queues.js';
import { Schedule } from './views/schedule.js';
import { Schedules } from './views/schedules.js';
import { Service } from './views/service.js';
import { Services } from './views/services.js';
import { Task } from './views/task.js';
import { Tasks } from './views/tasks.js';
import { Workflow } from './views/workflow.js';
import { Workflows } from './views/workflows.js';

interface Views {
  readonly List: FunctionComponent<ViewProps>;
  readonly Detail?: FunctionComponent<DetailProps>;
}

const VIEWS: { readonly [Path in PagePath]: Views } = {
  '': { List: OverviewPage },
  queues: { List: Queues, Detail: Queue },
  tasks: { List: Tasks, Detail: Task },
  failures: { List: Failures },
  workflows: { List: Workflows, Detail: Workflow },
  services: { List: Services, Detail: Service },
  schedules: { List: Schedules, Detail: Schedule },
  nodes: { List: Nodes, Detail: Node },
};

/** The view for an address. */
export function Page({ path, ...props }: ViewProps & { readonly path: readonly string[] }) {
  const [first = '', id] = path;
  const { scope } = props;
  const page = PAGES.find((candidate) => candidate.path === first);
  const { List, Detail }: Partial<Views> = page === undefined ? {} : VIEWS[page.path];

  if (page?.path === 'nodes' && scope !== undefined)
    return <OutOfScope title={page.title} scope={scope} what="nodes, which all queues share" />;
  if (page?.path === 'queues' && id !== undefined && scope && !inScope(toScope(scope), id))
    return <OutOfScope title={id} scope={scope} what="this queue" />;
  if (id === undefined && List !== undefined) return <List {...props} />;
  if (id !== undefined && Detail !== undefined) return <Detail {...props} id={id} key={id} />;

  return (
    <>
      <h1>Not found</h1>
      <p>
        There is no such view. <a href={linkTo([])}>Go to the overview</a>
      </p>
    </>
  );
}

/** Stands in for a page that a token limited to queues cannot use. */
const OutOfScope = ({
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
