import type { FunctionComponent } from 'preact';
import { inScope, toScope } from '../model/access/scope.ts';
import { PAGES, type PagePath } from '../protocol/dashboard-pages.ts';
import { linkTo } from './router.ts';
import type { DetailProps, ViewProps } from './view-props.ts';
import { Events } from './views/events.tsx';
import { Failures } from './views/failures.tsx';
import { Node } from './views/node.tsx';
import { Nodes } from './views/nodes.tsx';
import { OverviewPage } from './views/overview.tsx';
import { Queue } from './views/queue.tsx';
import { Queues } from './views/queues.tsx';
import { Schedule } from './views/schedule.tsx';
import { Schedules } from './views/schedules.tsx';
import { Service } from './views/service.tsx';
import { Services } from './views/services.tsx';
import { Task } from './views/task.tsx';
import { Tasks } from './views/tasks.tsx';
import { Workflow } from './views/workflow.tsx';
import { Workflows } from './views/workflows.tsx';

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
  events: { List: Events },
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
